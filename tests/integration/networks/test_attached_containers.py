"""Tests standalone containers attached to the cluster's overlay networks, using the Docker CLI."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.harness.services import WEB, Services
from tests.harness.wait import until


@pytest.fixture
def mesh(services: Services) -> Iterator[str]:
    services.daemon.docker("network", "create", "--driver", "overlay", "--attachable", "mesh")
    yield "mesh"
    services.daemon.docker("network", "rm", "mesh")


@contextmanager
def attached_container(services: Services, name: str, *options: str, network: str = "mesh") -> Iterator[None]:
    services.daemon.docker(
        "run", "-d", "--name", name, "--hostname", name, "--network", network, *options, "busybox", *WEB
    )
    try:
        yield
    finally:
        services.daemon.docker("rm", "-f", "-v", name)


def fetch_from(services: Services, container: str, name: str) -> str:
    return services.daemon.docker("exec", container, "timeout", "5", "wget", "-qO-", f"http://{name}/", check=False)


def test_overlay_without_tasks_is_usable_immediately(services: Services, mesh: str) -> None:
    output = services.daemon.docker("run", "--rm", "--network", mesh, "busybox", "ip", "-4", "addr", "show", "eth0")
    subnet = json.loads(services.daemon.docker("network", "inspect", mesh))[0]["IPAM"]["Config"][0]["Subnet"]
    assert f"inet {subnet.rpartition('.')[0]}." in output


def test_attached_containers_and_services_resolve_each_other(services: Services, mesh: str) -> None:
    with (
        attached_container(services, "own", "--network-alias", "alias"),
        services.service("web", "--network", mesh, command=WEB),
    ):
        [task] = services.until_running("web", 1)
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        until(lambda: fetch_from(services, "own", "web"), "the container reaches the service")
        assert {fetch_from(services, container, name).strip() for name in ("own", "alias")} == {"own"}
        details = json.loads(services.daemon.docker("network", "inspect", "--verbose", mesh))[0]
        assert {c["Name"] for c in details["Containers"].values()} == {"own", task_name(task, "web")}
        assert [t["Name"] for t in details["Services"]["web"]["Tasks"]] == [task_name(task, "web")]
        result = services.daemon.docker_result("network", "rm", mesh)
        assert "is in use by service web" in result.stderr


def task_name(task: dict[str, object], service: str) -> str:
    return f"{service}.{task['Slot']}.{task['ID']}"


def test_attached_container_keeps_network_and_address_after_daemon_kill(services: Services, mesh: str) -> None:
    daemon = services.daemon
    address = "{{(index .NetworkSettings.Networks \"mesh\").IPAddress}}"  # fmt: skip
    with attached_container(services, "own"):
        before = daemon.docker("inspect", "--format", address, "own")
        daemon.kill()
        daemon.start()
        assert daemon.docker("inspect", "--format", address, "own") == before
        with attached_container(services, "other"):
            assert fetch_from(services, "other", "own").strip() == "own"
        result = daemon.docker_result("network", "rm", mesh)
        assert "is in use by container" in result.stderr
        assert daemon.docker("network", "prune", "--force").strip() == ""
        daemon.docker("restart", "-t", "0", "own")
        until(lambda: fetch_from(services, "own", "own"), "the container responds after its restart")


def test_connecting_and_disconnecting(services: Services, mesh: str) -> None:
    daemon = services.daemon
    with attached_container(services, "own"), attached_container(services, "late", network="bridge"):
        daemon.docker("network", "connect", "--alias", "joined", mesh, "late")
        assert fetch_from(services, "own", "joined").strip() == "late"
        daemon.docker("network", "disconnect", mesh, "late")
        daemon.docker("stop", "-t", "0", "late")
        daemon.docker("network", "connect", mesh, "late")
        daemon.docker("start", "late")
        until(lambda: fetch_from(services, "own", "late"), "the container is reachable on the overlay network")


def test_non_attachable_network_rejects_containers(services: Services) -> None:
    daemon = services.daemon
    daemon.docker("network", "create", "--driver", "overlay", "closed")
    message = (
        "Could not attach to network closed: rpc error: code = PermissionDenied desc = network closed not manually"
    )
    with attached_container(services, "own", network="bridge"):
        for args in (("run", "--rm", "--network", "closed", "busybox"), ("network", "connect", "closed", "own")):
            result = daemon.docker_result(*args)
            assert result.returncode != 0
            assert message in result.stderr
    assert daemon.docker("network", "prune", "--force").split() == ["Deleted", "Networks:", "closed"]
