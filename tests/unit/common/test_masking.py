"""Tests masking credentials in URLs."""

import json
import subprocess
import sys

import pytest

from common.errors import InvalidArgument
from common.masking import mask_credentials, sanitize_line

ADDRESS = "hub=https://me:pa@ss'wo\"rd@registry.example/v2/a@b"
MASKED_ADDRESS = "hub=https://***@registry.example/v2/a@b"

LOGGING_SCRIPT = """
import sys, structlog
from common.log import configure_logging
from common.process_arguments import mask_process_command_line
mask_process_command_line()
print(open("/proc/self/cmdline").read())
configure_logging("info", "shoald")
log = structlog.get_logger()
try:
    raise ValueError(sys.argv[1])
except ValueError:
    log.exception("failed", url=sys.argv[1], all=[sys.argv[1]])
"""


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        (ADDRESS, MASKED_ADDRESS),
        ("see https://token@x.example and http://x.example/a", "see https://***@x.example and http://x.example/a"),
        ("https://x.example/r@sha256:00 of me@x.example", "https://x.example/r@sha256:00 of me@x.example"),
        (
            "ssh://me:pa/ss@x.example/r and https://me:p a/s@x.example",
            "ssh://***@x.example/r and https://***@x.example",
        ),
        (
            "http://x.example:80/r@1 or http://[::1]:80/r@1 of me@x",
            "http://x.example:80/r@1 or http://[::1]:80/r@1 of me@x",
        ),
        ("://a:b" * 100_000, "://a:b" * 100_000),
        ("two\nhttp://x.example:port\nof me@x", "two\nhttp://x.example:port\nof me@x"),
    ],
)
def test_only_url_credentials_are_masked(text: str, masked: str) -> None:
    assert mask_credentials(text) == masked
    assert str(InvalidArgument(text)) == InvalidArgument(text).message == masked


def test_credentials_are_masked_in_logs_and_process_list() -> None:
    result = subprocess.run([sys.executable, "-c", LOGGING_SCRIPT, ADDRESS], capture_output=True, text=True, check=True)
    assert "registry.example/v2/a@b" in result.stdout
    assert "pa@ss" not in result.stdout + result.stderr
    line = json.loads(result.stderr)
    assert (line["url"], line["all"]) == (MASKED_ADDRESS, [MASKED_ADDRESS])


def test_sanitized_line_keeps_joiners_but_no_control_characters() -> None:
    joined = "\U0001f469\u200d\U0001f4bb \u0645\u06cc\u200c\u0631\u0648\u0645"
    assert sanitize_line(f"{joined}\n\x1b\u202eend") == f"{joined} end"
