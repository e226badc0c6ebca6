"""Tests that lists fit a terminal, and that their JSON is machine-readable."""

import json
import sys
from pathlib import Path

import pytest

from cli.main import run_command_line
from cli.show.listing import print_list, raw_fields
from cli.show.table import render_table
from common.compose.names import STACK_LABEL
from tests.unit.cli.fake import fake_daemon, json_response

COLUMNS = {name: (name.upper(), lambda item, name=name: str(item[name])) for name in ("Id", "Image", "Url")}
ITEM = {"Id": "i" * 12, "Image": "m" * 30, "Url": "u" * 40}


@pytest.mark.parametrize(
    ("width", "is_terminal", "trunc", "shown"),
    [
        (88, True, True, "Id Image Url"),
        (80, True, True, "Image Url"),
        (60, True, True, "Url"),
        (60, True, False, "Id Image Url"),
        (60, False, True, "Id Image Url"),
    ],
)
def test_minor_columns_are_dropped_before_truncating(
    width: int,
    is_terminal: bool,
    trunc: bool,
    shown: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("COLUMNS", str(width))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    print_list([ITEM], COLUMNS, [*COLUMNS], trunc=trunc, minor=("Id", "Image"))
    assert capsys.readouterr().out.splitlines()[1].split() == [ITEM[name] for name in shown.split()]


def test_many_wide_columns_fit_80_characters() -> None:
    assert max(map(len, render_table([["A LONG HEADER"] * 9, ["x" * 30] * 9], width=80))) == 80


def test_json_has_raw_values_next_to_the_display_text(capsys: pytest.CaptureFixture[str]) -> None:
    item = {**ITEM, "Id": 0, "until": ""}
    print_list([item], COLUMNS, [], form="json", raw=raw_fields(Id="Id", Until="until", At="at"))
    assert json.loads(capsys.readouterr().out) == {**ITEM, "Id": "0", "Raw": {"Id": 0, "Until": None, "At": None}}


@pytest.mark.parametrize(
    ("is_terminal", "row"), [(True, "shop 3 1 completed, 1 failing, 1 running"), (False, "shop 3")]
)
def test_stack_ls_shows_health_on_a_terminal(
    is_terminal: bool, row: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    states = [{"State": "well"}, {"State": "well", "Done": 1}, {"State": "failing"}]
    services = [{"Spec": {"Labels": {STACK_LABEL: "shop"}}, "Health": {"Wanted": 1, **state}} for state in states]
    with fake_daemon(tmp_path, {"GET /services": json_response(services)}) as daemon:
        assert run_command_line(["-H", daemon.url, "stack", "ls"]) == 0
    assert capsys.readouterr().out.splitlines()[1].split() == row.split()


@pytest.mark.parametrize("line", ["ps", "volume ls"])
@pytest.mark.parametrize(("is_terminal", "nodes", "has_hint"), [(True, 3, True), (True, 1, False), (False, 3, False)])
def test_list_of_one_node_mentions_the_others(
    line: str,
    is_terminal: bool,
    nodes: int,
    has_hint: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    responses = {
        "GET /containers/json": json_response([]),
        "GET /volumes": json_response({}),
        "GET /info": json_response({"Name": "node1", "Swarm": {"Nodes": nodes}}),
    }
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, *line.split()]) == 0
    assert ("on node1 only. Add --cluster" in capsys.readouterr().err) == has_hint
