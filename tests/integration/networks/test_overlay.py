"""Tests overlay networks and published ports across lab hosts."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api, service_containers
from tests.harness.lab import lab as make

WEB = ("sh", "-c", "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www")
HOSTNAME_TEMPLATE = "{{.Service.Name}}-{{.Node.Hostname}}-{{.Task.Slot}}"
# Resolves names with nslookup, because the other applets of a static busybox cannot resolve names.
FETCH_SCRIPT = """
for target; do
    case $target in
    *[0-9] | *]*) ;;
    *) target=$(nslookup -type=a "$target" | awk '/^Name:/ { found = 1 } found && /^Address/ { print $2; exit }') ;;
    esac
    timeout 3 wget -qO- "http://$target/" || exit
done
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(managers=1, workers=2) as cluster:
        yield cluster


@contextmanager
def service(lab: ClusterLab, name: str, count: int, *flags: str) -> Iterator[None]:
    arguments = ("service", "create", "--detach", "--no-resolve-image", "--name", name, "--hostname", HOSTNAME_TEMPLATE)
    lab.cluster.ask(*arguments, "--stop-grace-period", "1s", *flags, "busybox", *WEB)
    try:
        lab.cluster.until_running(name, count)
        yield
    finally:
        lab.cluster.ask("service", "rm", name)
        lab.cluster.until(lambda: all(not service_containers(host, name) for host in lab.hosts), f"{name} is removed")


@contextmanager
def network(lab: ClusterLab, name: str, *flags: str) -> Iterator[None]:
    lab.cluster.ask("network", "create", "-d", "overlay", *flags, name)
    try:
        yield
    finally:
        lab.cluster.until(lambda: lab.cluster.ask("network", "rm", name), f"{name} can be removed")
        lab.cluster.until(
            lambda: not any(overlay_links(lab, host) for host in lab.hosts), "the network's devices are removed"
        )


def overlay_links(lab: ClusterLab, host: Host, *, ingress: bool = False) -> list[str]:
    """Return the host's overlay bridges and tunnels, excluding those of the ingress network unless `ingress` is set."""
    ids = [] if ingress else [call_host_api(lab.managers[0], "/networks/ingress")["Id"][:12]]
    names = [link.name for link in (host.root / "sys/class/net").iterdir()]
    return [n for n in names if n.startswith(("br-", "vx-")) and n[3:] not in ids]


def fetch(host: Host, container: str, target: str) -> str:
    """Request `target`, an address or a DNS name, from inside the container, and return the response."""
    return host.docker("exec", container, "sh", "-c", FETCH_SCRIPT, "fetch", target).strip()


def fetch_each(host: Host, container: str, *targets: str) -> list[str]:
    """Request each target in turn on a new connection. Every request must succeed."""
    responses = host.docker("exec", container, "sh", "-c", FETCH_SCRIPT, "fetch", *targets).splitlines()
    assert len(responses) == len(targets)
    return responses


def resolve(host: Host, container: str, name: str) -> list[str]:
    output = host.docker("exec", container, "nslookup", "-type=a", name).partition("Name:")[2]
    return [line.split()[1] for line in output.splitlines() if line.startswith("Address")]


def fetch_published(lab: ClusterLab, host: Host, port: int) -> str:
    """Request the host's port once from outside the lab hosts."""
    return fetch_published_many(lab, host, port, 1)[0]


def fetch_published_many(lab: ClusterLab, host: Host, port: int, count: int) -> list[str]:
    """Request the host's port `count` times from outside, each on a new connection. Every request must succeed."""
    curl = ("curl", "-sS", "--fail", "--fail-early", "--max-time", "3", "-H", "Connection: close")
    responses = lab.outside(*curl, *[f"http://{host.ip}:{port}/"] * count).splitlines()
    assert len(responses) == count
    return responses


def wait_for_backends(lab: ClusterLab, send_requests: Callable[[], list[str]]) -> None:
    """Wait until each request reaches another task. A node adds a backend only after the manager lists its task as running."""

    def is_balanced() -> bool:
        responses = send_requests()
        return len(set(responses)) == len(responses)

    lab.cluster.until(is_balanced, "the node balances across all tasks")


def container_address(host: Host, container: str, network: str) -> str:
    address: str = call_host_api(host, f"/containers/{container}/json")["NetworkSettings"]["Networks"][network][
        "IPAddress"
    ]
    return address


