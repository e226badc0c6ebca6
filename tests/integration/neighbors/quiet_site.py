"""Runs a quiet site with PostgreSQL on one lab server, for the tests of what a neighbor can do to it.

    with quiet_site(memory=1 << 30) as site, site.expect_no_disturbance():
        site.deploy("noisy", {"web": {"command": [...]}})
        site.wait_for_status("noisy_web")

Mark such a file `long` and `cgroup_v2`, whose targets install PostgreSQL.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.compose_site import DATABASE_IMAGE, postgres_program
from tests.harness.images import archive, busybox_layer
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.load import LoadResults, load
from tests.harness.wait import until

HOSTNAME = "shop.internal"  # served over plain HTTP
TIMEOUT = 180  # seconds
HOST_PROGRAMS = [f"{path}:{path}:ro" for path in HOST_MOUNTS]  # volumes that let a service run /usr/bin/python3
_FINAL_REQUESTS = 5

_DATABASE_SCRIPT = """
as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
chown postgres /data
[ -d /data/db ] || $as_postgres {initdb} -D /data/db --auth=trust --locale=C --no-sync --wal-segsize=1
echo 'host all all all trust' >/data/db/pg_hba.conf
exec $as_postgres {postgres} -D /data/db -h '*' -k '' 2>&1
"""
# Each request needs a new process in both services, a name lookup and a write.
_SITE_SCRIPT = """
mkdir -p /www/cgi-bin
cat >/www/cgi-bin/visit <<'END'
#!/bin/sh
if {psql} -h db -U postgres -qc 'insert into visits default values' >&2; then
    printf 'HTTP/1.0 200 OK\\r\\n\\r\\nstored'
else
    printf 'HTTP/1.0 500 Internal Server Error\\r\\n\\r\\n'
fi
END
chmod +x /www/cgi-bin/visit
until {psql} -h db -U postgres -qc 'create table if not exists visits ()'; do sleep 1; done
exec httpd -f -h /www
"""


class QuietSite:
    """Controls the stack `shop`, whose services `web` and `db` have no limits or reservations, and its server `host`."""

    def __init__(self, cluster_lab: ClusterLab) -> None:
        self.lab = cluster_lab
        self.host = cluster_lab.managers[0]

    def limit_memory(self, size: int) -> None:
        """Set the server's memory in bytes. The files on its disk count too, unless the lab has `disks`."""
        cgroup = self.host.group.cgroup
        if cgroup.hierarchies.version == 2:
            settings = {"memory.max": size, "memory.swap.max": 0}
        else:
            settings = {"memory.limit_in_bytes": size, "memory.swappiness": 0}
        for name, value in settings.items():
            (cgroup.controller_dir("memory") / name).write_text(str(value))

    def limit_processes(self, count: int) -> None:
        (self.host.group.cgroup.controller_dir("pids") / "pids.max").write_text(str(count))

    def deploy(self, stack: str, services: dict[str, dict[str, Any]], **project: Any) -> str:
        """Run `shoal up --wait` and return its output. Services run busybox and always restart, unless they override that."""
        defaults = {"image": "busybox", "pull_policy": "never", "restart": "always"}
        completed = {name: defaults | service for name, service in services.items()}
        file = self.lab.folder.path / f"{stack}.json"
        file.write_text(json.dumps({"name": stack, "services": completed, **project}).replace("$", "$$"))
        return self.host.shoal("up", "--wait", "-f", str(file), timeout=TIMEOUT)

    def read_status(self) -> str:
        """Return the output of `shoal status` for the cluster, whatever its exit code, with single spaces between words."""
        command = self.lab.rack.command(sys.executable, "-m", "shoal", "-H", self.host.url, "status", "--no-trunc")
        result = subprocess.run(command, cwd="/", capture_output=True, text=True, timeout=TIMEOUT, check=False)
        return " ".join((result.stdout + result.stderr).split())

    def wait_for_status(self, *phrases: str) -> str:
        """Wait until `shoal status` prints all the phrases, and return its output."""

        def read_matching_status() -> str:
            status = self.read_status()
            return status if all(phrase in status for phrase in phrases) else ""

        return until(read_matching_status, lambda: f"{phrases} are in: {self.read_status()}", timeout=TIMEOUT, every=2)

    @contextmanager
    def expect_no_disturbance(self) -> Iterator[LoadResults]:
        """Visit the site during the block and shortly after it. No request may fail, and the database may not restart."""
        database = self._identify_database_run()
        request = f"GET /cgi-bin/visit HTTP/1.0\r\nHost: {HOSTNAME}"
        with load(self.lab, 80, concurrency=1, pause=0.2, timeout=30, request=request) as visits:
            yield visits
            visits.until(visits.count + _FINAL_REQUESTS)

        assert visits.responses.keys() == {"ok stored"}, visits.responses
        assert self._identify_database_run() == database, "the database was restarted"
        log = self.host.docker("logs", database[0])
        assert "reinitializing" not in log, f"a process of the database was killed: {log}"
        assert self._count_visits() == visits.count

    def _identify_database_run(self) -> tuple[str, str]:
        [container] = service_containers(self.host, "shop_db")
        return container, call_host_api(self.host, f"/containers/{container}/json")["State"]["StartedAt"]

    def _count_visits(self) -> int:
        """Return the number of visits since the last call."""
        container, _ = self._identify_database_run()
        query = "with deleted as (delete from visits returning 1) select count(*) from deleted"
        psql = (postgres_program("psql"), "-h", "127.0.0.1", "-U", "postgres", "-qAtc", query)
        return int(self.host.docker("exec", container, *psql))

    def start(self) -> None:
        self.lab.load(_write_database_image(self.lab.folder.path))
        database = {"image": DATABASE_IMAGE, "volumes": ["data:/data", *HOST_PROGRAMS]}
        web = {
            "command": ["sh", "-c", _SITE_SCRIPT.format(psql=postgres_program("psql"))],
            "stop_signal": "SIGKILL",
            "volumes": HOST_PROGRAMS,
            "x-shoal": {"web": f"http://{HOSTNAME}:80"},
        }
        self.deploy("shop", {"db": database, "web": web}, volumes={"data": {}})

        visit = ("curl", "-sf", "--noproxy", "*", "-H", f"Host: {HOSTNAME}", f"http://{self.host.ip}/cgi-bin/visit")
        self.lab.cluster.until(lambda: self.lab.outside(*visit) == "stored", "the site serves", timeout=TIMEOUT)
        self._count_visits()


@contextmanager
def quiet_site(*flags: str, memory: int = 0, processes: int = 0, **blueprint: Any) -> Iterator[QuietSite]:
    """Start a server with the site. `memory` and `processes` set its size, and the other arguments are those of `lab`."""
    with lab(1, 0, *flags, **blueprint) as cluster_lab:
        site = QuietSite(cluster_lab)
        if memory:
            site.limit_memory(memory)
        if processes:
            site.limit_processes(processes)
        site.start()
        yield site


def _write_database_image(directory: Path) -> Path:
    """Write a stand-in for the official image, which runs this machine's PostgreSQL as PID 1."""
    script = _DATABASE_SCRIPT.format(initdb=postgres_program("initdb"), postgres=postgres_program("postgres"))
    config = {
        "Env": ["PATH=/bin"],
        "Cmd": ["sh", "-c", script],
        "StopSignal": "SIGINT",
        "ExposedPorts": {"5432/tcp": {}},
        "Volumes": {"/data": {}},
    }
    path = directory / "postgres.tar"
    path.write_bytes(archive([busybox_layer()], [DATABASE_IMAGE], config))
    return path
