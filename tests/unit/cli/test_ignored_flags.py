"""Tests that the CLI reports flags that have no effect, and input files that are invalid or too large."""

import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.main import run_command_line
from common.fs.textfiles import MAX_USER_FILE_SIZE
from common.notation.pairs import collect_credentials
from tests.unit.cli.fake import fake_daemon, json_response

pytestmark = pytest.mark.usefixtures("daemon")


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    responses = {
        "POST /shoal/v1/cluster/web/settings": json_response(None),
        "GET /shoal/v1/cluster/web/settings": json_response({"Trusted": []}),
    }
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    Path("empty").touch()
    Path("compose.yaml").write_text("services: {web: {image: busybox}}")
    with fake_daemon(tmp_path, responses) as fake:
        monkeypatch.setenv("DOCKER_HOST", fake.url)
        yield


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("up -d --rm", "--rm is ignored with --detach"),
        ("up -d --wait-timeout 5", "--wait-timeout is ignored with --detach"),
        ("up --watch --wait-timeout 5", "--wait-timeout is ignored with --watch"),
        ("stack follow --stop shop --branch main", "--branch is ignored with --stop"),
        ("cluster migrate --to raft --prefix /a", "--prefix is ignored with --to raft"),
        ("notify add ops smtp://127.0.0.1 --password-file empty", "--password-file is ignored without a username"),
        ("web update --proxy-protocol on", "--proxy-protocol has no effect"),
        ("web update --dns-file empty", "empty contains no settings"),
    ],
)
def test_flag_without_effect_is_reported(command: str, expected: str, capsys: pytest.CaptureFixture[str]) -> None:
    run_command_line(command.split())
    assert expected in capsys.readouterr().err


@pytest.mark.parametrize(
    "command",
    ["web update --acme-roots large", "secret create key large", "cluster backup --passphrase-file large out"],
)
def test_oversized_file_is_rejected_without_reading_all_of_it(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with open("large", "wb") as file:
        file.truncate(50 * MAX_USER_FILE_SIZE)
    tracemalloc.start()
    try:
        assert run_command_line(command.split()) == 1
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert "exceeds the 4 MiB limit" in capsys.readouterr().err
    assert peak < 10 * MAX_USER_FILE_SIZE


@pytest.mark.parametrize(
    "command",
    [
        "volume target add offsite /backups --env-file",
        "registry login --helper ecr-login registry.example.com --env-file",
        "web update --dns-file",
    ],
)
@pytest.mark.parametrize("file", ["missing", "invalid"])
def test_unusable_settings_file_is_an_ordinary_error(
    command: str, file: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("invalid").write_text("export two words\n")
    assert run_command_line([*command.split(), file]) != 0
    assert file in capsys.readouterr().err


def test_credentials_file_may_use_export() -> None:
    Path("s3.env").write_text("export ID=a\nexport KEY='b c#d'\nPLAIN='e'\n")
    assert collect_credentials(["s3.env"], ["MORE=f"]) == ["ID=a", "KEY=b c#d", "PLAIN='e'", "MORE=f"]
