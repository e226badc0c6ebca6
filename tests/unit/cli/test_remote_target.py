"""Tests that each command that changes a remote stack or deletes something names its target, and that `down` and `watch` ask first."""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import Mock, patch

import pytest

from cli import catalog, consent
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.commands.cluster import backup, remove
from cli.commands.compose import containers
from cli.commands.stack import down
from cli.main import run_command_line
from cli.stack.confirm import target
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
    "stack cancel": "--number 1 shop",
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
    "service upgrade": "web",
    "stack deploy": "-c compose.yaml shop",
    "stack follow": "--stop shop",
    "stack strict": "on shop",
    **dict.fromkeys(("stack webhook create", "stack webhook rotate", "stack webhook rm"), "shop"),
    "env set": "A=b",
    "env unset": "A",
    "env import": "compose.env",
    "volume restore": "--in-place data",
    **dict.fromkeys(("volume revert", "volume salvage"), "data"),
}
# The other commands that delete, revoke or stop something.
DELETING = {
    **dict.fromkeys(("builder prune", "container prune", "image prune", "network prune"), "-f"),
    **dict.fromkeys(("system prune", "volume prune", "registry gc"), "-f"),
    **dict.fromkeys(("rmi", "image rm", "network rm", "volume target rm", "config rm", "secret rm"), "old"),
    **dict.fromkeys(("notify rm", "preview rm", "registry rm", "registry logout", "user rm", "user renew"), "old"),
    **dict.fromkeys(("node rm", "node demote", "node update"), "node2"),
    **dict.fromkeys(("cluster api disable", "cluster backup-schedule rm", "node rebalance", "swarm leave"), ""),
    **dict.fromkeys(("swarm ca", "swarm unlock-key"), "--rotate"),
    **dict.fromkeys(("cluster dashboard disable", "cluster dashboard replace-key"), ""),
    "swarm join-token": "--rotate worker",
    "swarm init": "--force-new-cluster",
    "user tokens": "--revoke old ci",
    "user update": "--role view ci",
    "cluster recover": "--from /backups --key-file compose.env",
    "cluster restore": "cluster.backup",
    "cluster remove": "--force server.invalid",
}
# `compose exec` and `exec` name their target only on a terminal, because stderr belongs to the user's command.
# `cluster take-over` and `cluster upgrade` act on the hosts that they list, and `compose wait --down-project` runs `down`.
HARMLESS = {
    "": "attach build commit completion create dashboard diff doctor events exec export help history images import info "
    "inspect load login logout logs plan port port-forward ps pull push run save search stats status tag top version "
    "wait who-uses",
    "builder": "build",
    "cluster": "add backup connect create migrate take-over upgrade verify",
    "cluster api": "enable",
    "cluster dashboard": "enable status",
    "cluster backup-schedule": "run set show",
    "compose": "attach build config events exec export images logs ls port ps pull push stats top version volumes wait",
    "config": "create inspect ls",
    "container": "attach commit create diff exec export inspect logs ls port run stats top wait",
    "context": "create import inspect ls rm show update use",
    "env": "ls",
    "image": "build check history import inspect load ls pull push save tag",
    "network": "create doctor inspect ls rotate-keys",
    "node": "inspect ls ok-to-stop promote ps stats",
    "notify": "add ls test",
    "preview": "create ls",
    "registry": "credentials df login ls tags update",
    "secret": "create inspect ls",
    "service": "history inspect logs ls pins ps",
    "stack": "config diff history logs ls ps services",
    "stack webhook": "show",
    "swarm": "join rotate-key unlock update",
    "system": "df dial-stdio events info",
    "user": "create inspect ls",
    "volume": "backup check create download files inspect ls snapshots",
    "volume target": "add key ls update",
    "web": "hostnames ls renew requests trust update",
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


def list_commands(table: dict[str, catalog.CommandEntry], group: str = "") -> Iterator[tuple[str, str]]:
    """Yield the name and the implementation of each command that the help lists."""
    for name, entry in table.items():
        command = f"{group} {name}".strip()
        if isinstance(entry.target, dict):
            yield from list_commands(entry.target, command)
        elif entry.section:
            yield command, entry.target


def test_every_command_is_classified() -> None:
    implementations = dict(list_commands(catalog.ROOT))
    harmless = {f"{group} {name}".strip() for group, names in HARMLESS.items() for name in names.split()}
    classified = {implementations[command] for command in (*CHANGING, *DELETING, *harmless)}

    missing = [command for command, implementation in implementations.items() if implementation not in classified]
    assert not missing, "add the command to CHANGING or DELETING and announce its target, or to HARMLESS"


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


@pytest.mark.parametrize("command", DELETING)
def test_command_that_deletes_names_the_context_on_stderr(
    run: Run, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr(backup, "read_backup", lambda *_: (None, b"backup"))
    monkeypatch.setattr(remove, "inspect_hosts", lambda _: None)
    monkeypatch.setattr(remove, "_list_nodes", lambda *_: ["node2"])
    monkeypatch.setattr(remove.saved_context, "find_logins", Mock(side_effect=CliError("no login")))

    result = run(f"--context production {command} {DELETING[command]}")
    assert result.err.count(" on context production (unix://") == 1, result.err
    assert "unix://" not in result.out


@pytest.mark.parametrize("command", [command for command in DELETING if command.endswith("prune")])
def test_prune_names_the_context_before_it_asks(
    run: Run, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    printed_before = []
    monkeypatch.setattr("builtins.input", lambda _: printed_before.append(capsys.readouterr().err) or "n")

    assert not run(f"--context production {command}").has_changed
    assert " on context production (" in printed_before[0]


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
    monkeypatch.setattr(consent, "is_interactive", lambda: True)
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
