"""Implements the data safety model's `DatabaseCluster` in the lab, with the CLI and the host's PostgreSQL or MariaDB binaries."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Any, NamedTuple

from examples.lab.host import Host
from examples.lab.processes import LabError
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.storage import erase_lineages
from tests.simulation.data_safety.model import FAILOVER_AFTER, ReportedLoss, StackSettings

STACK, VOLUME, TARGET = "shop", "shop_data", "spare"
COMMAND_TIMEOUT = 40  # seconds; `up` and `down` wait for tasks that may never start or stop
DISK_SIZE = 3 << 30  # bytes per host


class DatabaseEngine(NamedTuple):
    """Describes a database. The shell commands create its files in /data/new and serve /data/db. `client` takes one SQL string."""

    initialize: str
    serve: str
    client: Sequence[str]
    stop_signal: str


_AS_POSTGRES = "/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups $$(echo /usr/lib/postgresql/*/bin)"
_MARIADB_OPTIONS = "--no-defaults --user=root --innodb-log-file-size=8M --innodb-buffer-pool-size=16M"
ENGINES = {
    "postgres": DatabaseEngine(
        f"chown postgres /data/new && {_AS_POSTGRES}/initdb -D /data/new --auth=trust --locale=C --wal-segsize=1",
        f"{_AS_POSTGRES}/postgres -D /data/db -k /tmp -c listen_addresses= -c max_wal_size=16MB -c shared_buffers=16MB",
        ("psql", "-h", "/tmp", "-U", "postgres", "-qAtX", "-c"),
        "SIGINT",
    ),
    "mariadb": DatabaseEngine(
        f"mariadb-install-db {_MARIADB_OPTIONS} --datadir=/data/new --auth-root-authentication-method=normal",
        f"/usr/sbin/mariadbd {_MARIADB_OPTIONS} --datadir=/data/db --socket=/tmp/db --skip-networking",
        ("mariadb", "--no-defaults", "--socket=/tmp/db", "--user=root", "--database=test", "-BN", "-e"),
        "SIGTERM",
    ),
}
# Accepts TCP connections. Without the template databases, it has a third of the files.
NETWORKED_POSTGRES = ENGINES["postgres"]._replace(
    initialize=f"{ENGINES['postgres'].initialize} --no-sync && rm /data/new/base/[14]/[0-9]*"
    " && echo host all all all trust >>/data/new/pg_hba.conf",
    serve=f"{ENGINES['postgres'].serve} -c listen_addresses=0.0.0.0 -c autovacuum=off",
)


def database_service(engine: DatabaseEngine) -> dict[str, Any]:
    """Return a compose service that keeps the database in the volume `data`. Its image must contain busybox."""
    # The data directory appears atomically, because a replica can be taken at any moment.
    initialize = f"rm -rf /data/new && mkdir /data/new && {engine.initialize} && mv /data/new /data/db && sync -f /data"
    return {
        "restart": "always",
        "command": ["sh", "-c", f"[ -d /data/db ] || {{ {initialize}; }} && exec {engine.serve}"],
        "environment": ["PATH=/bin:/usr/bin:/usr/sbin"],
        "stop_signal": engine.stop_signal,
        "volumes": ["data:/data", *(f"{path}:{path}:ro" for path in HOST_MOUNTS)],
    }


class LabDatabaseCluster:
    """Runs the database on the workers. The only manager holds no data."""

    def __init__(self, cluster_lab: ClusterLab, directory: Path, engine: DatabaseEngine) -> None:
        self.lab, self.manager = cluster_lab, cluster_lab.managers[0]
        self.nodes = [host.name for host in cluster_lab.hosts if host is not self.manager]
        self._directory, self._engine = directory, engine
        self._node_ids = {name: self._read_node_id(name) for name in self.nodes}
        self._powered = set(self.nodes)
        self._snapshot_id = ""
        self.manager.shoal("volume", "target", "add", TARGET, str(directory / "repository"))

    def _read_node_id(self, node: str) -> str:
        return call_host_api(self.lab.host(node), "/info")["Swarm"]["NodeID"]

    def _run(self, *arguments: str, host: Host | None = None, timeout: float = COMMAND_TIMEOUT) -> bool:
        try:
            (host or self.manager).shoal(*arguments, timeout=timeout)
        except LabError as error:
            print(f"          {str(error).splitlines()[-1][:200]}", flush=True)
            return False
        return True

    def _list(self, path: str) -> list[dict[str, Any]]:
        return call_host_api(self.manager, path)

    def _volume(self) -> dict[str, Any]:
        return next((volume for volume in self._list("/shoal/v1/cluster/volumes") if volume["Name"] == VOLUME), {})

    def _members(self) -> dict[str, dict[str, Any]]:
        return {node["ID"]: node for node in self._list("/nodes")}

    @property
    def primary(self) -> str:
        return self._volume().get("Home", "")

    def now(self) -> float:
        return time.time()

    def wait(self, seconds: float) -> None:
        time.sleep(seconds)  # the pause is part of the generated sequence

    def is_connected(self, node: str) -> bool:
        member = self._members().get(self._node_ids[node])
        return node in self._powered and member is not None and member["Status"]["State"] == "ready"

    # -- the database

    def _query(self, sql: str) -> str | None:
        """Run SQL in the task that the manager lists as running. Return None if there is none, or if it fails."""
        for task in self._list("/tasks"):
            node = next((name for name in self._powered if self._node_ids[name] == task.get("NodeID")), "")
            if node and task["DesiredState"] == task["Status"]["State"] == "running":
                container = task["Status"]["ContainerStatus"]["ContainerID"]
                with suppress(LabError):
                    return self.lab.host(node).docker("exec", container, *self._engine.client, sql)
        return None

    def read_rows(self) -> set[int] | None:
        output = self._query("CREATE TABLE IF NOT EXISTS item (id int PRIMARY KEY); SELECT id FROM item")
        return None if output is None else {*map(int, output.split())}

    def insert_row(self, row: int) -> bool:
        return self._query(f"INSERT INTO item VALUES ({row})") is not None

    def list_losses(self) -> Sequence[ReportedLoss]:
        return [
            ReportedLoss(
                f"{loss['Node']} at {loss['At']}",
                datetime.fromisoformat(loss["Taken"]).timestamp() if loss["Taken"] else 0,
            )
            for loss in self._volume().get("Losses") or ()
        ]

    def acknowledge_losses(self) -> None:
        self._run("volume", "ack", VOLUME)

    def waiting_reason(self) -> str:
        waiting = (task for task in self._list("/tasks") if task["DesiredState"] in ("ready", "running"))
        return next((task["Status"].get("Err", "") for task in waiting), "")

    # -- commands

    def up(self, settings: StackSettings) -> bool:
        service = database_service(self._engine) | {
            "image": "busybox",
            "pull_policy": "never",
            "deploy": {"replicas": settings.replicas, "placement": {"constraints": ["node.role==worker"]}},
        }
        volume = (
            {"x-shoal": {"copies": settings.copies, "failover_after": f"{FAILOVER_AFTER}s"}} if settings.copies else {}
        )
        file = self._directory / "compose.json"
        file.write_text(
            json.dumps({"name": STACK, "services": {settings.service: service}, "volumes": {"data": volume}})
        )
        self._run("up", "-d", "-f", str(file))
        return any(service["Spec"]["Name"] == f"{STACK}_{settings.service}" for service in self._list("/services"))

    def down(self, *, volumes: bool) -> bool:
        was_deployed = bool(self._list("/services"))
        self._run("down", "-p", STACK, *(["-v"] if volumes else []))
        return was_deployed

    def stop(self) -> bool:
        return self._run("stop", STACK)

    def rollback(self) -> bool:
        return self._run("stack", "rollback", "--detach", STACK)

    def prune(self, node: str) -> bool:
        return node in self._powered and self._run("volume", "prune", "--all", "--force", host=self.lab.host(node))

    def set_availability(self, node: str, availability: str) -> bool:
        return self._run("node", "update", "--availability", availability, self._node_ids[node])

    def move(self, node: str) -> bool:
        return self._run("volume", "move", "--detach", VOLUME, self._node_ids[node])

    def revert(self) -> bool:
        return self._run("volume", "revert", "--detach", VOLUME)

    def choose(self, node: str, *, empty: bool) -> bool:
        return self._run("volume", "choose", *(["--empty"] if empty else []), VOLUME, self._node_ids[node])

    def remove_node(self, node: str) -> bool:
        self.crash(node)
        return self._run("node", "rm", "--force", "--yes", self._node_ids[node])

    def remove_former_nodes(self) -> bool:
        workers = {id for id, member in self._members().items() if member["Spec"]["Role"] == "worker"}
        return all(self._run("node", "rm", "--force", "--yes", id) for id in workers - {*self._node_ids.values()})

    def run_container(self, node: str) -> bool:
        arguments = "run", "--rm", "-v", f"{VOLUME}:/data", "busybox", "true"
        return node in self._powered and self._run(*arguments, host=self.lab.host(node))

    def back_up(self) -> bool:
        if not self._run("volume", "backup", "--quiet", VOLUME, "--to", TARGET, timeout=180):
            return False
        snapshots = self.manager.shoal("volume", "snapshots", "--quiet", TARGET, VOLUME)
        self._snapshot_id = snapshots.split()[-1]
        return True

    def restore(self, node: str) -> bool:
        self.stop()
        destination = self._node_ids[self.primary if self.primary in self._powered else node]
        options = "--from", TARGET, "--snapshot", self._snapshot_id, "--rename-existing", "--on", destination
        return self._run("volume", "restore", "--quiet", VOLUME, *options, timeout=180)

    def back_up_cluster(self) -> bool:
        (self._directory / "state").unlink(missing_ok=True)
        return self._run("cluster", "backup", "--unencrypted", str(self._directory / "state"))

    def restore_cluster(self) -> bool:
        if not (state := self._directory / "state").exists():
            return False
        self.manager.docker("swarm", "leave", "--force")
        arguments = "cluster", "restore", "--advertise-addr", self.manager.ip, str(state)
        self.lab.cluster.until(lambda: self._run(*arguments), "the cluster is restored", timeout=120)
        self.lab.cluster.until(self._members, "the manager responds")
        for node in self.nodes:
            if self._node_ids[node] not in self._members():  # it joined after the backup
                self.crash(node)
        return True

    def upgrade(self) -> bool:
        """Restart each daemon on replicas and volumes without lineages, while their containers keep running."""
        if len(self._powered) < len(self.nodes):
            return False
        for host in map(self.lab.host, self.nodes):
            host.stop()
            erase_lineages(host.root / "var/lib/shoal/volumes", keep_epochs=True)
            host.start()
        return True

    # -- failures

    def crash(self, node: str) -> bool:
        was_on = node in self._powered
        self._powered.discard(node)
        self.lab.host(node).kill()
        return was_on

    def boot(self, node: str) -> bool:
        if node in self._powered:
            return False
        (host := self.lab.host(node)).start()
        if self._node_ids[node] not in self._members():
            host.docker("swarm", "leave", "--force")
            self.lab.cluster.join(host)
            self._node_ids[node] = self._read_node_id(node)
        self._powered.add(node)
        return True

    def wipe(self, node: str) -> bool:
        if node not in self._powered:  # its disk is reachable only through its processes
            return False
        (host := self.lab.host(node)).freeze()
        shutil.rmtree(host.root / "var/lib/shoal/volumes")
        return self.crash(node)

    def outage(self) -> bool:
        for node in self.nodes:
            self.crash(node)
        self.manager.kill()
        self.manager.start()
        self.lab.cluster.until(self._members, "the manager responds", timeout=120)
        return True


@contextmanager
def keep_logs_on_failure(cluster_lab: ClusterLab) -> Iterator[None]:
    try:
        yield
    except BaseException:
        directory = Path(mkdtemp(prefix="shoal-databases-"))
        for host in cluster_lab.hosts:
            shutil.copy(host.log, directory / f"{host.name}.log")
        print(f"logs: {directory}", flush=True)
        raise


@contextmanager
def lab_database_cluster(disk: Path, engine: DatabaseEngine) -> Iterator[LabDatabaseCluster]:
    """Start a lab of one manager and three workers. `disk` is a directory on a real disk."""
    with (
        TemporaryDirectory(dir=disk, prefix="shoal-rows-") as directory,
        lab(1, 3, disk=DISK_SIZE, disks=str(disk)) as cluster_lab,
    ):
        yield LabDatabaseCluster(cluster_lab, Path(directory), engine)
