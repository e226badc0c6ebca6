"""Deploys a site with a connection pool on a lab's manager, and its database on a replicated volume on the two workers."""

import json
import time
from datetime import datetime
from pathlib import Path

from examples.lab.host import Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import ClusterLab

TIMEOUT = 180  # seconds; far less than TCP takes to give up on a dead connection
_PORT = 8000
_DATABASE_SCRIPTS = {
    # Debian's redis-server is a link to this program.
    "redis": """
        ln -s /usr/bin/redis-check-rdb /redis-server
        exec /redis-server --dir /data --appendonly yes --protected-mode no
    """,
    "postgres": """
        PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH
        as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
        chown postgres /data
        [ -d /data/db ] || $as_postgres initdb -D /data/db --auth=trust --locale=C
        echo 'host all all all trust' >/data/db/pg_hba.conf
        exec $as_postgres postgres -D /data/db -h '*' -k '' 2>&1
    """,
}


def database_command(database: str) -> list[str]:
    return ["sh", "-c", _DATABASE_SCRIPTS[database].replace("$", "$$")]


def site_command(database: str) -> list[str]:
    return ["/usr/bin/python3", "-c", Path(__file__).with_name("pooled_site_server.py").read_text(), database]


def deploy_site(lab: ClusterLab, database: str, **replication: str) -> tuple[Host, Host]:
    """Return the database's primary and replica, once the latter holds a visit. `replication` adds settings of the volume."""
    services = {
        "db": _service("worker", database_command(database), "data:/data"),
        "web": _service("manager", site_command(database)) | {"ports": [f"{_PORT}:8000"]},
    }
    project = {"name": "site", "services": services, "volumes": {"data": {"x-shoal": {"copies": 1, **replication}}}}
    file = lab.folder.path / "site.json"
    file.write_text(json.dumps(project))
    lab.managers[0].shoal("up", "-d", "-f", str(file), timeout=TIMEOUT)
    lab.cluster.until(lambda: visit_site(lab), "the site responds", timeout=TIMEOUT)
    visited_at = time.time()

    primary = lab.host(lab.cluster.running("site_db")[0].host)
    [replica] = (host for host in lab.workers if host.name != primary.name)
    lab.cluster.until(lambda: _snapshot_time(replica) > visited_at, "the replica holds the visit", timeout=TIMEOUT)
    return primary, replica


def visit_site(lab: ClusterLab) -> int:
    """Load the page and return the number of visits so far. Raises LabError."""
    return int(lab.outside("curl", "-sSf", "--max-time", "90", f"http://{lab.managers[0].ip}:{_PORT}/"))


def _service(role: str, command: list[str], *volumes: str) -> dict[str, object]:
    return {
        "image": "busybox",
        "command": command,
        "restart": "always",
        "volumes": [*volumes, *(f"{path}:{path}:ro" for path in HOST_MOUNTS)],
        "deploy": {"placement": {"constraints": [f"node.role=={role}"]}},
    }


def _snapshot_time(replica: Host) -> float:
    try:
        metadata = (replica.root / "var/lib/shoal/volumes/.copies/site_data/copy.json").read_bytes()
    except FileNotFoundError:
        return 0.0
    return datetime.fromisoformat(json.loads(metadata)["taken"]).timestamp()
