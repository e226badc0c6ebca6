"""Tests the compose keys that only a development node accepts, with real namespaces and mounts."""

import json
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from common.errors import Conflict
from common.settings import DaemonSettings
from shoal.install.single_node_stacks import check_stacks_run_without_dev
from tests.harness.daemon import Daemon, daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop
from tests.harness.wait import until

pytestmark = pytest.mark.long

IDLE = {**BUSYBOX, "command": "sleep 999"}
SERVER = {**BUSYBOX, "command": ["sh", "-c", "echo hello >/index.html; exec httpd -f -h /"]}


@pytest.fixture
def shoald() -> Iterator[Daemon]:
    with daemon(*DEVELOPMENT_FLAGS, start=False) as started:
        yield started


@pytest.fixture
def laptop(shoald: Daemon, tmp_path: Path) -> Laptop:
    installed = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
    installed.install()
    return installed


def check_no_dev(shoald: Daemon) -> None:
    check_stacks_run_without_dev(DaemonSettings(hosts=[shoald.url]))


def test_projects_and_containers_share_an_external_bridge_network(shoald: Daemon, laptop: Laptop) -> None:
    projects = {
        "api": {"api": {**SERVER, "networks": ["shared"], "ports": ["8000:80"]}},
        "ui": {"ui": {**IDLE, "networks": ["default", "shared"]}, "db": SERVER},
    }
    for name, services in projects.items():
        project = {"services": services, "networks": {"shared": {"external": True}}}
        laptop.write(f"{name}/compose.yaml", json.dumps(project))
    check_no_dev(shoald)
    shoald.docker("network", "create", "shared")
    for name in projects:
        laptop.run(name, "up", "-d")

    laptop.wait_for_page("hello")
    until(lambda: laptop.succeeds("ui", "exec", "-T", "ui", "wget", "-qO-", "db"), "ui reaches its own project")
    assert laptop.run("ui", "exec", "-T", "ui", "wget", "-qO-", "api") == "hello"
    assert "hello" in shoald.docker("run", "--rm", "--network", "shared", "busybox", "wget", "-qO-", "api")
    with pytest.raises(Conflict, match="api: api has networks: shared\n  ui: ui has networks: shared"):
        check_no_dev(shoald)


def find_pid(shoald: Daemon, service: str) -> int:
    """Return the first process of the service's only running container, or 0."""
    containers = shoald.call_api("/containers/json", filters={"label": [f"com.docker.compose.service={service}"]})
    return shoald.call_api(f"/containers/{containers[0]['Id']}/json")["State"]["Pid"] if len(containers) == 1 else 0


def read_namespace(shoald: Daemon, service: str, kind: str) -> str:
    with suppress(OSError):
        return os.readlink(f"/proc/{find_pid(shoald, service)}/ns/{kind}")
    return ""


def test_services_follow_the_namespaces_of_their_owner(shoald: Daemon, laptop: Laptop) -> None:
    owner = {**IDLE, "ipc": "shareable", "restart": "unless-stopped", "ports": ["8000:80"]}
    services = {
        "db": owner,
        "net": {"build": ".", "command": SERVER["command"], "network_mode": "service:db", "stop_signal": "SIGKILL"},
        "ipc": {**IDLE, "ipc": "service:db"},
        "pid": {**IDLE, "pid": "service:db"},
    }
    laptop.write("shop/Dockerfile", "FROM busybox\nEXPOSE 80\n")
    owners = {0}

    def is_shared(kind: str) -> bool:
        return "" != read_namespace(shoald, kind, kind) == read_namespace(shoald, "db", kind)

    def wait_for_new_owner() -> None:
        until(lambda: find_pid(shoald, "db") not in owners, "db has a new process")
        owners.add(find_pid(shoald, "db"))
        until(lambda: all(map(is_shared, ("net", "ipc", "pid"))), "the services share its namespaces")
        laptop.wait_for_page("hello")

    for version in ("1", "2"):
        laptop.check_out("shop", {**services, "db": {**owner, "environment": {"VERSION": version}}})
        laptop.run("shop", "up", "-d")
        wait_for_new_owner()
    assert laptop.run("shop", "run", "--rm", "-T", "net", "wget", "-qO-", "127.0.0.1") == "hello"

    os.kill(find_pid(shoald, "db"), signal.SIGKILL)
    wait_for_new_owner()
    for names in (["db"], []):
        laptop.run("shop", "restart", *names)
        wait_for_new_owner()

    (container,) = shoald.call_api("/containers/json", filters={"label": ["com.docker.compose.service=db"]})
    shoald.docker("stop", container["Id"])
    until(lambda: shoald.call_api("/services/shop_db").get("Stopped"), "docker stop has stopped the service")
    laptop.run("shop", "start", "db")
    wait_for_new_owner()
    check_no_dev(shoald)


