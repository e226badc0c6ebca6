"""Provides the scenarios in which a worker is removed with the only copy of something."""

from contextlib import suppress

from common.protocol.node_data import NODE_DATA_PATH
from tests.harness.lab import call_host_api
from tests.harness.wait import until
from tests.released.node import Node

_IMAGE = "localhost:5000/app:1"
_HEAD_MANIFEST = "curl -so /dev/null -w '%{http_code}' --head http://localhost:5000/v2/app/manifests/1"
_COMPOSE_FILE = """
services:
  db: {image: 'postgres:17', pull_policy: never, restart: always, volumes: ['data:/data']}
volumes:
  data: {x-shoal: {backup: {to: offsite, every: 6h}}}
"""
_DEPLOY_INIT_SCRIPT = """
mkdir initdb; echo 'select 1' >initdb/1.sql
echo "services: {db: {image: nginx, pull_policy: never, restart: always, volumes: ['./initdb:/initdb']}}" >compose.yaml
shoal up --wait
"""


def remove_node_with_image(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    manager.shoal("registry", "update", "--copies", "1")
    worker.run("sh", "-c", "head -c 1000 /dev/urandom >/tmp/unique; tar -cf /tmp/image.tar -C /tmp unique")
    worker.docker("import", str(worker.root / "tmp/image.tar"), _IMAGE)
    worker.docker("push", _IMAGE)

    worker.kill()
    manager.docker("node", "rm", "--force", worker.name)
    return {"200": "claimed", "404": "missing"}[manager.run("sh", "-c", _HEAD_MANIFEST)]


def remove_node_with_project_files(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    manager.docker("node", "update", "--availability", "pause", manager.name)
    node.run_shell(name, _DEPLOY_INIT_SCRIPT)
    manager.docker("node", "update", "--availability", "active", manager.name)

    def is_reported() -> bool:
        return "recreated" in str(call_host_api(manager, f"{NODE_DATA_PATH}/{worker.name}"))

    with suppress(AssertionError):  # the previous release never reports it
        until(is_reported, "the worker reports that the volume is unchanged", timeout=20, every=1)
    worker.kill()
    manager.docker("node", "rm", "--force", worker.name)
    node.lab.cluster.until_running(f"{name}_db", 1, without=[worker])

    assert "select 1" in node.run_shell(name, "shoal exec db cat /initdb/1.sql")
    return "lost" if "lost its data" in node.run_shell(name, "shoal status || true") else "recreated"


def remove_database_node(node: Node, name: str) -> str:
    manager, worker = node.lab.hosts
    cluster = node.lab.cluster
    manager.shoal("volume", "target", "add", "offsite", f"nodes:{manager.name}")
    manager.shoal("node", "update", "--availability", "pause", manager.name)
    node.run_shell(name, f'echo "{_COMPOSE_FILE}" >compose.yaml; shoal up --wait')
    manager.shoal("node", "update", "--availability", "active", manager.name)

    def is_backed_up() -> bool:
        return any(volume.get("BackedUp") for volume in call_host_api(manager, "/shoal/v1/cluster/volumes"))

    cluster.until(is_backed_up, "the volume has a backup", timeout=90)
    worker.kill()
    manager.shoal("node", "rm", "--force", worker.name)

    def find_outcome() -> str:
        if "shoal volume restore" in manager.shoal("service", "ps", "--no-trunc", f"{name}_db"):
            return "waits"
        return "empty" if f"{name}_data" in manager.shoal("volume", "ls", "--quiet").split() else ""

    cluster.until(find_outcome, "the task waits or starts", timeout=60)
    return find_outcome()
