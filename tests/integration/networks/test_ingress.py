"""Tests published ports across lab hosts, including the client address that a task sees through each node."""

import json
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address

import pytest

from examples.lab.host import REPO, Host
from examples.lab.layout import LabError
from tests.harness.greeters import PYTHON, greeter_client_command, greeters, in_container_netns
from tests.harness.lab import ClusterLab, service_containers
from tests.harness.lab import lab as make
from tests.harness.services import WEB

SLEEP = ("sleep", "100000")


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(managers=1, workers=2) as cluster:
        cluster.cluster.ask("network", "create", "-d", "overlay", "--attachable", "app")
        yield cluster


@contextmanager
def running_service(lab: ClusterLab, name: str, count: int, *flags: str) -> Iterator[None]:
    arguments = ("service", "create", "--detach", "--no-resolve-image", "--name", name, "--stop-signal", "KILL")
    lab.cluster.ask(*arguments, *flags, "busybox", *SLEEP)
    try:
        lab.cluster.until_running(name, count)
        yield
    finally:
        lab.cluster.ask("service", "rm", name)
        lab.cluster.until(lambda: not any(service_containers(host, name) for host in lab.hosts), f"{name} is removed")


def outside_address(lab: ClusterLab, host: Host, *, version: int = 4) -> str:
    fields = lab.outside("ip", "-o", "route", "get", host.ip if version == 4 else host.ip6).split()
    return fields[fields.index("src") + 1]


def query_from_outside(lab: ClusterLab, kind: str, address: str, port: int) -> list[str]:
    """Connect from outside the hosts, and return the task's name and the client address and port that it saw."""
    responses: list[list[str]] = []
    lab.cluster.until(
        lambda: responses.append(lab.outside(*greeter_client_command(kind, address, port)).split()) or True,
        f"{kind} {address}",
    )
    return responses[-1]


_SAME_SOURCE_PORT_SCRIPT = """
import socket, sys
port, *hosts = sys.argv[1:]
clients = []
for host in hosts:
    client = socket.socket()
    client.settimeout(20)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    client.bind(("", 45678))
    client.connect((host, int(port)))
    clients.append(client)
for client in clients:
    client.sendall(b"x" * 50_000)
    answer = client.makefile("rb")
    print(answer.readline().decode().strip())
    assert len(answer.read(50_000)) == 50_000
"""


def test_task_on_another_node_sees_the_client_address(lab: ClusterLab) -> None:
    _, worker1, worker2 = lab.hosts
    flags = ("--publish", "8080:80", "--publish", "8080:80/udp", "--network", "app")
    with (
        running_service(lab, "web", 1, *flags, "--constraint", f"node.hostname=={worker2.name}"),
        greeters([worker2], "web") as names,
    ):
        client = outside_address(lab, worker1)
        for host in lab.hosts:
            for kind in ("tcp", "udp"):
                assert query_from_outside(lab, kind, host.ip, 8080)[:2] == [*names, client], (kind, host.name)
        concurrent = lab.outside(*PYTHON, _SAME_SOURCE_PORT_SCRIPT, "8080", *(host.ip for host in lab.hosts)).split()
        assert concurrent[1::3] == [client] * 3
        assert len({*concurrent[2::3]}) == 3, (
            "connections from one source port through three nodes reach the task from three ports"
        )


_SCTP_HANDSHAKE_SCRIPT = """
import sys
from tests.harness.sctp import INIT, INIT_ACK, Packet, pack, raw_socket, unpack
who, host = sys.argv[1:]
with raw_socket() as sock:
    sock.settimeout(20 if who == "server" else 2)
    if who == "client":
        sock.sendto(pack(Packet(5000, 3868, 0, INIT, 7)), (host, 0))
    while (packet := unpack((received := sock.recvfrom(1500))[0])).chunk != (INIT if who == "server" else INIT_ACK):
        pass
    if who == "server":
        sock.sendto(pack(Packet(38412, packet.source, packet.initiate, INIT_ACK, 9)), (received[1][0], 0))
    print(received[1][0], packet.source, packet.initiate)
"""


def test_sctp_from_another_node(lab: ClusterLab) -> None:
    """Packets are built by hand, because not every kernel provides SCTP sockets."""
    _, worker1, worker2 = lab.hosts
    handshake = ["env", f"PYTHONPATH={REPO}", sys.executable, "-c", _SCTP_HANDSHAKE_SCRIPT]
    with running_service(
        lab, "web", 1, "--publish", "3868:38412/sctp", "--constraint", f"node.hostname=={worker2.name}"
    ):
        [task] = service_containers(worker2, "web")
        command = worker2.command(*in_container_netns(worker2, task, *handshake, "server", ""))
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            responses: list[str] = []
            lab.cluster.until(
                lambda: responses.append(lab.outside(*handshake, "client", worker1.ip)) or True, "the task responds"
            )
            assert responses[-1].split() == [worker1.ip, "3868", "9"]
            assert server.communicate()[0].split() == [outside_address(lab, worker1), "5000", "7"]


