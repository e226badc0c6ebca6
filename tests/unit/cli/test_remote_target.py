"""Tests that every command that changes a remote stack names its target, and that `down` and `watch` ask first."""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest

from cli import catalog
from cli.api.client import DaemonClient
from cli.api.node_info import is_development_node
from cli.commands.compose import containers
from cli.commands.stack import down
from cli.main import run_command_line
from cli.stack.confirm import confirmation, target
from common.fs.file_stamp import FILE_STAMP_PATH, read_file_stamp
from tests.harness.daemon import REPO
from tests.unit.cli.fake import fake_daemon, json_response

# The arguments with which each command gets as far as its first change.
CHANGING = {
    **dict.fromkeys(("up", "down", "watch", "rollback", "stack rollback", "env apply"), ""),
    **dict.fromkeys(("compose up", "compose down", "compose watch", "compose create", "compose rm"), ""),
    **dict.fromkeys(("compose start", "compose stop", "compose restart"), ""),
    **dict.fromkeys(("compose kill", "compose pause", "compose unpause"), ""),
    **dict.fromkeys(("start", "stop", "restart", "kill", "pause", "unpause", "rm"), "web"),
    **dict.fromkeys(("service approve", "service rm", "service rollback", "service run", "service update"), "web"),
    **dict.fromkeys(("stack rm", "stack sync"), "shop"),
    **dict.fromkeys(("volume move", "volume choose"), "data node2"),
    **dict.fromkeys(("compose scale", "service scale"), "web=2"),
    **dict.fromkeys(("volume rm", "volume ack"), "data"),
    **dict.fromkeys(("network connect", "network disconnect"), "back web"),
    "cp": "compose.yaml web:/",
    "update": "--memory 1g web",
    "rename": "web site",
    "compose run": "web",
    "compose commit": "web",
    "compose cp": "compose.yaml web:/",
    "service create": "--name web app",
    "service maintenance": "on web",
    "service repin": "web node2",
    "stack deploy": "-c compose.yaml shop",
    "stack follow": "--stop shop",
    "stack strict": "on shop",
    "env set": "A=b",
    "env unset": "A",
    "env import": "compose.env",
    "volume restore": "--in-place data",
    "volume revert": "data",
}
# `compose exec` and `exec` name their target only on a terminal, because stderr belongs to the user's command.
NOT_CHANGING = {
    "compose": "attach build config events exec export images logs ls port ps pull push stats top version volumes wait",
    "stack": "config diff history logs ls ps services",
    "service": "history inspect logs ls pins ps",
    "env": "ls",
    "volume": "backup check create inspect ls prune snapshots target",
}
INFO = {"Name": "node1", "Swarm": {"NodeID": "node1"}}
DEVELOPMENT_INFO = {**INFO, "Development": True}


class Result(NamedTuple):
    out: str
    err: str
    requests: list[str]

    @property
    def has_changed(self) -> bool:
        return any(not line.startswith("GET") and "dry-run" not in line for line in self.requests)


Run = Callable[..., Result]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Iterator[Run]:
    """Provide a function that runs a command in a project. The daemon counts as remote unless `is_local`."""
    service = "{image: app, develop: {watch: [{action: sync, path: ., target: /app}]}}"
    (tmp_path / "compose.yaml").write_text(f"name: shop\nservices: {{web: {service}}}")
    (tmp_path / "compose.env").write_text("A=b\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path / "config"))

    with fake_daemon(tmp_path, {}) as daemon:
        monkeypatch.setenv("SHOAL_HOST", daemon.url)
        assert run_command_line(["context", "create", "production", "--docker", f"host={daemon.url}"]) == 0

        def run(command: str, *, is_local: bool = False, info: dict[str, Any] = INFO) -> Result:
            stamp = read_file_stamp(str(tmp_path / "compose.yaml")) if is_local else ""
            bodies = {"GET /info": info, "GET /services": [], f"GET {FILE_STAMP_PATH}": {"Stamp": stamp}}
            daemon.responses = {key: json_response(body) for key, body in bodies.items()}
            daemon.requests.clear()
            monkeypatch.setattr(DaemonClient, "is_remote", not is_local)
            capsys.readouterr()
            run_command_line(command.split())
            return Result(*capsys.readouterr(), daemon.lines)

        yield run


def test_every_stack_command_is_classified() -> None:
    for group, readers in NOT_CHANGING.items():
        table = catalog.ROOT[group].target
        assert isinstance(table, dict)
        commands = {f"{group} {name}" for name, entry in table.items() if entry.section and name not in readers.split()}
        assert commands <= CHANGING.keys(), "add the command to CHANGING and announce its target, or to NOT_CHANGING"


def test_every_documented_scope_is_covered() -> None:
    text = (REPO / "docs/reference/service-selection.md").read_text()
    cells = re.findall(r"^\| (`.*?) \|", text.partition("## What each command changes")[2], re.M)
    commands = {command.partition(" --")[0] for cell in cells for command in re.findall("`(.*?)`", cell)}
    assert "service scale" in commands
    assert commands <= CHANGING.keys()


@pytest.mark.parametrize("command", CHANGING)
def test_remote_target_is_named_once_on_stderr(run: Run, command: str) -> None:
    result = run(f"{command} {CHANGING[command]}")
    assert len(re.findall(r"^\w+ \S+ on context default \(unix://", result.err, re.M)) == 1, result.err
    assert "unix://" not in result.out


def test_exec_names_its_target_only_on_a_terminal(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "on context" not in run("compose exec -T web true").err
    monkeypatch.setattr(containers, "is_interactive", lambda: True)
    assert run("compose exec -T web true").err.startswith("Stack shop on context default (")


def test_local_daemon_is_named_only_through_a_context(run: Run) -> None:
    assert "on context" not in run("compose stop", is_local=True).err
    assert run("--context production compose stop", is_local=True).err.startswith("Stack shop on context production (")


@pytest.mark.parametrize("command", ["down", "watch", "up --watch"])
def test_terminal_is_asked_before_a_remote_change(run: Run, monkeypatch: pytest.MonkeyPatch, command: str) -> None:
    host = os.environ["SHOAL_HOST"]
    monkeypatch.delenv("SHOAL_HOST")
    monkeypatch.setenv("DOCKER_HOST", host)
    assert run(command).has_changed, "a script is not asked"

    questions = []
    monkeypatch.setattr(target, "is_interactive", lambda: True)
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    monkeypatch.setattr(down, "is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", lambda question: questions.append(question) or "n")
    assert not run(command).has_changed

    assert is_development_node(DEVELOPMENT_INFO)
    assert run(command, info=DEVELOPMENT_INFO).has_changed
    assert run(command, is_local=True).has_changed
    assert run(f"{command} --yes").has_changed
    assert run(f"--context production {command}").has_changed
    assert run(f"-H {host} {command}").has_changed
    with patch.dict(os.environ, SHOAL_HOST=host):
        assert run(command).has_changed
    [question] = questions
    assert "stack shop on context default" in question

    monkeypatch.setattr("builtins.input", lambda _: "y")
    assert run(command).has_changed
