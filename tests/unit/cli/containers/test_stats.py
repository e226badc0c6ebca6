"""Tests that `shoal stats` says when it covers only one node."""

from pathlib import Path

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response


@pytest.mark.parametrize(
    ("nodes", "flags", "has_hint"), [(3, [], True), (1, [], False), (3, ["--format", "{{.Name}}"], False)]
)
def test_table_of_one_node_names_the_command_for_a_stack(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], nodes: int, flags: list[str], has_hint: bool
) -> None:
    info = {"Name": "node1", "Swarm": {"Nodes": nodes}}
    with fake_daemon(tmp_path, {"GET /info": json_response(info), "GET /containers/json": json_response([])}) as daemon:
        assert run_command_line(["-H", daemon.url, "stats", "--no-stream", *flags]) == 0
    output, errors = capsys.readouterr()
    assert errors.startswith("Showing containers on node1 only. Run `shoal stats STACK`") == has_hint
    assert "node1" not in output