def test_every_container_reaches_every_container(lab: ClusterLab) -> None:
    for host in lab.hosts:
        host.run("conntrack", "-F")  # only this test's traffic counts
    with network(lab, "app"), service(lab, "web", 6, "--replicas", "6", "--network", "app"):
        hosts_by_task = {(h.name, c): h for h in lab.hosts for c in service_containers(h, "web")}
        assert len({name for name, _ in hosts_by_task}) == 3
        addresses = {key: container_address(host, key[1], "app") for key, host in hosts_by_task.items()}
        names, slots = {f"web-{host.name}" for host in lab.hosts}, [f"{slot}.web" for slot in range(1, 7)]
        for (_, container), host in hosts_by_task.items():
            wait_for_backends(lab, partial(fetch_each, host, container, *["web"] * 6))
            assert {
                response.rpartition("-")[0] for response in fetch_each(host, container, *addresses.values())
            } == names
            responses = Counter(fetch_each(host, container, *["web"] * 12))
            assert len(responses) == 6, "the VIP balances across all tasks"
            assert set(resolve(host, container, "tasks.web")) == set(addresses.values())
            assert [response.rpartition("-")[2] for response in fetch_each(host, container, *slots)] == list("123456")
        for host in lab.hosts:
            assert not host.run("conntrack", "-L", "-p", "udp", "--dport", "4789"), "tunnel traffic bypasses conntrack"


def test_overlay_devices_exist_only_while_tasks_need_them(lab: ClusterLab) -> None:
    with network(lab, "app"):
        assert not any(overlay_links(lab, host) for host in lab.hosts)
        manager, worker1, worker2 = lab.hosts
        flags = ("--network", "app", "--constraint", f"node.hostname!={worker2.name}")
        with service(lab, "web", 2, "--replicas", "2", "--replicas-max-per-node", "1", *flags):
            lab.cluster.until(
                lambda: len(overlay_links(lab, manager)) == len(overlay_links(lab, worker1)) == 2,
                "the bridge and the tunnel exist",
            )
            assert not overlay_links(lab, worker2)
        lab.cluster.until(
            lambda: not any(overlay_links(lab, host) for host in lab.hosts), "the devices are removed with the tasks"
        )


def test_standalone_containers_communicate_on_attachable_networks(lab: ClusterLab) -> None:
    worker1, worker2 = lab.workers
    with network(lab, "shared", "--attachable", "--ipv6"):
        for host in (worker1, worker2):
            host.docker("run", "-d", "--name", f"at-{host.name}", "--network", "shared", "busybox", *WEB)
        try:
            for local, remote in ((worker1, worker2), (worker2, worker1)):
                name, other = f"at-{local.name}", f"at-{remote.name}"
                v4 = container_address(remote, other, "shared")
                v6 = remote.docker(
                    "inspect", "-f", '{{(index .NetworkSettings.Networks "shared").GlobalIPv6Address}}', other
                ).strip()
                lab.cluster.until(lambda: fetch(local, name, v4), "the other container responds over IPv4")  # noqa: B023
                lab.cluster.until(lambda: fetch(local, name, f"[{v6}]"), "the other container responds over IPv6")  # noqa: B023
                assert "shared" in local.docker("network", "ls", "--filter", "driver=overlay"), (
                    "a worker lists the overlay networks that it is attached to"
                )
                assert name in local.docker("network", "inspect", "shared")
        finally:
            for host in (worker1, worker2):
                host.docker("rm", "-f", f"at-{host.name}")


def neighbor_table(host: Host, container: str, network: str) -> dict[str, str]:
    """Return the container's neighbor table as a map from IP address to MAC address."""
    lines = host.docker("exec", container, "ip", "neigh").splitlines()
    return {fields[0]: fields[4] for fields in map(str.split, lines) if "lladdr" in fields}


