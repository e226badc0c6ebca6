"""Tests networks through the Docker CLI and the raw API of a real daemon."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from tests.harness.api import request_raw
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.wait import until

WEB = ("sh", "-c", "hostname > /index.html; exec httpd -f -p 80 -h /")


@contextmanager
def network(shoald: Daemon, name: str, *options: str) -> Iterator[None]:
    shoald.docker("network", "create", *options, name)
    try:
        yield
    finally:
        shoald.call_api(f"/networks/{quote(name)}", "DELETE")


@contextmanager
def container(shoald: Daemon, name: str, *options: str, command: tuple[str, ...] = WEB) -> Iterator[None]:
    shoald.docker("run", "-d", "--name", name, "--hostname", name, *options, "busybox", *command)
    try:
        if command == WEB:
            until(lambda: is_listening(shoald, name), f"{name} is listening")
        yield
    finally:
        shoald.remove_containers(name)


def is_listening(shoald: Daemon, name: str) -> bool:
    """Return whether the container has a listening socket on TCP port 80."""
    tables = Path(f"/proc/{shoald.call_api(f'/containers/{name}/json')['State']['Pid']}/net").glob("tcp*")
    return any(re.search(r":0050 0+:0000 0A ", table.read_text()) for table in tables)


def inspect(shoald: Daemon, name: str) -> Any:
    return shoald.call_api(f"/networks/{name}")


def fetch(shoald: Daemon, *options: str, url: str = "http://web/") -> str:
    return shoald.docker("run", "--rm", *options, "busybox", "timeout", "5", "wget", "-qO-", url).strip()


def request(shoald: Daemon, method: str, path: str, body: object = None) -> tuple[int, Any]:
    status, content = request_raw(shoald.socket, path, method=method, body=body)
    return status, json.loads(content) if content.strip() else None


def test_containers_are_reachable_by_name_address_and_published_port(shoald: Daemon) -> None:
    options = ("--network", "net", "--ip", "10.77.0.9", "--ip6", "fd77::9", "--network-alias", "www", "-p", "8080:80")
    with (
        network(shoald, "net", "--ipv6", "--subnet", "10.77.0.0/24", "--subnet", "fd77::/64", "--label", "a=b"),
        container(shoald, "web", *options),
    ):
        until(
            lambda: run(*shoald.inside("curl", "-s", "http://127.0.0.1:8080/"), check=False),
            "the published port responds",
        )
        for url in ("http://web/", "http://www/", "http://10.77.0.9/", "http://[fd77::9]/"):
            assert fetch(shoald, "--network", "net", url=url) == "web", url
        outside = ["nsenter", f"--net=/run/netns/{shoald.outside}", "curl", "-s", f"http://{shoald.address}:8080/"]
        assert run(*outside).strip() == "web"
        assert "0.0.0.0:8080" in shoald.docker("port", "web")
        assert json.loads(shoald.curl("/networks/net"))["Status"]["IPAM"]["Subnets"]["10.77.0.0/24"] == {
            "IPsInUse": 4,
            "DynamicIPsAvailable": 252,
        }
        [endpoint] = inspect(shoald, "net")["Containers"].values()
        assert (endpoint["Name"], endpoint["IPv4Address"], endpoint["IPv6Address"]) == (
            "web",
            "10.77.0.9/24",
            "fd77::9/64",
        )


def test_ipv6_subnet_overrides_enable_ipv6_false_only_before_api_1_46(shoald: Daemon) -> None:
    body = {"Name": "six", "EnableIPv6": False, "IPAM": {"Config": [{"Subnet": "fd77::/64"}]}}
    status, error = request(shoald, "POST", "/v1.46/networks/create", body)
    assert (status, "requires IPv6, which is not enabled" in error["message"]) == (400, True)
    # clients of this version always send false
    assert request(shoald, "POST", "/v1.45/networks/create", body)[0] == 201
    assert inspect(shoald, "six")["EnableIPv6"]
    shoald.docker("network", "rm", "six")


def test_a_network_without_a_driver_is_a_bridge(shoald: Daemon) -> None:
    """Go clients send an empty driver name."""
    assert request(shoald, "POST", "/networks/create", {"Name": "plain", "Driver": ""})[0] == 201
    assert inspect(shoald, "plain")["Driver"] == "bridge"
    shoald.docker("network", "rm", "plain")


def test_connect_and_disconnect(shoald: Daemon) -> None:
    with network(shoald, "front"), network(shoald, "back"), container(shoald, "web", "--network", "back"):
        shoald.docker("network", "connect", "--alias", "late", "front", "web")
        assert fetch(shoald, "--network", "front", url="http://late/") == "web"
        shoald.docker("network", "disconnect", "front", "web")
        assert not inspect(shoald, "front")["Containers"]
        shoald.docker("stop", "-t", "0", "web")
        shoald.docker("network", "connect", "front", "web")
        shoald.docker("start", "web")
        assert set(shoald.docker("exec", "web", "ls", "/sys/class/net").split()) == {"lo", "eth0", "eth1"}
        assert fetch(shoald, "--network", "front") == "web"


def test_filters(shoald: Daemon) -> None:
    def names(*filters: str) -> set[str]:
        options = [word for text in filters for word in ("--filter", text)]
        return set(shoald.docker("network", "ls", "--format", "{{.Name}}", *options).split())

    with network(shoald, "red", "--label", "colour=red"), network(shoald, "blue", "--internal"):
        assert {"bridge", "host", "none", "red", "blue"} <= names()
        assert names("label=colour") == {"red"}
        assert names("name=bl") == {"blue"}
        assert names("driver=host") == {"host"}
        assert names("type=custom", "scope=local") == {"red", "blue"}
        assert names("id=" + inspect(shoald, "red")["Id"][:12]) == {"red"}
        with container(shoald, "web", "--network", "red"):
            assert names("dangling=true", "scope=local") == {"blue"}
        refused = shoald.docker_result("network", "ls", "--filter", "colour=red")
        assert "invalid filter" in refused.stderr


def test_prune_keeps_networks_of_stopped_containers(shoald: Daemon) -> None:
    shoald.docker("network", "create", "idle")
    with network(shoald, "kept"), container(shoald, "web", "--network", "kept"):
        shoald.docker("stop", "-t", "0", "web")
        assert shoald.docker("network", "prune", "-f", "--filter", "until=1h").strip() == ""
        assert shoald.docker("network", "prune", "-f").split() == ["Deleted", "Networks:", "idle"]


def test_invalid_requests_return_the_expected_status(shoald: Daemon) -> None:
    with network(shoald, "net", "--subnet", "10.77.0.0/24"), container(shoald, "web", "--network", "net"):
        create: list[tuple[int, object]] = [
            (409, {"Name": "net"}),
            (403, {"Name": "bridge"}),
            (403, {"Name": "x", "IPAM": {"Config": [{"Subnet": "10.77.0.0/16"}]}}),
            (400, {"Name": "x", "IPAM": {"Config": [{"Subnet": "10.77.0.0/99"}]}}),
            (404, {"Name": "x", "Driver": "weave"}),
            (400, {"Name": "x", "Options": {"parent": "eth0"}}),
            (400, {"Name": 7}),
            (400, {}),
        ]
        for status, body in create:
            assert request(shoald, "POST", "/networks/create", body)[0] == status, body
        assert request(shoald, "DELETE", "/networks/net")[0] == 403
        assert request(shoald, "DELETE", "/networks/none")[0] == 403
        assert request(shoald, "GET", "/networks/nothing")[0] == 404
        assert request(shoald, "GET", "/networks/net?scope=swarm")[0] == 404
        assert request(shoald, "POST", "/networks/net/connect", {"Container": "nothing"})[0] == 404
        assert request(shoald, "POST", "/networks/net/connect", {"Container": "web"})[0] == 403
        assert request(shoald, "POST", "/networks/bridge/disconnect", {"Container": "web"})[0] in (403, 404)
        status, error = request(shoald, "POST", "/networks/nothing/connect", {"Container": "web"})
        assert (status, error) == (404, {"message": "network nothing not found"})


@pytest.mark.parametrize("mode", ["none", "host"])
def test_host_mode_has_eth0_and_none_mode_does_not(shoald: Daemon, mode: str) -> None:
    links = shoald.docker("run", "--rm", "--network", mode, "busybox", "ls", "/sys/class/net").split()
    assert ("eth0" in links) == (mode == "host")


def test_sharing_a_containers_network(shoald: Daemon) -> None:
    with container(shoald, "web"):
        assert fetch(shoald, "--network", "container:web", url="http://127.0.0.1/") == "web"


def test_port_conflict_leaves_nothing_behind(shoald: Daemon) -> None:
    with container(shoald, "web", "-p", "8080:80"):
        before = shoald.snapshot()
        refused = shoald.docker_result("run", "-d", "--name", "late", "-p", "8080:80", "busybox", "true")
        assert "Bind for 0.0.0.0:8080 failed: port is already allocated to container web" in refused.stderr
        shoald.call_api("/containers/late", "DELETE")

        def new_leftovers() -> list[str]:
            # Count only additions: rules change as the manager sets up its networks, and the previous test's container may still
            # be being removed.
            return [line for line in before.differences(shoald.snapshot()) if ": new " in line]

        until(lambda: not new_leftovers(), new_leftovers)


def test_the_first_free_port_of_a_range_is_published(shoald: Daemon) -> None:
    """The container keeps the range in its configuration, and each start picks a port that is free at that time."""
    publish = ("-p", "8000-8001:80")
    with container(shoald, "one", *publish), container(shoald, "two", *publish):
        assert (published_port(shoald, "one"), published_port(shoald, "two")) == ("8000", "8001")
        refused = shoald.docker_result("run", "-d", "--name", "three", *publish, "busybox", "true")
        assert "Bind for 0.0.0.0:8000-8001 failed: port is already allocated" in refused.stderr
        shoald.docker("stop", "-t", "0", "one")
        shoald.docker("restart", "-t", "0", "two")
        assert published_port(shoald, "two") == "8000"
        shoald.docker("start", "one")
        assert published_port(shoald, "one") == "8001"
        shoald.call_api("/containers/three", "DELETE")
    result = shoald.shoal("run", "-d", "--name", "four", "--hostname", "four", *publish, "busybox", *WEB)
    assert (result.returncode, published_port(shoald, "four")) == (0, "8000")
    shoald.remove_containers("four")
    for options in (("-p", "8000-8001:80-82"), ("-p", "8001-8000:80")):
        assert shoald.docker_result("run", "--rm", *options, "busybox", "true").returncode == 125
        assert shoald.shoal("run", "--rm", *options, "busybox", "true").returncode == 125


def published_port(shoald: Daemon, name: str) -> str:
    """Return the host port for 80/tcp, after waiting for this container to respond on it."""
    port = shoald.docker("port", name, "80/tcp").split()[0].rpartition(":")[2]
    curl = shoald.inside("curl", "-s", f"http://127.0.0.1:{port}/")
    until(lambda: run(*curl, check=False).strip() == name, f"{name} responds on port {port}")
    return port


def test_networks_and_addresses_survive_a_kill(shoald: Daemon) -> None:
    with network(shoald, "net"), container(shoald, "web", "--network", "net", "-p", "8080:80"):
        before = inspect(shoald, "net")
        shoald.kill()
        assert run(*shoald.inside("curl", "-s", "http://127.0.0.1:8080/")).strip() == "web"
        shoald.start()
        assert inspect(shoald, "net") == before
        assert fetch(shoald, "--network", "net") == "web"
        assert run(*shoald.inside("curl", "-s", "http://127.0.0.1:8080/")).strip() == "web"


def test_invalid_endpoint_options_are_rejected_immediately(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "resting", "busybox", "true")
    with network(shoald, "net"):
        for option in (
            ("--link-local-ip", "10.1.1.1"),
            ("--driver-opt", "com.docker.network.endpoint.ifname=a b"),
            ("--link", "a:b:c"),
        ):
            refused = shoald.docker_result("network", "connect", *option, "net", "resting")
            assert re.search("invalid|bad format", refused.stderr), refused.stderr
        shoald.docker("network", "connect", "--driver-opt", "another.drivers=1", "net", "resting")
    shoald.call_api("/containers/resting", "DELETE")
    result = shoald.docker_result("run", "--rm", "--network", "host", "-p", "80:80", "busybox", "true")
    assert "Published ports are discarded when using host network mode" in result.stderr


def test_hosts_file_has_hostname_and_host_gateway(shoald: Daemon) -> None:
    with network(shoald, "inner", "--internal", "--subnet", "10.78.0.0/24"):
        options = ("--network", "inner", "--hostname", "web.example.org", "--add-host", "host:host-gateway")
        hosts = shoald.docker("run", "--rm", *options, "busybox", "cat", "/etc/hosts").splitlines()
    assert {"10.78.0.2\tweb.example.org web", "10.78.0.1\thost"} <= set(hosts)


def test_link_local_addresses(shoald: Daemon) -> None:
    with network(shoald, "my net"):
        options = ("--network", "my net", "--link-local-ip", "169.254.7.8")
        assert "inet 169.254.7.8/16" in shoald.docker("run", "--rm", *options, "busybox", "ip", "addr")


def test_macvlan_containers_join_the_host_lan(shoald: Daemon) -> None:
    """Containers are on the host's LAN, and resolve each other by name."""
    subnet = shoald.outside_address.rpartition(".")[0]
    options = (
        "-d",
        "macvlan",
        "--subnet",
        f"{subnet}.0/24",
        "--gateway",
        shoald.outside_address,
        "--opt",
        "parent=eth0",
    )
    with (
        network(shoald, "lan", *options),
        container(shoald, "web", "--network", "lan", "--ip", f"{subnet}.77", "-p", "80"),
    ):
        outside = ("nsenter", f"--net=/run/netns/{shoald.outside}", "curl", "-s", f"http://{subnet}.77/")
        until(lambda: run(*outside, check=False).strip() == "web", "the container is reachable from the LAN")
        shoald.kill()
        shoald.start()
        assert fetch(shoald, "--network", "lan") == "web"
        assert shoald.docker("port", "web") == ""
        until(lambda: shoald.shoal("network", "doctor").returncode == 0, "the doctor finds no differences")
        shoald.docker("network", "disconnect", "lan", "web")
        assert shoald.docker("exec", "web", "ls", "/sys/class/net").split() == ["lo"]
        shoald.docker("network", "connect", "lan", "web")
        assert fetch(shoald, "--network", "lan") == "web"
        process = shoald.call_api("/containers/web/json")["State"]["Pid"]
        with open(f"/proc/{process}/ns/net"):  # simulates slow namespace teardown in the kernel
            shoald.docker("restart", "-t", "0", "web")
        assert fetch(shoald, "--network", "lan") == "web"
    refused = shoald.docker_result("network", "create", "-d", "macvlan", "--opt", "parent=eth9", "other")
    assert "interface 'eth9' does not exist on this host" in refused.stderr


