"""Tests replication of a real database under constant writes, on real disks of several nodes."""

import json
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.harness.cluster import DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.wait import until

pytestmark = pytest.mark.long

DISK = Path("/var/tmp")
_HOST_DIRECTORIES = [directory for directory in ("/usr", "/lib", "/lib64") if Path(directory).exists()]
_TRANSFER_SCRIPT = """
import random, sqlite3
db = sqlite3.connect("/data/bank.db", isolation_level=None)
db.execute("PRAGMA synchronous=OFF")
if not db.execute("SELECT count(*) FROM sqlite_master").fetchone()[0]:
    db.execute("BEGIN")
    db.execute("CREATE TABLE account (id INTEGER PRIMARY KEY, money INTEGER, note TEXT)")
    db.executemany("INSERT INTO account VALUES (?, 100, ?)", ((id, "x" * 1000) for id in range(5000)))
    db.execute("COMMIT")
while True:
    db.execute("BEGIN")
    for sign in (1, -1):
        db.execute("UPDATE account SET money = money + ?, note = ? WHERE id = ?", (sign, str(random.random()) * 50, random.randrange(5000)))
    db.execute("COMMIT")
"""


def bank_project(copies: int) -> str:
    volumes = ["data:/data", *(f"{directory}:{directory}:ro" for directory in _HOST_DIRECTORIES)]
    bank = {
        "image": "busybox",
        "command": ["/usr/bin/python3", "-c", _TRANSFER_SCRIPT],
        "volumes": volumes,
        "init": True,
    }
    data = {"x-shoal": {"copies": copies}}
    return json.dumps({"name": "shop", "services": {"bank": bank}, "volumes": {"data": data}})


@pytest.fixture(scope="module")
def nodes() -> Iterator[DaemonCluster]:
    with daemon_cluster(1, 2, disk=DISK) as cluster:
        cluster.load()
        yield cluster


def replica_path(node: Daemon, name: str = "shop_data") -> Path | None:
    directory = node.root / "volumes" / ".copies" / name
    return directory / "data" if (directory / "copy.json").exists() else None


def copy_between_syncs(replica: Path, target: Path) -> bool:
    """Copy a live replica, and return whether no sync was applied to it in the meantime."""
    metadata_file = replica.parent / "copy.json"
    metadata = metadata_file.read_bytes()
    shutil.rmtree(target, ignore_errors=True)
    try:
        shutil.copytree(replica, target)
    except shutil.Error:  # a sync deleted a file
        return False

    # A sync writes commit.json before it modifies the replica, and deletes it after it has replaced the metadata.
    is_applying = any(replica.parent.glob("run-*/commit.json"))
    return not is_applying and metadata_file.read_bytes() == metadata


def is_consistent(database: Path) -> bool:
    """Return whether the database is intact and its total balance, which transfers preserve, is unchanged."""
    with closing(sqlite3.connect(database)) as db:
        intact = db.execute("PRAGMA integrity_check").fetchone() == ("ok",)
        return intact and db.execute("SELECT sum(money), count(*) FROM account").fetchone() == (500_000, 5000)


def test_replicas_of_database_under_writes_are_consistent(nodes: DaemonCluster, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(bank_project(0))
    assert nodes[0].shoal("up", "-d", "-f", str(file)).returncode == 0
    (primary,) = until(lambda: [node for node in nodes.daemons if volume_path(node)], "the volume is on a node") or ()
    until(lambda: is_populated(volume_path(primary)), "the database is populated")

    file.write_text(bank_project(2))
    assert nodes[0].shoal("up", "-d", "-f", str(file)).returncode == 0
    others = [node for node in nodes.daemons if node is not primary]
    for number, node in enumerate(others):
        replica = until(
            lambda node=node: replica_path(node),
            lambda: f"a replica exists; log of the primary:\n{primary.tail()}",
            timeout=60,
        )
        assert replica is not None
        copy = tmp_path / str(number)
        until(partial(copy_between_syncs, replica, copy), "the replica is copied while no sync modifies it")
        assert is_consistent(copy / "bank.db")


HOOKS_PROJECT = """
name: dumps
services:
  db:
    image: busybox
    command: sleep 1000000
    init: true
    volumes: ["good:/good", "bad:/bad"]
volumes:
  good:
    x-shoal: {copies: 1, pause: off, pre_copy: sh -c 'echo all >/good/dump', post_copy: rm /good/dump}
  bad:
    x-shoal: {copies: 1, pre_copy: sh -c 'echo no room; exit 3', post_copy: touch /bad/behind}
"""


def test_hooks_run_in_container_before_and_after_replication(nodes: DaemonCluster, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(HOOKS_PROJECT)
    assert nodes[0].shoal("up", "-d", "-f", str(file)).returncode == 0

    def dump() -> str:
        """Return the dump in the replica. A snapshot taken before the container started has none."""
        replicas = (replica_path(node, "dumps_good") for node in nodes.daemons)
        return "".join(
            replica.joinpath("dump").read_text() for replica in replicas if replica and (replica / "dump").exists()
        )

    until(lambda: dump() == "all\n", "a replica has the output of the pre-copy hook", timeout=150)
    (primary_path,) = (located for node in nodes.daemons if (located := volume_path(node, "dumps_good")))
    until(lambda: not (primary_path / "dump").exists(), "the post-copy hook has removed the dump")

    def replication_error() -> str:
        located = {volume["Name"]: volume for volume in nodes[0].call_api("/shoal/v1/cluster/volumes")}
        return str(located["dumps_bad"]["Trouble"])

    # the first snapshot may predate the container
    until(
        lambda: "pre_copy hook \"sh -c 'echo no room; exit 3'\" in container dumps" in replication_error(),
        replication_error,
        timeout=150,
    )
    assert "no room" in replication_error()
    until(
        (primary_path.parents[1] / "dumps_bad" / "_data" / "behind").exists,
        "the post-copy hook runs even after a failure",
    )


def volume_path(node: Daemon, name: str = "shop_data") -> Path | None:
    mountpoints = [volume["Mountpoint"] for volume in node.call_api("/volumes")["Volumes"] if volume["Name"] == name]
    return Path(mountpoints[0]) if mountpoints else None


def is_populated(directory: Path | None) -> bool:
    return (
        directory is not None
        and (directory / "bank.db").exists()
        and (directory / "bank.db").stat().st_size > 5_000_000
    )
