"""Tests how `cluster remove` follows the images that a drain waits for."""

from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.provision import progress, removal
from cli.provision.findings import WARNING, Finding
from tests.unit.cli.provision.fakes import node_data_response

PULLING = {"Task": "task", "Text": "node new to pull the image", "Remedy": ""}
FAILING = {"Task": "task", "Text": "node new to pull the image: denied", "Remedy": "log in"}


def drain(monkeypatch: pytest.MonkeyPatch, polls: list[dict[str, str]], *, force: bool = False) -> list[str]:
    """Drain a node whose task stops after `polls`, which are 10 seconds apart, and return the progress reports."""
    reports: list[str] = []

    def get(path: str, **_: object) -> object:
        waits = polls[len(reports) :][:1]
        if path == "/tasks":
            return [{"ID": "task", "Status": {"State": "running" if waits else "shutdown"}}]
        return node_data_response(ImageWaits=waits) if "node-data" in path else []

    clock = SimpleNamespace(monotonic=lambda: 10.0 * len(reports), sleep=lambda _: None)
    monkeypatch.setattr(removal, "time", clock)
    monkeypatch.setattr(progress, "time", clock)
    node: Any = SimpleNamespace(id="old", hostname="old", is_ready=True)
    monkeypatch.setattr(removal, "fetch_node", lambda *_: node)
    monkeypatch.setattr(removal, "update_node", lambda *_, **__: None)

    manager: Any = SimpleNamespace(get=get)
    removal.drain_node(manager, removal.NodeRemoval("old", node, must_leave=True), reports.append, force=force)
    return reports


def test_slow_pull_and_brief_failures_are_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    polls = [*[FAILING] * 3, *[PULLING] * 50, *[FAILING] * 3]
    assert drain(monkeypatch, polls) == [*(f"waiting for {poll['Text']}" for poll in polls), "drained"]


def test_lasting_failure_names_the_cause_and_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(CliError, match=r"denied.*keeps running.*log in"):
        drain(monkeypatch, [FAILING] * 50)


def test_force_abandons_a_task_but_not_a_volume(monkeypatch: pytest.MonkeyPatch) -> None:
    assert len(drain(monkeypatch, [FAILING] * 50, force=True)) == 5
    with pytest.raises(CliError, match="denied"):
        drain(monkeypatch, [FAILING | {"Task": ""}] * 50, force=True)


def test_service_that_stops_for_its_platform_is_only_a_warning() -> None:
    manager: Any = SimpleNamespace(get=lambda *_, **__: node_data_response(PlatformStops=["service web would stop"]))
    node: Any = SimpleNamespace(name="old", node=SimpleNamespace(id="n1"))
    findings = removal.check_node_data(manager, node, force=False, images=False)
    assert [*findings] == [Finding("old", "service web would stop", WARNING)]
