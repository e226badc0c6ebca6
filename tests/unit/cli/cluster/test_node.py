"""Tests `shoal node stats` and `shoal node ok-to-stop` against canned responses."""

import json
from pathlib import Path
from typing import Any

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

GIB = 1 << 30


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


def node(id: str, state: str = "ready") -> dict[str, Any]:
    resources = {"NanoCPUs": 4 * 10**9, "MemoryBytes": 8 * GIB}
    return {"ID": id, "Description": {"Hostname": f"{id}.lan", "Resources": resources}, "Status": {"State": state}}


def test_stats_show_cpu_memory_and_disk_usage(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The first sample has no rates yet, and one node reports no disk usage."""
    samples = [
        {"nodes": {}, "disks": {"a": [GIB, 3 * GIB]}},
        {"nodes": {"a": [1.0, 2 * GIB]}, "disks": {"a": [GIB, 3 * GIB]}},
        {"nodes": {"b": [4.0, GIB]}},
        {"nodes": {"a": [0.0, 0]}},
    ]
    lines = b"".join(json.dumps(sample).encode() + b"\n" for sample in samples)
    responses = {
        "GET /nodes": json_response([node("b"), node("a"), node("gone", "down")]),
        "GET /shoal/v1/cluster/usage": b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + lines,
    }
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "node", "stats"]) == 0
    out, err = capsys.readouterr()
    assert [[part.strip() for part in line.split("  ") if part] for line in out.splitlines()] == [
        ["HOSTNAME", "STATUS", "CPU %", "MEM USAGE / TOTAL", "MEM %", "DISK USAGE / TOTAL", "DISK %"],
        ["a.lan", "Ready", "25%", "2GiB / 8GiB", "25%", "1GiB / 4GiB", "25%"],
        ["b.lan", "Ready", "100%", "1GiB / 8GiB", "12%", "--", "--"],
        ["gone.lan", "Down", "--", "--", "--", "--", "--"],
    ]
    assert err == "no response from nodes: gone.lan\n"


@pytest.mark.parametrize("busy", [False, True])
def test_ok_to_stop_reports_blockers_and_sets_exit_code(
    busy: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    finding = {
        "level": "warning",
        "node": "",
        "topic": "services",
        "text": "web runs only on this node",
        "next": "drain it",
    }
    impact = json_response(
        {"node_id": "x", "node": "a", "state": "ready", "findings": [finding] * busy, "returning": 2}
    )
    responses = {
        "GET /shoal/v1/cluster/nodes/x/absence": impact,
        "GET /info": json_response({"Swarm": {"NodeID": "x"}}),
    }
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "node", "ok-to-stop", "self"]) == int(busy)
        lines = capsys.readouterr().out.splitlines()
        assert run_command_line(["-H", daemon.url, "node", "ok-to-stop", "x", "--format", "{{.Topic}}"]) == int(busy)
    assert capsys.readouterr().out.split() == ["services"] * busy
    assert lines == (
        ["a is not safe to stop:", "warning   web runs only on this node", "          → drain it"]
        if busy
        else ["a is safe to stop.", "Standalone containers that will restart with the node: 2."]
    )