def test_unroutable_clients_are_masqueraded_as_their_host(lab: ClusterLab) -> None:
    """This applies to loopback clients and to containers, whose addresses are routable only on their own host."""
    manager, worker1, worker2 = lab.hosts
    flags = ("--publish", "8081:80", "--network", "app", "--mode", "global")
    with running_service(lab, "web", 3, *flags), greeters(lab.hosts, "web") as names:
        query_from_outside(lab, "tcp", worker1.ip, 8081)
        for host in lab.hosts:
            assert {host.run(*greeter_client_command("tcp", "127.0.0.1", 8081)).split()[0] for _ in range(3)} == names
            assert {host.run(*greeter_client_command("tcp", host.ip, 8081)).split()[0] for _ in range(3)} == names
            assert (
                host.run(*greeter_client_command("tcp", (worker1 if host is worker2 else worker2).ip, 8081)).split()[1]
                == host.ip
            )
        [task] = service_containers(manager, "web")
        for port in (manager, worker1):  # including the task's own host
            responses = {
                manager.run(*in_container_netns(manager, task, *greeter_client_command("tcp", port.ip, 8081))).split()[
                    0
                ]
                for _ in range(3)
            }
            assert responses == names
        user = worker2.docker("run", "-d", "--network", "app", "busybox", *SLEEP).strip()
        try:
            for host in lab.hosts:
                responses = {
                    worker2.run(
                        *in_container_netns(worker2, user, *greeter_client_command("tcp", host.ip, 8081))
                    ).split()[0]
                    for _ in range(3)
                }
                assert responses == names
        finally:
            worker2.docker("rm", "-f", user)


def query_health_port(lab: ClusterLab, host: Host, port: int) -> tuple[int, int]:
    """Return the HTTP status and local task count that the health port reports to a load balancer."""
    lines = lab.outside("curl", "-s", "-w", "\\n%{http_code}", f"http://{host.ip}:{port}/").splitlines()
    return int(lines[-1]), json.loads(lines[0])["localEndpoints"]


def test_local_policy_port_routes_only_to_local_tasks(lab: ClusterLab) -> None:
    manager, worker1, worker2 = lab.hosts
    arguments = ("service", "create", "--detach", "--no-resolve-image", "--name", "web", "--stop-signal", "KILL")
    ports = ("--publish", "published=8083,target=80,policy=local", "--publish", "8083:80/udp")
    placement = ("--replicas", "2", "--constraint", f"node.hostname=={worker2.name}")
    manager.shoal(*arguments, *ports, *placement, "busybox", *SLEEP)
    try:
        lab.cluster.until_running("web", 2)
        published = json.loads(manager.shoal("service", "inspect", "web"))[0]["Endpoint"]["Ports"]
        port = published[0]["HealthPort"]
        assert (published[0]["Policy"], 30000 <= port <= 32767, published[1].get("Policy")) == ("local", True, None)
        with greeters([worker2], "web") as names:
            lab.cluster.until(
                lambda: query_health_port(lab, worker2, port) == (200, 2), "the health port reports two local tasks"
            )
            responses = {tuple(query_from_outside(lab, "tcp", worker2.ip, 8083)[:2]) for _ in range(6)}
            assert responses == {(name, outside_address(lab, worker2)) for name in names}
            for host in (manager, worker1):
                assert query_health_port(lab, host, port) == (503, 0)
                with pytest.raises(LabError, match="Connection refused"):
                    lab.outside(*greeter_client_command("tcp", host.ip, 8083))
                assert query_from_outside(lab, "udp", host.ip, 8083)[0] in names, (
                    "the UDP port is routed from every node"
                )
            lab.cluster.ask("service", "scale", "--detach", "web=0")
            lab.cluster.until(
                lambda: query_health_port(lab, worker2, port) == (503, 0), "the health port reports no local tasks"
            )
            for kind in ("tcp", "udp"):
                with pytest.raises(LabError, match="Connection refused"):
                    lab.outside(*greeter_client_command(kind, worker2.ip, 8083))
    finally:
        lab.cluster.ask("service", "rm", "web")
        lab.cluster.until(lambda: not service_containers(worker2, "web"), "the service is removed")
    lab.cluster.until(lambda: is_connection_refused(lab, worker2, port), "the health port is closed")