def test_link_on_user_network_is_an_alias_for_the_linking_container(shoald: Daemon) -> None:
    idle = ("sleep", "1000")
    with (
        network(shoald, "net"),
        container(shoald, "db", "--network", "net", command=idle),
        container(shoald, "web", "--network", "net", "--link", "db:database", command=idle),
    ):
        address = inspect(shoald, "net")["Containers"][shoald.docker("inspect", "-f", "{{.Id}}", "db").strip()][
            "IPv4Address"
        ]
        assert json.loads(shoald.docker("inspect", "web"))[0]["NetworkSettings"]["Networks"]["net"]["Links"] == [
            "db:database"
        ]
        lookup = ("exec", "web", "nslookup", "-type=a", "database", "127.0.0.11")
        until(lambda: address.partition("/")[0] in shoald.docker_result(*lookup).stdout, "the alias resolves")
        assert shoald.docker_result("exec", "db", "nslookup", "database", "127.0.0.11").returncode != 0


def test_link_on_default_bridge_adds_hosts_entry_and_variables(shoald: Daemon) -> None:
    idle = ("sleep", "1000")
    with container(shoald, "db", "--expose", "5432", "-e", "WHO=me", command=idle):
        with container(shoald, "web", "--link", "db:data-base", command=idle):
            address = shoald.docker("inspect", "-f", "{{.NetworkSettings.IPAddress}}", "db").strip()
            assert f"{address}\tdata-base db" in shoald.docker("exec", "web", "cat", "/etc/hosts").splitlines()
            variables = shoald.docker("exec", "web", "env").splitlines()
            assert {
                f"DATA_BASE_PORT=tcp://{address}:5432", f"DATA_BASE_PORT_5432_TCP_ADDR={address}", "DATA_BASE_NAME=/web/data-base",
                "DATA_BASE_ENV_WHO=me",
            } <= set(variables)  # fmt: skip
            assert json.loads(shoald.docker("inspect", "web"))[0]["HostConfig"]["Links"] == ["/db:/web/data-base"]
            assert json.loads(shoald.curl("/containers/web/data-base/json"))["Name"] == "/db"
            assert "No such container" in shoald.curl("/containers/web/nothing/json")
            shoald.docker("stop", "-t", "0", "db")
            with container(shoald, "other", command=idle):  # takes over db's address
                shoald.docker("start", "db")
                after = shoald.docker("inspect", "-f", "{{.NetworkSettings.IPAddress}}", "db").strip()
                assert after != address
                assert f"{after}\tdata-base db" in shoald.docker("exec", "web", "cat", "/etc/hosts").splitlines()
            shoald.docker("rm", "--link", "/web/data-base")
            assert "data-base" not in shoald.docker("exec", "web", "cat", "/etc/hosts")
            assert shoald.docker_result("rm", "--link", "/web/data-base").returncode == 1
        assert shoald.docker_result("run", "--rm", "--link", "nobody", "busybox").returncode == 125
