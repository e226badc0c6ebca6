"""Tests the size limit for a Dockerfile that is read from standard input or a URL."""

import io
from contextlib import ExitStack
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.build import context

LIMIT = 16 << 20
SOURCES = [("-", ""), (".", "-"), ("http://127.0.0.1/Dockerfile", "")]


def read_context(location: str, dockerfile: str, data: bytes, monkeypatch: pytest.MonkeyPatch) -> bytes:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    monkeypatch.setattr(context, "_download", lambda *_: io.BytesIO(data))
    with ExitStack() as stack:
        return b"".join(context.open_build_context(location, dockerfile, stack).body)


@pytest.mark.parametrize(("location", "dockerfile"), SOURCES)
def test_dockerfile_is_sent_whole_up_to_the_limit_and_rejected_above_it(
    location: str, dockerfile: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert read_context(location, dockerfile, b"#" * LIMIT, monkeypatch).count(b"#") == LIMIT
    with pytest.raises(CliError, match="the Dockerfile is larger than 16 MiB"):
        read_context(location, dockerfile, b"#" * (LIMIT + 1), monkeypatch)