def is_connection_refused(lab: ClusterLab, host: Host, port: int) -> bool:
    try:
        lab.outside(*greeter_client_command("tcp", host.ip, port))
    except LabError as error:
        return "Connection refused" in str(error)
    return False


_PROXY_CLIENT_SCRIPT = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=5) as client:
    print(client.getsockname()[1])
    client.sendall(b"hello" * 40_000)
    client.shutdown(socket.SHUT_WR)
    response = client.makefile("rb").read()
    greeting, _, rest = response.partition(b"\\n")
    print(greeting.decode())
    assert rest.endswith(b"hello" * 40_000), len(rest)
    print(rest.removesuffix(b"hello" * 40_000).hex())
"""


def query_proxy_header(lab: ClusterLab, host: Host, port: int, *, version: int = 4) -> tuple[int, str, bytes]:
    """Connect from outside, and return the client's port, the task's name and the PROXY header that the task received."""
    address = host.ip if version == 4 else host.ip6
    client_port, greeting, header = lab.outside(*PYTHON, _PROXY_CLIENT_SCRIPT, address, str(port)).splitlines()
    return int(client_port), greeting.split()[0], bytes.fromhex(header)


def test_proxy_protocol_passes_client_address_to_tasks(lab: ClusterLab) -> None:
    manager, worker1, _ = lab.hosts
    arguments = ("service", "create", "--detach", "--no-resolve-image", "--name", "web", "--stop-signal", "KILL")
    ports = (
        "--publish",
        "published=8085,target=80,proxy-protocol=v2",
        "--publish",
        "published=8086,target=80,proxy-protocol=v1",
    )
    manager.shoal(*arguments, *ports, "--replicas", "3", "--replicas-max-per-node", "1", "busybox", *SLEEP)
    try:
        lab.cluster.until_running("web", 3)
        with greeters(lab.hosts, "web") as names:
            for host in lab.hosts:
                lab.cluster.until(lambda: query_proxy_header(lab, host, 8086), f"{host.name} relays")  # noqa: B023
                for version in (4, 6):
                    client, destination = (
                        outside_address(lab, host, version=version),
                        host.ip if version == 4 else host.ip6,
                    )
                    client_port, _, header = query_proxy_header(lab, host, 8086, version=version)
                    assert header == f"PROXY TCP{version} {client} {destination} {client_port} 8086\r\n".encode()
                    client_port, _, header = query_proxy_header(lab, host, 8085, version=version)
                    packed = (
                        ip_address(client).packed
                        + ip_address(destination).packed
                        + struct.pack("!HH", client_port, 8085)
                    )
                    kind, length = (0x11, 12) if version == 4 else (0x21, 36)
                    assert header == b"\r\n\r\n\0\r\nQUIT\n" + struct.pack("!BBH", 0x21, kind, length) + packed
                assert {query_proxy_header(lab, host, 8085)[1] for _ in range(3)} == names, (
                    "connections are balanced across all tasks"
                )
            relay = relay_pids(worker1)
            worker1.kill_daemon()
            assert query_proxy_header(lab, worker1, 8085)[1] in names, "the relay keeps running without the daemon"
            worker1.start()
            lab.cluster.until_ready()
            assert relay_pids(worker1) == relay, "the new daemon adopts the relay"
            worker1.run("kill", "-9", *relay)
            lab.cluster.until(
                lambda: relay_pids(worker1) and query_proxy_header(lab, worker1, 8085), "the killed relay is restarted"
            )
    finally:
        lab.cluster.ask("service", "rm", "web")
        lab.cluster.until(
            lambda: not any(service_containers(host, "web") for host in lab.hosts), "the service is removed"
        )
    lab.cluster.until(lambda: not any(relay_pids(host) for host in lab.hosts), "the relays exit with the last port")


def relay_pids(host: Host) -> list[str]:
    return host.run("sh", "-c", "pgrep -f 'shoal[ ]relay' || true").split()


_FORGE_PACKET_SCRIPT = """
import sys
from pathlib import Path
from tests.harness.frames import IPV4, frame, send, udp
own, source, target, data, mac = sys.argv[1:]
send(Path("/proc/self/ns/net"), "eth0", frame(own, mac, IPV4, udp(source, target, 80, data.encode())))
"""
_UDP_LISTENER_SCRIPT = """
import socket
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
    server.settimeout(120)
    server.bind(("", 80))
    print("bound", flush=True)
    print(server.recvfrom(100)[0].decode())
