"""Tests that a stack keeps its images and its names on whichever node it runs."""

import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import ClusterLab, call_host_api, service_containers
from tests.harness.lab import lab as start_lab
from tests.harness.machine import run

pytestmark = pytest.mark.long

REGISTRY = "10.77.0.1:5002"  # on the lab's bridge
IDLE = {"command": "sleep 9999", "stop_signal": "SIGKILL"}


@pytest.fixture
def lab() -> Iterator[ClusterLab]:
    with start_lab(1, 2, "--insecure-registries", REGISTRY) as hosts:
        yield hosts


@pytest.fixture
def registry(lab: ClusterLab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[subprocess.Popen[bytes]]:
    """Run a private registry outside the cluster, and log the client in."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "client"))
    (tmp_path / "htpasswd").write_text(run("htpasswd", "-nbB", "-C", "4", "me", "secret"))
    config = {
        "version": 0.1,
        "http": {"addr": REGISTRY},
        "storage": {"inmemory": {}},
        "auth": {"htpasswd": {"realm": "test", "path": str(tmp_path / "htpasswd")}},
    }
    (tmp_path / "registry.yml").write_text(json.dumps(config))
    outside = ("nsenter", f"--net=/proc/{lab.rack.require_init().pid}/ns/net")
    command = [*outside, "docker-registry", "serve", str(tmp_path / "registry.yml")]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            lab.cluster.until(lambda: lab.managers[0].shoal("login", "-u", "me", "-p", "secret", REGISTRY), "a login")
            yield process
        finally:
            process.kill()


def on(role: str) -> dict[str, object]:
    return {"deploy": {"placement": {"constraints": [f"node.role=={role}"]}}}


def deploy(lab: ClusterLab, name: str, **project: object) -> None:
    file = lab.folder.path / f"{name}.json"
    file.write_text(json.dumps({"name": name, **project}))
    lab.managers[0].shoal("up", "--wait", "-f", str(file), timeout=180)


def push_image(lab: ClusterLab, name: str) -> str:
    image = f"{REGISTRY}/{name}:1"
    file = lab.folder.path / "image.tar"
    file.write_bytes(archive([busybox_layer(), layer({name: b""})], [image], {"Env": ["PATH=/bin"]}))
    for command in (("load", "-i", str(file)), ("push", image), ("rmi", image)):
        lab.managers[0].shoal(*command)
    return image


def list_private_images(host: Host) -> set[str]:
    tags = (tag for image in call_host_api(host, "/images/json") for tag in image["RepoTags"])
    return {tag for tag in tags if tag.startswith(REGISTRY)}


def test_stack_fails_over_while_its_private_registry_hangs(lab: ClusterLab, registry: subprocess.Popen[bytes]) -> None:
    manager = lab.managers[0]
    primary, replica = lab.workers
    images = {name: push_image(lab, name) for name in ("db", "web", "web-next")}
    service = {**IDLE, **on("worker"), "restart": "always"}
    database = {**service, "image": images["db"], "volumes": ["data:/data"]}
    volumes = {"data": {"x-shoal": {"copies": 1, "failover_after": "15s"}}}
    manager.shoal("node", "update", "--availability", "pause", replica.name)
    deploy(lab, "shop", services={"db": database, "web": {**service, "image": images["web"]}}, volumes=volumes)
    manager.shoal("node", "update", "--availability", "active", replica.name)
    lab.cluster.until(lambda: len(list_private_images(replica)) == 2, "the replica has both images")

    manager.shoal("node", "update", "--availability", "pause", replica.name)
    deploy(lab, "shop", services={"db": database, "web": {**service, "image": images["web-next"]}}, volumes=volumes)
    manager.shoal("node", "update", "--availability", "active", replica.name)
    lab.cluster.until(lambda: images["web-next"] in list_private_images(replica), "the replica has the new image")
    replica.shoal("image", "prune", "--all", "--force")
    assert list_private_images(replica) == {*images.values()}
    assert not list_private_images(manager)
    assert not service_containers(replica, "shop_web")

    def is_replicated() -> bool:
        (volume,) = (each for each in call_host_api(manager, "/shoal/v1/cluster/volumes") if each["Services"])
        return any(copy["Taken"] for copy in volume["Copies"])

    lab.cluster.until(is_replicated, "the volume is replicated")
    registry.send_signal(signal.SIGSTOP)
    primary.kill()
    lab.cluster.until(
        lambda: all(service_containers(replica, name) for name in ("shop_db", "shop_web")), "both run", timeout=90
    )


def test_stateless_stack_restarts_while_its_registry_hangs(lab: ClusterLab, registry: subprocess.Popen[bytes]) -> None:
    deploy(
        lab, "site", services={"web": {**IDLE, **on("worker"), "restart": "always", "image": push_image(lab, "web")}}
    )
    idle, busy = sorted(lab.workers, key=lambda host: len(service_containers(host, "site_web")))
    lab.cluster.until(lambda: list_private_images(idle), "the idle node has the image")
    registry.send_signal(signal.SIGSTOP)
    busy.kill()
    lab.cluster.until(lambda: service_containers(idle, "site_web"), "the task runs again", timeout=90)


def test_hostnames_resolve_on_other_nodes_and_a_server_binds_its_name(lab: ClusterLab) -> None:
    manager = lab.managers[0]
    box = {**IDLE, "image": "busybox", "pull_policy": "never"}
    own_address = "ping -c 1 -W 1 db | head -n 1 | tr '()' '  ' | awk '{print $$3}'"
    serve = f"echo hello >/index.html; exec httpd -f -h / -p $$({own_address}):80"
    services = {
        "db": {**box, **on("worker"), "hostname": "postgres", "command": ["sh", "-c", serve], "ports": ["8080:80"]},
        "plain": {**box, **on("worker"), "command": "sh -c 'hostname >/index.html; exec httpd -f -h /'"},
        "app": {**box, **on("manager")},
    }
    deploy(lab, "names", services=services)
    (client,) = service_containers(manager, "names_app")

    def fetch(name: str) -> str:
        return manager.shoal("exec", client, "wget", "-qO-", f"http://{name}/").strip()

    lab.cluster.until(lambda: fetch("db") == fetch("postgres") == "hello", "both names reach the server")
    lab.cluster.until(lambda: fetch(fetch("plain")), "the default hostname resolves")

    def fetch_published() -> set[str]:
        return {lab.outside("curl", "-sSf", "--max-time", "5", f"http://{host.ip}:8080/") for host in lab.hosts}

    lab.cluster.until(lambda: fetch_published() == {"hello\n"}, "the published port works on every node")
