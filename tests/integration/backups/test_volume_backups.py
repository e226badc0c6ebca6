"""Tests volume backups with the real restic while a database in a container writes to the volume."""

import asyncio
import json
import math
import os
import signal
import sqlite3
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from common.errors import Unavailable
from examples.lab.processes import load_factor
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.wait import until
from worker.engine.container.container import Container
from worker.engine.lifecycle import freezer
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout

_HOST_LIBRARY_BINDS = [f"{folder}:{folder}:ro" for folder in ("/usr", "/lib", "/lib64") if os.path.exists(folder)]
_BANK_TRANSFER_SCRIPT = """
import random, sqlite3
db = sqlite3.connect("/data/bank.db", isolation_level=None)
db.execute("PRAGMA synchronous=OFF")
db.execute("CREATE TABLE account (id INTEGER PRIMARY KEY, money INTEGER, note TEXT)")
db.executemany("INSERT INTO account VALUES (?, 100, ?)", ((id, "x" * 1000) for id in range(5000)))
open("/data/ready", "w").close()
while True:
    db.execute("BEGIN")
    for sign in (1, -1):
        db.execute("UPDATE account SET money = money + ?, note = ? WHERE id = ?", (sign, str(random.random()) * 50, random.randrange(5000)))
    db.execute("COMMIT")
"""


def volume_path(shoald: Daemon, name: str) -> Path:
    return Path(shoald.call_api(f"/volumes/{name}")["Mountpoint"])


def is_consistent(database: Path) -> bool:
    """Return whether the database passes its integrity check and the transfers preserved the total balance."""
    with closing(sqlite3.connect(database)) as db:
        intact = db.execute("PRAGMA integrity_check").fetchone() == ("ok",)
        return intact and db.execute("SELECT sum(money), count(*) FROM account").fetchone() == (500_000, 5000)


@pytest.fixture
def bank(shoald: Daemon) -> Iterator[str]:
    id = shoald.launch(
        "bank", "/usr/bin/python3", "-c", _BANK_TRANSFER_SCRIPT, Binds=["data:/data", *_HOST_LIBRARY_BINDS]
    )
    until((volume_path(shoald, "data") / "ready").exists, lambda: shoald.docker("logs", "bank"))
    yield id
    shoald.remove_all_containers()
    for entry in shoald.call_api("/volumes")["Volumes"]:
        shoald.call_api(f"/volumes/{entry['Name']}", "DELETE")


def test_backup_of_live_database_restores_consistently(shoald: Daemon, bank: str) -> None:
    target = str(shoald.directory / "backups")
    first = shoald.shoal("volume", "backup", "data", "--to", target)
    assert first.returncode == 0, first.stderr
    key = first.stdout.split("\n\n")[1].strip()
    second = shoald.shoal("volume", "backup", "data", "--to", target)
    assert (second.returncode, key in second.stdout) == (0, False)
    snapshot_ids = shoald.shoal("volume", "snapshots", target, "data", "-q").stdout.split()
    assert len(snapshot_ids) == 2
    assert shoald.call_api(f"/containers/{bank}/json")["State"]["Status"] == "running"

    refused = shoald.shoal("volume", "restore", "data", "--from", target)
    assert (refused.returncode, "restore under another name with --to" in refused.stderr) == (1, True)
    restored = shoald.shoal("volume", "restore", "data", "--from", target, "--to", "before")
    assert restored.returncode == 0, restored.stderr
    assert is_consistent(volume_path(shoald, "before") / "bank.db")
    assert "no errors were found" in shoald.shoal("volume", "check", target).stdout
    verified = shoald.shoal("volume", "check", "--restore", target, "data")
    assert (verified.returncode, f"Verified snapshot {snapshot_ids[1]}" in verified.stdout) == (0, True), (
        verified.stderr
    )

    restore_args = ("volume", "restore", "data", "--from", target, "--rename-existing")
    assert "is in use" in shoald.shoal(*restore_args).stderr
    shoald.remove_containers("bank")
    assert shoald.shoal(*restore_args).returncode == 0
    assert is_consistent(volume_path(shoald, "data") / "bank.db")
    assert is_consistent(volume_path(shoald, "data.before-1") / "bank.db")

    environment = {**os.environ, "RESTIC_PASSWORD": key, "RESTIC_CACHE_DIR": str(shoald.directory / "cache")}
    plain = subprocess.run(
        ["restic", "-r", target, "snapshots", "--json"], env=environment, capture_output=True, check=True
    )
    snapshots = json.loads(plain.stdout)
    assert {(entry["hostname"], *entry["paths"]) for entry in snapshots} == {
        (shoald.call_api("/info")["ID"], "/volumes/data")
    }