"""


def test_every_node_serves_web_routes(lab: ClusterLab) -> None:
    """Requests over IPv4 and IPv6 are balanced across the tasks on all nodes."""
    arguments = ("service", "create", "--detach", "--no-resolve-image", "--name", "shop", "--replicas", "2")
    lab.cluster.ask(*arguments, "--label", "shoal.web=shop.example.com:80", "--stop-signal", "KILL", "busybox", *WEB)
    try:
        lab.cluster.until_running("shop", 2)
        tasks = {container[:12] for host in lab.hosts for container in service_containers(host, "shop")}
        for host in lab.hosts:
            for address in (host.ip, f"[{host.ip6}]"):
                curl = (
                    "curl",
                    "-sk",
                    "--max-time",
                    "5",
                    "--connect-to",
                    f"::{address}:",
                    "https://shop.example.com/?[1-4]",
                )
                lab.cluster.until(
                    lambda curl=curl: {*lab.outside(*curl).split()} == tasks,  # type: ignore[misc]
                    f"{host.name} routes to both tasks on {address}",
                )
    finally:
        lab.cluster.ask("service", "rm", "shop")
        lab.cluster.until(lambda: not any(service_containers(host, "shop") for host in lab.hosts), "shop is removed")


def test_spoofed_source_addresses_do_not_reach_other_nodes(lab: ClusterLab) -> None:
    manager, worker1, worker2 = lab.hosts
    with running_service(lab, "web", 3, "--network", "app", "--mode", "global"):
        addresses: dict[str, str] = {}
        macs: dict[str, str] = {}
        for host in lab.hosts:
            template = '{{(index .NetworkSettings.Networks "app").%s}}'
            [task] = service_containers(host, "web")
            addresses[host.name] = host.docker("inspect", "-f", template % "IPAddress", task).strip()
            macs[host.name] = host.docker("inspect", "-f", template % "MacAddress", task).strip()
        [attacker], [victim] = service_containers(manager, "web"), service_containers(worker2, "web")
        command = worker2.command(*in_container_netns(worker2, victim, *PYTHON, _UDP_LISTENER_SCRIPT))
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as listener:
            assert listener.stdout is not None
            assert listener.stdout.readline() == "bound\n"
            forge = ["env", f"PYTHONPATH={REPO}", sys.executable, "-c", _FORGE_PACKET_SCRIPT, macs[manager.name]]
            for source, data in (
                (addresses[worker1.name], "forged"),
                ("192.0.2.1", "forged"),
                (addresses[manager.name], "honest"),
            ):
                arguments = in_container_netns(
                    manager, attacker, *forge, source, addresses[worker2.name], data, macs[worker2.name]
                )

                def sent(arguments: list[str] = arguments, data: str = data) -> bool:
                    manager.run(*arguments)
                    return data == "forged" or listener.poll() is not None

                lab.cluster.until(sent, f"{data} packets are sent")
            assert listener.communicate()[0] == "honest\n"


def replace_ingress_network(lab: ClusterLab, *flags: str) -> None:
    remove = ("network", "rm", "ingress")
    lab.cluster.until(lambda: lab.managers[0].docker(*remove, stdin="y\n"), "the ingress network is removed")
    create = ("network", "create", "-d", "overlay", "--ingress", *flags, "ingress")
    lab.cluster.until(lambda: lab.cluster.ask(*create), "the ingress network is created")


@pytest.fixture
def ipv6_ingress(lab: ClusterLab) -> Iterator[None]:
    """Enable IPv6 on the ingress network for one test. The other tests cover the default, which is IPv4 only."""
    replace_ingress_network(lab, "--ipv6")
    yield
    replace_ingress_network(lab)


@pytest.mark.usefixtures("ipv6_ingress")
def test_clients_over_ipv6(lab: ClusterLab) -> None:
    _, worker1, worker2 = lab.hosts
    flags = ("--publish", "8082:80", "--publish", "8082:80/udp")
    with (
        running_service(lab, "web", 1, *flags, "--constraint", f"node.hostname=={worker2.name}"),
        greeters([worker2], "web") as names,
    ):
        for version in (4, 6):
            client = outside_address(lab, worker1, version=version)
            for host in lab.hosts:
                address = host.ip if version == 4 else host.ip6
                for kind in ("tcp", "udp"):
                    assert query_from_outside(lab, kind, address, 8082)[:2] == [*names, client], (kind, host.name)
        concurrent = lab.outside(
            *PYTHON, _SAME_SOURCE_PORT_SCRIPT.replace("socket.socket()", "socket.socket(socket.AF_INET6)"),
            "8082", *(host.ip6 for host in lab.hosts),
        ).split()  # fmt: skip
        assert concurrent[1::3] == [client] * 3