def test_custom_mac_address_is_reachable_from_every_node(lab: ClusterLab) -> None:
    """The container stays reachable for its earlier peers after it moves to another node."""
    worker1, worker2 = lab.workers
    mac, ips = "02:00:00:00:00:07", ("10.77.0.9", "fd00:77::9")
    flags = ("--network", "shared", "--ip", ips[0], "--ip6", ips[1], "--mac-address", mac)
    with network(lab, "shared", "--attachable", "--ipv6", "--subnet", "10.77.0.0/24", "--subnet", "fd00:77::/64"):
        for host in (worker1, worker2):
            host.docker("run", "-d", "--name", "other", "--network", "shared", "busybox", *WEB)
        try:
            for local in (worker1, worker2):
                local.docker("run", "-d", "--name", "chosen", *flags, "busybox", *WEB)
                actual_mac = local.docker("exec", "chosen", "cat", "/sys/class/net/eth0/address").strip()
                assert actual_mac == mac
                for host in (worker1, worker2):
                    for ip in (ips[0], f"[{ips[1]}]"):
                        lab.cluster.until(lambda: fetch(host, "other", ip), f"{host.name} reaches {ip}")  # noqa: B023
                    target = container_address(host, "other", "shared")
                    lab.cluster.until(lambda: fetch(local, "chosen", target), "the container reaches its peers")  # noqa: B023
                assert set(neighbor_table(local, "other", "shared").items()) >= {(ip, mac) for ip in ips}
                lab.cluster.until(lambda: lab.managers[0].shoal("network", "doctor"), "the doctor finds no differences")
                local.docker("rm", "-f", "chosen")
                derived = {(ips[0], "02:42:0a:4d:00:09"), (ips[1], "02:42:0a:4d:00:09")}
                assert set(neighbor_table(local, "other", "shared").items()) >= derived, (
                    "peers drop the custom MAC address"
                )
            with pytest.raises(LabError, match=r"is reserved for 10\.77\.0\.5"):
                worker1.docker(
                    "run", "--rm", "--network", "shared", "--mac-address", "02:42:0a:4d:00:05", "busybox", "true"
                )
        finally:
            for host in (worker1, worker2):
                host.docker("rm", "-f", "other", "chosen")


def test_restarting_attached_container_waits_for_managers(lab: ClusterLab) -> None:
    """This happens after a cluster-wide power failure if the managers come back last."""
    [manager], host = lab.managers, lab.workers[0]
    with network(lab, "shared", "--attachable"):
        host.docker("run", "-d", "--name", "back", "--restart", "always", "--network", "shared", "busybox", *WEB)
        try:
            host.kill()
            lab.cut(host.name, manager.name)
            host.start()
            state = ("inspect", "-f", "{{.State.Status}} {{.State.Error}}", "back")
            lab.cluster.until(
                lambda: "restarting the manager at" in host.docker(*state), "the container waits for a manager"
            )
            lab.heal()
            lab.cluster.until(lambda: host.docker(*state).strip() == "running", "the container is running again")
        finally:
            lab.heal()
            host.docker("rm", "-f", "back")
    lab.cluster.until_ready()


def test_published_port_is_reachable_on_every_node(lab: ClusterLab) -> None:
    manager, worker1, worker2 = lab.hosts
    flags = ("--publish", "8080:80", "--constraint", f"node.hostname!={worker2.name}")
    with service(lab, "web", 4, "--replicas", "4", "--replicas-max-per-node", "2", *flags):
        for host in lab.hosts:
            wait_for_backends(lab, partial(fetch_published_many, lab, host, 8080, 4))
            responses = Counter(fetch_published_many(lab, host, 8080, 20))
            assert sorted(responses.values()) == [5, 5, 5, 5], responses
            assert "web-" in host.run("curl", "-sS", "--max-time", "3", "http://127.0.0.1:8080/")
        assert overlay_links(lab, worker2, ingress=True), "a node without a task has the ingress network"
        assert {name.split("-")[1] for name in responses} == {manager.name, worker1.name}
    lab.cluster.until(
        lambda: not any(overlay_links(lab, h, ingress=True) for h in lab.hosts), "the ingress devices are removed"
    )


def test_lost_host_gets_no_traffic_and_its_tasks_are_rescheduled(lab: ClusterLab) -> None:
    manager, worker1, worker2 = lab.hosts
    flags = ("--publish", "8081:80", "--network", "app", "--constraint", "node.role==worker")
    with (
        network(lab, "app"),
        service(lab, "web", 2, "--replicas", "2", *flags),
        service(lab, "client", 1, "--network", "app", "--constraint", "node.role==manager"),
    ):
        client = service_containers(manager, "client")[0]
        lab.cluster.until(
            lambda: (
                {response.split("-")[1] for response in fetch_each(manager, client, *["web"] * 4)}
                == {worker1.name, worker2.name}
            ),
            "both",
        )
        worker2.kill()
        lab.cluster.until_running("web", 2, without=[worker2])
        try:
            for response in fetch_published_many(lab, manager, 8081, 20) + fetch_each(manager, client, *["web"] * 20):
                assert f"-{worker1.name}-" in response
        finally:
            worker2.start()
            lab.cluster.until_ready()
        lab.cluster.until(
            lambda: fetch_published(lab, worker2, 8081), "the restarted host reaches the rescheduled tasks"
        )
        for response in fetch_published_many(lab, worker2, 8081, 20):
            assert f"-{worker1.name}-" in response


