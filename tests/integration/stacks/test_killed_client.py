"""Tests that the manager finishes a stop, a removal and a restore whose client was killed."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until
from tests.integration.stacks.test_compose_commands import Project

pytestmark = pytest.mark.long

# After its stop signal, `web` keeps running until the test opens the gate.
COMPOSE = """
name: shop
x-defaults: &defaults {image: busybox, pull_policy: never, volumes: [data:/data, 'GATE:/gate']}
services:
  web:
    <<: *defaults
    command: sh -c 'trap "touch /gate/signaled" TERM; touch /gate/ready; until [ -e /gate/signaled ] && rm /gate/open; do sleep 0.1; done'
    stop_grace_period: 10m
    depends_on: [db]
  db: {<<: *defaults, command: sleep 100000, stop_signal: KILL}
volumes: {data: {}}
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    with daemon() as host:
        host.docker("load", "-i", str(busybox_archive()))
        yield Project(host, tmp_path_factory.mktemp("shop"))


@pytest.fixture
def gate(project: Project, tmp_path: Path) -> Iterator[Path]:
    """Deploy the stack, and provide the directory through which the test controls the exit of `web`."""
    (project.directory / "compose.yaml").write_text(COMPOSE.replace("GATE", str(tmp_path)))
    shoal(project, "up", "-d")
    until((tmp_path / "ready").exists, "web has installed its signal handler")
    yield tmp_path
    shoal(project, "down", "-v", "-t", "0")


def shoal(project: Project, *args: str) -> str:
    return project.output(*args, user="")


def error_of(project: Project, *args: str) -> str:
    code, _, errors = project.run(*args, user="")
    assert code != 0, errors
    return errors


def running(project: Project) -> set[str]:
    return {name.partition(".")[0] for name in project.host.docker("ps", "--format", "{{.Names}}").split()}


def kill_while_web_stops(project: Project, gate: Path, *args: str) -> None:
    with project.spawn(*args, user="") as client:
        try:
            until((gate / "signaled").exists, "web has received its stop signal")
        finally:
            client.kill()
    assert running(project) == {"shop_web", "shop_db"}


def test_stop_finishes(project: Project, gate: Path) -> None:
    kill_while_web_stops(project, gate, "stop")
    assert "stopping" in shoal(project, "status")
    (gate / "open").touch()
    until(lambda: not running(project), "both services have stopped")
    assert "which is stopped: start it" in error_of(project, "compose", "scale", "web=2")


def test_down_finishes_and_refuses_deploys_until_then(project: Project, gate: Path) -> None:
    kill_while_web_stops(project, gate, "down", "-v")
    assert "still being removed" in error_of(project, "up", "-d")
    (gate / "open").touch()
    until(lambda: "shop_data" not in project.host.docker("volume", "ls", "-q").split(), "the volume is removed")
    assert not shoal(project, "service", "ls", "-q")


def test_restore_finishes_after_the_client_and_the_manager_are_killed(project: Project, gate: Path) -> None:
    def note(volume: str) -> Path:
        return Path(project.host.call_api(f"/volumes/{volume}")["Mountpoint"], "note")

    restore = ("volume", "restore", "shop_data", "--in-place", "--from", str(project.directory / "backups"))
    note("shop_data").write_text("saved")
    shoal(project, "volume", "backup", "shop_data", "--to", restore[-1])
    note("shop_data").write_text("current")
    assert "no matching snapshot" in error_of(project, *restore, "--snapshot", "00000000")
    assert not (gate / "signaled").exists()

    kill_while_web_stops(project, gate, *restore)
    assert "restoring" in shoal(project, "status")
    for command in (("up", "-d"), ("down", "-v")):
        assert "is being restored" in error_of(project, *command)
    manager_pid = project.host.manager_pid()
    assert manager_pid
    os.kill(manager_pid, signal.SIGKILL)
    (gate / "open").touch()
    until(lambda: "shop_data.before-1" in project.host.docker("volume", "ls", "-q"), "the data is replaced", timeout=90)
    assert "Restored volume shop_data" in shoal(project, "volume", "restore", "shop_data", "--wait")
    assert running(project) == {"shop_web", "shop_db"}
    assert (note("shop_data").read_text(), note("shop_data.before-1").read_text()) == ("saved", "current")

    # A new leader repeats the request of a restore whose result it has not seen.
    id = project.host.call_api("/shoal/v1/cluster/restores/shop_data")["ID"]
    repeated = {"Volume": "shop_data", "Target": restore[-1], "Operation": id}
    assert project.host.call_api("/shoal/v1/volumes/restore", "POST", body=repeated)["status"] == "Restored"


def test_failed_restore_keeps_the_data_and_respects_a_later_stop(project: Project, gate: Path) -> None:
    backups = gate / "backups"
    shoal(project, "volume", "backup", "shop_data", "--to", str(backups))
    shoal(project, "exec", "shop_db", "touch", "/data/current")
    kill_while_web_stops(project, gate, "volume", "restore", "shop_data", "--in-place", "--from", str(backups))
    backups.rename(gate / "unplugged")
    shoal(project, "compose", "kill", "web")

    assert "failed to restore volume shop_data" in error_of(project, "volume", "restore", "shop_data", "--wait")
    until(lambda: running(project) == {"shop_db"}, "only db runs again")
    assert Path(project.host.call_api("/volumes/shop_data")["Mountpoint"], "current").exists()
