"""Runs commands against responses that lack the keys which common/responses declares as optional."""

from pathlib import Path
from typing import Any

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

AT = "2026-01-01T00:00:00Z"
PROJECT = {"services": {"web": {"image": "app"}}}
STACK = {"Name": "shop", "Services": 1, "Revision": 1, "By": "", "At": AT}
REVISIONS = [{"Number": 1, "At": AT, "Project": PROJECT}]
HISTORY = [{"Number": 1, "Build": 0, "At": AT, "Source": None, "Status": ""}]
CHANGE = {"Action": "update", "Kind": "service", "ID": "1", "Name": "web", "Fields": []}
AUDIT_RECORD = {"Time": AT, "User": "", "Address": "", "Node": "a", "Objects": [CHANGE], "More": 0}


@pytest.mark.parametrize(
    ("command", "path", "body", "expected"),
    [
        (
            "volume ls --cluster --format {{.Name}}:{{.Size}}{{.Copies}}{{.Backup}}{{.Notes}}",
            "volumes",
            [{"Name": "spare", "Home": "", "Nodes": [], "Services": []}],
            "spare:",
        ),
        (
            "stack history shop --format {{.Number}}:{{.Build}}{{.Commit}}{{.Subject}}{{.Services}}:{{.Status}}",
            "stacks/shop",
            {**STACK, "Revisions": REVISIONS, "History": HISTORY, "Strict": False},
            "1:1:unknown",
        ),
        ("events --audit", "audit", AUDIT_RECORD, "-@a update service web"),
    ],
)
def test_command_needs_only_the_required_keys(
    command: str,
    path: str,
    body: Any,
    expected: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    with fake_daemon(tmp_path, {f"GET /shoal/v1/cluster/{path}": json_response(body)}) as daemon:
        assert run_command_line(["-H", daemon.url, *command.split()]) == 0
    assert capsys.readouterr().out.endswith(f"{expected}\n")