def test_daemon_repairs_tunnel_entries_on_start(lab: ClusterLab) -> None:
    manager, worker1, _ = lab.hosts
    flags = ("--network", "app", "--mode", "global")
    with network(lab, "app"), service(lab, "web", 3, *flags):
        local, remote = service_containers(manager, "web")[0], service_containers(worker1, "web")[0]
        target = container_address(worker1, remote, "app")
        lab.cluster.until(lambda: fetch(manager, local, target), "the tasks reach each other")
        tunnel = next(name for name in overlay_links(lab, manager) if name.startswith("vx-"))
        pid = manager.docker("inspect", "-f", "{{.State.Pid}}", local).strip()
        inside = ("nsenter", "-t", pid, "-n", "--", "curl", "-sS", "--max-time", "2", f"http://{target}/")
        manager.kill_daemon()
        assert manager.run(*inside), "the network keeps working without the daemon"
        for line in manager.run("bridge", "fdb", "show", "dev", tunnel).splitlines():
            if " dst " in line:
                manager.run("bridge", "fdb", "del", line.split()[0], "dev", tunnel, "self")
        manager.run("ip", "neigh", "flush", "dev", tunnel, "nud", "permanent")
        manager.run("ip", "neigh", "add", "192.0.2.1", "lladdr", "02:42:c0:00:02:01", "dev", tunnel, "nud", "permanent")
        with pytest.raises(LabError):
            manager.run(*inside)
        manager.start()
        lab.cluster.until(lambda: fetch(manager, local, target), "repaired")
        assert "192.0.2.1" not in manager.run("ip", "neigh", "show", "dev", tunnel)


def test_mtu_is_underlay_minus_overhead_unless_configured(lab: ClusterLab) -> None:
    manager, worker1, _ = lab.hosts
    web = service(lab, "web", 3, "--network", "app", "--network", "small", "--mode", "global")
    with network(lab, "app"), network(lab, "small", "--opt", "mtu=1300"), web:
        if True:
            local, remote = service_containers(manager, "web")[0], service_containers(worker1, "web")[0]
            sizes = [int(word) for line in manager.docker("exec", local, "ip", "-o", "link").splitlines() if "eth" in line
                     for before, word in zip(line.split(), line.split()[1:], strict=False) if before == "mtu"]  # fmt: skip
            underlay = int(manager.run("cat", "/sys/class/net/eth0/mtu"))
            assert sorted(sizes) == [1300, underlay - 50]
            target, largest = container_address(worker1, remote, "app"), str(underlay - 50 - 28)
            manager.docker("exec", local, "ping", "-c", "1", "-W", "2", "-s", largest, target)


def test_traffic_to_unknown_addresses_is_not_flooded(lab: ClusterLab) -> None:
    """The tunnel neither floods nor learns, so lookups for unknown addresses stay on the host."""
    manager, worker1, _ = lab.hosts
    with network(lab, "app"), service(lab, "web", 3, "--network", "app", "--mode", "global"):
        local = service_containers(manager, "web")[0]
        lab.cluster.until(
            lambda: fetch(manager, local, container_address(worker1, service_containers(worker1, "web")[0], "app")),
            "reach",
        )
        tunnel = next(name for name in overlay_links(lab, manager) if name.startswith("vx-"))
        sent = int(manager.run("cat", f"/sys/class/net/{tunnel}/statistics/tx_packets"))
        subnet = container_address(manager, local, "app").rpartition(".")[0]
        with pytest.raises(LabError):
            manager.docker("exec", local, "ping", "-c", "2", "-W", "1", f"{subnet}.250")
        after = int(manager.run("cat", f"/sys/class/net/{tunnel}/statistics/tx_packets"))
        assert after - sent <= 1