def test_service_uses_the_volumes_of_another_without_owning_them(laptop: Laptop) -> None:
    data = {
        **BUSYBOX,
        "command": ["sh", "-c", "[ -f /data/id ] || echo $$RANDOM$$RANDOM >/data/id"],
        "volumes": ["/data"],
    }
    completed = {"data": {"condition": "service_completed_successfully"}}
    laptop.check_out("shop", {"data": data, "web": {**IDLE, "volumes_from": ["data:ro"], "depends_on": completed}})
    laptop.run("shop", "up", "-d")
    first = laptop.run("shop", "exec", "-T", "web", "cat", "/data/id")
    assert not laptop.succeeds("shop", "exec", "-T", "web", "touch", "/data/new")

    laptop.run("shop", "up", "-d", "-V")
    second = laptop.run("shop", "exec", "-T", "web", "cat", "/data/id")
    assert second != first

    laptop.check_out("shop", {"data": data, "web": {**IDLE, "volumes": ["/data"]}})
    laptop.run("shop", "up", "-d")
    assert laptop.run("shop", "exec", "-T", "web", "ls", "/data") == ""
    laptop.run("shop", "rm", "-f", "-s", "-v", "web")

    laptop.check_out("shop", {"data": data, "web": {**IDLE, "volumes_from": ["data"]}})
    assert laptop.run("shop", "run", "--rm", "-T", "web", "cat", "/data/id") == second


def test_recreated_network_keeps_its_subnet_and_the_data_of_its_services(shoald: Daemon, laptop: Laptop) -> None:
    services = {
        "db": {**SERVER, "volumes": ["/data"], "networks": {"default": {"ipv4_address": "10.77.0.9"}}},
        "web": {**IDLE, "depends_on": ["db"]},
    }
    for is_internal in (False, True):
        network = {"internal": is_internal, "ipam": {"config": [{"subnet": "10.77.0.0/24"}]}}
        laptop.write("shop/compose.yaml", json.dumps({"services": services, "networks": {"default": network}}))
        laptop.run("shop", "up", "-d")
        assert shoald.call_api("/networks/shop_default")["Internal"] == is_internal
        until(lambda: laptop.succeeds("shop", "exec", "-T", "web", "wget", "-qO-", "db"), "web reaches db")
        laptop.run("shop", "exec", "-T", "db", "touch", f"/data/{is_internal}")
    assert laptop.run("shop", "exec", "-T", "db", "ls", "/data").split() == ["False", "True"]


def test_docker_start_undoes_docker_stop(shoald: Daemon, laptop: Laptop) -> None:
    db = {**IDLE, "volumes": ["/data"], "restart": "unless-stopped"}
    laptop.check_out("shop", {"db": db, "web": {**IDLE, "depends_on": ["db"], "container_name": "web"}})
    laptop.run("shop", "up", "-d")
    shoald.docker("exec", "shop-db-1", "touch", "/data/kept")

    for command in ("start", "restart"):
        shoald.docker("stop", "shop-db-1")
        shoald.docker(command, "shop-db-1")
        assert shoald.docker("exec", "shop-db-1", "ls", "/data").strip() == "kept"

    shoald.docker("stop", "web", "shop-db-1")
    until(lambda: shoald.call_api("/services/shop_db").get("Stopped"), "docker stop has stopped the service")
    with pytest.raises(AssertionError, match="its task has finished"):
        shoald.docker("start", "--attach", "web")
    shoald.docker("start", "web")
    assert find_pid(shoald, "web")
    assert shoald.call_api("/services/shop_db")["Stopped"], "as in Docker, a container starts without its dependencies"
    shoald.docker("start", "shop-db-1")