async def test_container_is_thawed_when_freeze_times_out(
    shoald: Daemon, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    # the container must freeze within this time
    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", math.ceil(2 * load_factor()))
    id = shoald.launch("still", "sleep", "1000", Init=True)
    request.addfinalizer(lambda: shoald.remove_containers("still"))
    is_frozen = container_cgroup(shoald, id).is_freeze_requested
    container = cast(
        Container,
        SimpleNamespace(
            id=id,
            name="still",
            suspended=False,
            paused=False,
            frozen_until=0.0,
            bundle=shoald.state / "containers" / id,
        ),
    )

    async def run_while_frozen(action: Callable[[], Awaitable[object]]) -> None:
        async with freezer.freeze_containers([container]):
            assert is_frozen()
            await action()

    with pytest.raises(TimeoutError):
        await run_while_frozen(asyncio.Event().wait)
    assert not is_frozen()

    async def block_event_loop() -> None:
        until(lambda: not is_frozen(), "the container is thawed while the event loop is blocked")

    with pytest.raises(Unavailable, match="did not stay paused"):
        await run_while_frozen(block_event_loop)


# Withholds the request for the frozen pass from the process that copies the volume.
_HANGING_COPY_SCRIPT = """#!/bin/sh
case "$*" in *backups.mirror*) grep --line-buffered live | /usr/bin/setpriv "$@"; exit ;; esac
exec /usr/bin/setpriv "$@"
"""


def container_cgroup(shoald: Daemon, id: str) -> Cgroup:
    return Cgroup(OciBundleLayout(id, shoald.state / "containers" / id).cgroup_path())


def test_frozen_containers_resume_after_daemon_or_watchdog_is_killed(tmp_path: Path) -> None:
    (tmp_path / "setpriv").write_text(_HANGING_COPY_SCRIPT)
    (tmp_path / "setpriv").chmod(0o755)
    with daemon(start=False) as node:
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        node.start(env=env)
        node.docker("load", "-i", str(busybox_archive()))
        writer, paused = (
            node.launch(name, "sleep", "1000", Binds=["data:/data"], Init=True) for name in ("writer", "paused")
        )
        node.call_api(f"/containers/{paused}/pause", "POST")
        for has_watchdog in (True, False):
            curl = ["curl", "-s", "--unix-socket", str(node.socket), "-H", "Content-Type: application/json"]
            body = json.dumps({"Volume": "data", "Target": str(node.directory / "backups")})
            with subprocess.Popen([*curl, "-d", body, "http://d/shoal/v1/volumes/backup"], stdout=subprocess.DEVNULL):
                until(container_cgroup(node, writer).is_fully_frozen, "the container is frozen")
                if not has_watchdog:
                    watchdog_pids = run("pgrep", "-f", f"^sh -c timeout .*{writer}").split()
                    os.kill(int(watchdog_pids[0]), signal.SIGKILL)
                node.kill()
            if has_watchdog:
                until(
                    lambda: not container_cgroup(node, writer).is_freeze_requested(),
                    "the watchdog thaws the container without a daemon",
                )
            assert container_cgroup(node, writer).is_freeze_requested() is not has_watchdog
            node.start(env=env)
            states = {id: node.call_api(f"/containers/{id}/json")["State"]["Status"] for id in (writer, paused)}
            assert states == {writer: "running", paused: "paused"}
            assert (
                container_cgroup(node, writer).is_freeze_requested(),
                container_cgroup(node, paused).is_freeze_requested(),
            ) == (False, True)
            assert [entry.name for entry in (node.root / "volumes").iterdir()] == ["data"]
