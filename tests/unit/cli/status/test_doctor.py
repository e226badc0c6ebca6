"""Tests `shoal doctor` against canned responses."""

import json
from pathlib import Path
from typing import Any

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

DISK_FULL_ERROR = {"level": "error", "node": "a", "topic": "disk", "text": "it is full", "next": "`shoal system prune`"}
VERSION_WARNING = {"level": "warning", "node": "", "topic": "versions", "text": "they differ\x1b[2J", "next": ""}


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


def run_doctor(directory: Path, findings: list[dict[str, Any]], *flags: str) -> int:
    """Run the command against a daemon that serves only the route for these flags, and return its exit code."""
    response = json_response({"nodes": ["a", "b"], "findings": findings})
    route = "POST /shoal/v1/repair" if "--repair" in flags else "POST /shoal/v1/checkup"
    with fake_daemon(directory, {route: response}) as daemon:
        return run_command_line(["-H", daemon.url, "doctor", *flags])


def test_findings_are_listed_and_errors_exit_with_1(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_doctor(tmp_path, [DISK_FULL_ERROR, VERSION_WARNING]) == 1
    assert capsys.readouterr().out.splitlines() == [
        "error     a: it is full",
        "          → `shoal system prune`",
        "warning   they differ\\x1b[2J",
        "Checked 2 nodes: 1 error, 1 warning.",
    ]


def test_identical_findings_are_grouped_across_nodes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        run_doctor(
            tmp_path,
            [DISK_FULL_ERROR | {"node": f"n{number}"} for number in range(7)]
            + [DISK_FULL_ERROR | {"text": "it is old"}],
        )
        == 1
    )
    lines = capsys.readouterr().out.splitlines()
    assert lines[::2] == [
        "error     n0, n1, n2, n3, n4 and 2 more: it is full",
        "error     a: it is old",
        "Checked 2 nodes: 2 errors.",
    ]


def test_warnings_exit_with_0(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_doctor(tmp_path, [VERSION_WARNING], "--repair", "--json") == 0
    finding = json.loads(capsys.readouterr().out)
    assert finding == {"Level": "warning", "Node": "", "Topic": "versions", "Text": "they differ\x1b[2J", "Next": ""}


def test_summary_without_findings(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_doctor(tmp_path, []) == 0
    assert capsys.readouterr().out == "Checked 2 nodes: no problems found.\n"


def test_findings_can_be_formatted_with_a_template(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_doctor(tmp_path, [DISK_FULL_ERROR], "--format", "{{.Node}}: {{.Text}}") == 1
    assert capsys.readouterr().out == "a: it is full\n"
