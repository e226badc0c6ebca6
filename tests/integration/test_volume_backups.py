"""Backups of volumes by the real restic, while a real database in a container writes to them."""

import asyncio
import json
import math
import mmap
import os
import signal
import sqlite3
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from common.errors import Unavailable
from examples.lab.processes import crowd
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.wait import until
from worker.backups import copying, programs
from worker.engine.container.container import Container
from worker.engine.lifecycle import holding
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import Layout

_MACHINE = [f"{folder}:{folder}:ro" for folder in ("/usr", "/lib", "/lib64") if os.path.exists(folder)]
_MONEY = """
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


def volume(shoald: Daemon, name: str) -> Path:
    return Path(shoald.ask(f"/volumes/{name}")["Mountpoint"])


def is_whole(database: Path) -> bool:
    """Money only moves from one account to another."""
    with closing(sqlite3.connect(database)) as db:
        intact = db.execute("PRAGMA integrity_check").fetchone() == ("ok",)
        return intact and db.execute("SELECT sum(money), count(*) FROM account").fetchone() == (500_000, 5000)


@pytest.fixture
def bank(shoald: Daemon) -> Iterator[str]:
    id = shoald.launch("bank", "/usr/bin/python3", "-c", _MONEY, Binds=["data:/data", *_MACHINE])
    until((volume(shoald, "data") / "ready").exists, lambda: shoald.docker("logs", "bank"))
    yield id
    shoald.clear()
    for one in shoald.ask("/volumes")["Volumes"]:
        shoald.ask(f"/volumes/{one['Name']}", "DELETE")


def test_a_database_that_is_written_comes_back_whole(shoald: Daemon, bank: str) -> None:
    target = str(shoald.folder / "backups")
    first = shoald.shoal("volume", "backup", "data", "--to", target)
    assert first.returncode == 0, first.stderr
    key = first.stdout.split("\n\n")[1].strip()
    second = shoald.shoal("volume", "backup", "data", "--to", target)
    assert (second.returncode, key in second.stdout) == (0, False)
    listed = shoald.shoal("volume", "snapshots", target, "data", "-q").stdout.split()
    assert len(listed) == 2
    assert shoald.ask(f"/containers/{bank}/json")["State"]["Status"] == "running"

    refused = shoald.shoal("volume", "restore", "data", "--from", target)
    assert (refused.returncode, "choose another name by --to" in refused.stderr) == (1, True)
    restored = shoald.shoal("volume", "restore", "data", "--from", target, "--to", "before")
    assert restored.returncode == 0, restored.stderr
    assert is_whole(volume(shoald, "before") / "bank.db")
    assert "no errors were found" in shoald.shoal("volume", "check", target).stdout

    again = ("volume", "restore", "data", "--from", target, "--set-aside")
    assert "is in use" in shoald.shoal(*again).stderr
    shoald.discard("bank")
    assert shoald.shoal(*again).returncode == 0
    assert is_whole(volume(shoald, "data") / "bank.db")
    assert is_whole(volume(shoald, "data.before-1") / "bank.db")

    environment = {**os.environ, "RESTIC_PASSWORD": key, "RESTIC_CACHE_DIR": str(shoald.folder / "cache")}
    plain = subprocess.run(
        ["restic", "-r", target, "snapshots", "--json"], env=environment, capture_output=True, check=True
    )
    snapshots = json.loads(plain.stdout)
    assert {(one["hostname"], *one["paths"]) for one in snapshots} == {(shoald.ask("/info")["ID"], "/volumes/data")}


async def test_a_write_that_leaves_a_files_times_alone_is_copied(tmp_path: Path) -> None:
    source, copy = tmp_path / "source", tmp_path / "copy"
    source.mkdir()
    copy.mkdir()
    (source / "file").write_bytes(b"0" * 4096)
    with (source / "file").open("r+b") as file, mmap.mmap(file.fileno(), 4096) as memory:
        before = time.time() - copying._CLOCK
        memory[0] = 1  # from here on the page is dirty
        await programs.run(*copying._RSYNC, f"{source}/", f"{copy}/")
        memory[0] = 2
        copying._sync(source)
        await copying._copy_rest(source, copy, before)
        assert (copy / "file").read_bytes()[0] == 2


async def test_time_is_up_for_a_copy_that_takes_too_long(
    shoald: Daemon, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setattr(holding, "LONGEST", math.ceil(2 * crowd()))  # the container must freeze within this time
    id = shoald.launch("still", "sleep", "1000", Init=True)
    request.addfinalizer(lambda: shoald.discard("still"))
    frozen = group(shoald, id).frozen
    container = cast(Container, SimpleNamespace(id=id, name="still", bundle=shoald.state / "containers" / id))

    async def hold(meanwhile: Callable[[], Awaitable[object]]) -> None:
        async with holding.held([container]):
            assert frozen()
            await meanwhile()

    with pytest.raises(TimeoutError):
        await hold(asyncio.Event().wait)
    assert not frozen()

    async def hang() -> None:
        until(lambda: not frozen(), "it runs, though the event loop hangs here")

    with pytest.raises(Unavailable, match="did not stand still"):
        await hold(hang)


_SLOW = """#!/bin/sh
case "$*" in *--checksum*) exec sleep 1000 ;; esac
exec /usr/bin/rsync "$@"
"""


def group(shoald: Daemon, id: str) -> Cgroup:
    return Cgroup(Layout(id, shoald.state / "containers" / id).cgroup())


def test_containers_run_on_whoever_is_killed_while_they_stand_still(tmp_path: Path) -> None:
    (tmp_path / "rsync").write_text(_SLOW)
    (tmp_path / "rsync").chmod(0o755)
    with daemon(start=False) as made:
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        made.start(env=env)
        made.docker("load", "-i", str(busybox_archive()))
        writer, paused = (
            made.launch(name, "sleep", "1000", Binds=["data:/data"], Init=True) for name in ("writer", "paused")
        )
        made.ask(f"/containers/{paused}/pause", "POST")
        for guarded in (True, False):
            asking = ["curl", "-s", "--unix-socket", str(made.socket), "-H", "Content-Type: application/json"]
            body = json.dumps({"Volume": "data", "Target": str(made.folder / "backups")})
            with subprocess.Popen([*asking, "-d", body, "http://d/shoal/v1/volumes/backup"], stdout=subprocess.DEVNULL):
                until(group(made, writer).still, "it stands still")
                if not guarded:
                    guard = run("pgrep", "-f", f"^sh -c timeout .*{writer}").split()
                    os.kill(int(guard[0]), signal.SIGKILL)
                made.kill()
            if guarded:
                until(lambda: not group(made, writer).frozen(), "it runs without any daemon")
            assert group(made, writer).frozen() is not guarded
            made.start(env=env)
            states = {id: made.ask(f"/containers/{id}/json")["State"]["Status"] for id in (writer, paused)}
            assert states == {writer: "running", paused: "paused"}
            assert (group(made, writer).frozen(), group(made, paused).frozen()) == (False, True)
            assert [one.name for one in (made.root / "volumes").iterdir()] == ["data"]
