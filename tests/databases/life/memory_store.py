"""Runs a store that saves only on exit, as Redis does between its periodic saves. It shares the database's volume."""

from typing import Any

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.databases.row_cluster import STACK
from tests.harness.lab import service_containers

_SCRIPT = """
mkdir -p /data/store
cp -r /data/store /memory/loading
trap 'cp -r /memory/store /data; sync /data/store; exit' TERM
mv /memory/loading /memory/store
sleep 2147483647 & wait
"""


def store_service(image: str) -> dict[str, Any]:
    return {
        "image": image,
        "restart": "always",
        "command": ["sh", "-c", _SCRIPT],
        "stop_grace_period": "4s",
        "tmpfs": ["/memory"],
        "volumes": ["data:/data"],
    }


def add_key(host: Host, key: str) -> set[str]:
    """Add a key in memory, and return all keys. Raises LabError."""
    containers = service_containers(host, f"{STACK}_store")
    if not containers:
        raise LabError(f"the store does not run on {host.name}")
    return {*host.docker("exec", containers[0], "sh", "-c", f"cd /memory/store && touch {key} && ls").split()}
