"""Tests the audit records of requests that change no stored object, and a viewer's requests for another node's containers."""

import json
import subprocess
from collections.abc import Iterator

import pytest

from examples.lab.host import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.wait import until

PASSWORD = "stored-password"
COMPOSE = """
services:
  web:
    image: busybox
    command: sleep 1000
    environment: {PASSWORD: "${PASSWORD}"}
    labels: {api.key: "${PASSWORD}"}
    stop_grace_period: 0s
    deploy: {mode: global}
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterLab]:
    with lab(1, 1) as cluster_lab:
        (manager,) = cluster_lab.managers
        call_host_api(manager, "/shoal/v1/cluster/api", method="POST", body={})
        manager.shoal("env", "set", "-p", "shop", f"PASSWORD={PASSWORD}")
        manager.shoal("up", "--wait", "-p", "shop", "-f", "-", stdin=COMPOSE)
        yield cluster_lab


def create_user(manager: Host, name: str, role: str) -> str:
    token = manager.shoal("user", "create", name, "--role", role, "--token").strip()
    until(lambda: send(manager, token, "GET /_ping")[0] == 200, "the token is accepted")
    return token


def send(manager: Host, token: str, request: str, body: object = None) -> tuple[int, str]:
    method, path = request.split()
    options = ["-sk", "--noproxy", "*", "-m", "60", "-X", method, "-w", "\n%{http_code}"]
    options += ["-H", f"Authorization: Bearer {token}"]
    if body is not None:
        options += ["-H", "Content-Type: application/json", "-d", json.dumps(body)]
    command = manager.command("curl", *options, f"https://{manager.ip}:2376{path}")
    text, _, status = subprocess.run(command, capture_output=True, text=True, check=False).stdout.rpartition("\n")
    return int(status), text


def read_log(manager: Host, *filters: str) -> list[str]:
    """Return the records without their time."""
    lines = manager.shoal("events", "--audit", "--since", "1h", "--until", "0s", *filters).splitlines()
    return [line.partition(" ")[2] for line in lines]


def find_container(host: Host) -> tuple[str, str]:
    """Return the ID and the name of the host's task container."""
    (id,) = service_containers(host, "shop_web")
    return id, host.docker("inspect", "-f", "{{.Name}}", id).strip().removeprefix("/")


def test_accesses_are_recorded_without_values(cluster: ClusterLab) -> None:
    (manager,), (worker,) = cluster.managers, cluster.workers
    token = create_user(manager, "anna", "admin")
    local, local_name = find_container(manager)
    remote, remote_name = find_container(worker)

    for _ in range(3):
        send(manager, token, "GET /shoal/v1/cluster/stacks/shop/variables/values")
        send(manager, token, "GET /shoal/v1/cluster/stacks/empty/variables/values")
        send(manager, token, f"POST /containers/{remote}/port-forward?port=5432")
    send(manager, token, "POST /containers/missing/exec", {"Cmd": ["sh"]})
    send(manager, token, f"POST /containers/{local}/exec", {"Cmd": ["mysql -ptyped-password"]})
    send(manager, token, f"POST /containers/{remote}/exec", {"Cmd": ["mysql", "-ptyped-password"]})
    send(manager, token, "POST /shoal/v1/volumes/download", {"Volume": "data", "Path": "dump.sql", "Target": "none"})
    send(manager, token, "GET /shoal/v1/volumes/download?volume=data&path=notes&target=none")
    send(manager, token, "POST /shoal/v1/checkup", {})
    send(manager, token, "POST /shoal/v1/doctor", {})
    send(manager, token, "POST /shoal/v1/doctor", {"repair": True})
    assert send(manager, token, "POST /shoal/v1/repair")[0] == 200

    until(lambda: "repair cluster nodes" in str(read_log(manager)), "the last access is recorded")
    assert [line.partition(" ")[2] for line in read_log(manager, "-f", "user=anna")] == [
        "read variables shop",
        f"port-forward container {remote_name} (port 5432)",
        f"exec container {local_name}",
        f"exec container {remote_name} (mysql)",
        "download backup data (dump.sql)",
        "download backup data (notes)",
        "repair cluster networks",
        "repair cluster nodes",
    ]
    records = manager.shoal("events", "--audit", "--since", "1h", "--until", "0s", "--format", "json")
    assert "-password" not in records


def test_exec_on_a_worker_works_without_managers_and_is_recorded_later(cluster: ClusterLab) -> None:
    (manager,), (worker,) = cluster.managers, cluster.workers
    container, name = find_container(worker)
    manager.kill_daemon()
    try:
        assert worker.docker("exec", container, "echo", "hello") == "hello\n"
    finally:
        manager.start()

    expected = f"root@{worker.name} exec container {name} (echo)"
    cluster.cluster.until(lambda: expected in read_log(manager), "the worker has delivered the record", timeout=90)
    cluster.cluster.until_ready()


def test_viewer_gets_no_values_from_another_nodes_container(cluster: ClusterLab) -> None:
    (manager,), (worker,) = cluster.managers, cluster.workers
    token = create_user(manager, "vera", "view")
    container, _ = find_container(worker)

    for request in (f"GET /containers/{container}/json", "GET /shoal/v1/containers"):
        status, text = send(manager, token, request)
        assert (status, '"api.key":"***"' in text, PASSWORD in text) == (200, True, False)
    assert send(manager, token, f"GET /containers/{container}/top")[0] == 200
    assert send(manager, token, f"GET /containers/{container}/top?ps_args=axe")[0] == 403

    worker.docker("kill", container)
    status, text = send(manager, token, f"POST /containers/{container}/wait")
    assert (status, json.loads(text)) == (200, {"StatusCode": 137})
