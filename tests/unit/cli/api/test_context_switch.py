"""Tests that `cluster connect` and `cluster create` ask before they leave a development node's context."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cli import contexts, endpoint
from cli.api.address import Endpoint
from cli.commands.cluster import connect
from cli.context_pin import load_pinned_context
from cli.main import run_command_line
from cli.manager_selection import select_manager
from cli.provision import context_switch, saved_context
from tests.unit.cli.fake import FakeDaemon, fake_daemon, json_response

SWARM = {
    "NodeID": "node1",
    "ControlAvailable": True,
    "Cluster": {"ID": "cluster1", "TLSInfo": {"TrustRoot": "root"}, "Spec": {}},
}


def set_info(daemon: FakeDaemon, *, is_development: bool) -> None:
    info = {"Name": "node1", "Swarm": SWARM, "Development": is_development}
    daemon.responses = {"GET /info": json_response(info), "GET /nodes": json_response([])}


class Terminal:
    def __init__(self) -> None:
        self.is_attached = True
        self.answer = ""
        self.questions: list[str] = []

    def ask(self, question: str) -> str:
        self.questions.append(question)
        return self.answer


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    terminal = Terminal()
    monkeypatch.setattr(context_switch, "is_interactive", lambda: terminal.is_attached)
    monkeypatch.setattr("builtins.input", terminal.ask)
    return terminal


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeDaemon]:
    """Provide a development node as the default context. It also responds for the server that the tests connect to."""
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path / "config"))
    with fake_daemon(tmp_path, {}) as daemon:
        set_info(daemon, is_development=True)
        monkeypatch.setattr(endpoint, "DEFAULT_HOST", daemon.url)
        monkeypatch.setattr(connect, "parse_daemon_address", lambda _: locate(daemon))
        monkeypatch.setattr(saved_context, "refresh_context", lambda _: None)
        yield daemon


def locate(daemon: FakeDaemon) -> Endpoint:
    return endpoint.parse_daemon_address(daemon.url)


def connect_to_production() -> None:
    assert run_command_line(["cluster", "connect", "--name", "production", "root@server.invalid"]) == 0


def test_terminal_keeps_the_development_node_by_default(daemon, terminal, capsys) -> None:
    connect_to_production()

    assert len(terminal.questions) == 1
    assert contexts.current_context() == "default"
    assert contexts.list_contexts() == ["production"]
    assert "`shoal --context production COMMAND`" in capsys.readouterr().out


def test_terminal_switches_if_the_user_agrees(daemon, terminal) -> None:
    terminal.answer = "y"
    connect_to_production()
    assert contexts.current_context() == "production"


def test_script_switches_without_a_question(daemon, terminal) -> None:
    terminal.is_attached = False
    connect_to_production()

    assert not terminal.questions
    assert contexts.current_context() == "production"


def test_yes_flag_switches_without_a_question(daemon, terminal) -> None:
    assert context_switch.should_switch_context("production", yes=True)
    assert not terminal.questions


def test_leaving_a_server_or_no_daemon_needs_no_question(daemon, terminal, monkeypatch, tmp_path) -> None:
    set_info(daemon, is_development=False)
    assert context_switch.should_switch_context("production")

    monkeypatch.setattr(endpoint, "DEFAULT_HOST", f"unix://{tmp_path}/absent.sock")
    assert context_switch.should_switch_context("production")
    assert not terminal.questions


def test_stopped_virtual_machine_still_counts_as_a_development_node(daemon, terminal) -> None:
    contexts.save_context(contexts.new_context("lima", ["ssh://lima.invalid"]))
    contexts.set_current_context("lima")
    select_manager(load_pinned_context("lima"), lambda _: locate(daemon))
    daemon.requests.clear()

    assert not context_switch.should_switch_context("production")
    assert not daemon.requests
    assert context_switch.should_switch_context("lima")
    assert len(terminal.questions) == 1
