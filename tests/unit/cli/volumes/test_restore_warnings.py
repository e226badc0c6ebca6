"""Tests which of the daemon's warnings stop a restore, against canned responses."""

from pathlib import Path
from typing import Any

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import chunked_response, error_response, fake_daemon, json_response

PATH = "POST /shoal/v1/volumes/restore"
NO_SPACE = {"Warnings": ["the backup may not fit"], "MayNotFit": True}
OLDER = {"Warnings": ["node b has a newer backup"], "MissedBackup": "node b has a newer backup"}


def is_restore_requested(tmp_path: Path, plan: dict[str, Any] | None, flags: str) -> bool:
    warning = b'{"warning": "%b"}\n' % plan["Warnings"][0].encode() if plan else b"{}\n"
    routes = {
        "GET /volumes/data": json_response({"Name": "data"}),
        f"{PATH}/plan": json_response(plan) if plan else error_response(404, "no such backup"),
        PATH: chunked_response(warning),
    }
    with fake_daemon(tmp_path, routes) as daemon:
        run_command_line(["-H", daemon.url, "volume", "restore", "data", *flags.split()])
    return PATH in daemon.lines or f"{PATH}/in-place" in daemon.lines


@pytest.mark.parametrize(("plan", "flags"), [(NO_SPACE, "--in-place"), (OLDER, "--in-place"), (OLDER, "--to old")])
@pytest.mark.parametrize(
    ("consent", "answer", "proceeds"), [("", "", False), ("--yes", "", True), ("", "n", False), ("", "y", True)]
)
def test_harmful_restore_needs_consent(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    plan: dict[str, Any],
    flags: str,
    consent: str,
    answer: str,
    proceeds: bool,
) -> None:
    monkeypatch.setattr("cli.consent.is_interactive", lambda: bool(answer))
    monkeypatch.setattr("builtins.input", lambda _: answer)
    assert is_restore_requested(tmp_path, plan, f"{flags} {consent}") == proceeds


@pytest.mark.parametrize("plan", [NO_SPACE, {"Warnings": ["only node b has this backup"]}])
def test_restore_to_a_new_volume_only_warns(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], plan: dict[str, Any]
) -> None:
    assert is_restore_requested(tmp_path, plan, "--to old")
    assert plan["Warnings"][0] in capsys.readouterr().err


def test_accepted_warning_is_not_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("cli.consent.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", lambda _: "y")
    assert is_restore_requested(tmp_path, OLDER, "--to old")
    assert "newer backup" not in capsys.readouterr().err


@pytest.mark.parametrize("plan", [None, NO_SPACE | {"SpaceError": "not enough disk space"}])
def test_restore_that_is_certain_to_fail_reports_its_own_error(tmp_path: Path, plan: dict[str, Any] | None) -> None:
    assert is_restore_requested(tmp_path, plan, "--in-place")
