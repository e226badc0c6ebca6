"""Tests that task lists show the full error message at any terminal width."""

import os
import sys
from typing import Any

import pytest

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.show import table
from cli.show.tasks import print_tasks

ERROR_MESSAGE = "task: non-zero exit (3): cannot read /etc/app.conf; retrying at 10:00:00 UTC"
TASK = {
    "ID": "4xn08rt38tlvzj7lfzh68yy6z",
    "ServiceID": "shop_web",
    "Slot": 1,
    "NodeID": "node1",
    "DesiredState": "ready",
    "CreatedAt": "2026-01-01T00:00:00Z",
    "Status": {"State": "ready", "Timestamp": "2026-01-01T00:00:00Z", "Err": ERROR_MESSAGE},
    "Spec": {"ContainerSpec": {"Image": "registry.example.com/team/web:1.25.3"}},
}


def render_task_list(capsys: pytest.CaptureFixture[str], **options: Any) -> list[str]:
    arguments: dict[str, Any] = {"form": "", "no_resolve": True, "no_trunc": False, "quiet": False, **options}
    print_tasks(DaemonClient(Endpoint("/nowhere")), [TASK], **arguments)
    return capsys.readouterr().out.splitlines()


def test_error_is_not_truncated_in_a_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    header, row = render_task_list(capsys)
    assert header.split() == ["ID", "NAME", "IMAGE", "NODE", "DESIRED", "STATE", "CURRENT", "STATE", "ERROR", "PORTS"]
    assert row.endswith(f'"{ERROR_MESSAGE}"')


def test_template_truncates_error_like_docker(capsys: pytest.CaptureFixture[str]) -> None:
    assert render_task_list(capsys, form="{{.ID}} {{.Error}}") == [f'4xn08rt38tlv "{ERROR_MESSAGE[:29]}…"']


def test_terminal_shows_error_on_its_own_line(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(table, "terminal_size", lambda: os.terminal_size((80, 24)))
    header, row, error_line = render_task_list(capsys)
    assert "shop_web.1" in row
    assert max(map(len, (header, row))) <= 80
    assert error_line.strip() == ERROR_MESSAGE


def test_newest_task_of_a_slot_is_listed_first_regardless_of_node(capsys: pytest.CaptureFixture[str]) -> None:
    later = {**TASK, "ID": "later", "NodeID": "node2", "CreatedAt": "2026-01-01T00:00:01Z"}
    print_tasks(
        DaemonClient(Endpoint("/nowhere")),
        [TASK, later],
        form="{{.ID}}",
        no_resolve=True,
        no_trunc=True,
        quiet=False,
    )
    assert capsys.readouterr().out.split() == ["later", TASK["ID"]]
