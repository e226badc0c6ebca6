"""Runs TCP and UDP servers in the network namespaces of lab tasks. Each replies with "NAME CLIENT-ADDRESS CLIENT-PORT".

The images have no Python, so a server runs on the host and joins the namespace of a task that only sleeps.
"""

import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from examples.lab.host import Host
from tests.harness import lab
from tests.harness.wait import until

PYTHON = (sys.executable, "-I", "-S", "-c")  # skipping site-packages halves the startup time

_SERVER = """
import socket, sys, threading
name, port = sys.argv[1], int(sys.argv[2])
def greeting(peer):
    return f"{name} {peer[0].removeprefix('::ffff:')} {peer[1]}".encode()
def tcp():
    with socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=512) as server:
        while True:
            connection, peer = server.accept()
            threading.Thread(target=handle, args=(connection, peer), daemon=True).start()
def handle(connection, peer):
    with connection:
        connection.sendall(greeting(peer) + b"\\n")
        while data := connection.recv(65536):
            connection.sendall(data)
threading.Thread(target=tcp, daemon=True).start()
with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as server:
    server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    server.bind(("::", port))
    while True:
        _, peer = server.recvfrom(65536)
        server.sendto(greeting(peer), peer)
"""

_CLIENT = """
import socket, sys
kind, host, port, source = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
family = socket.AF_INET6 if ":" in host else socket.AF_INET
with socket.socket(family, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM) as client:
    client.settimeout(2)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    client.bind(("", source))
    client.connect((host, port))
    if kind == "udp":
        client.send(b"who am I?")
    print(client.recv(200).decode().strip())
"""


def greeter_client_command(kind: str, host: str, port: int, source: int = 0) -> list[str]:
    """Return the command line of a client that prints a greeter's reply. `source` is the client's port."""
    return [*PYTHON, _CLIENT, kind, host, str(port), str(source)]


def in_container_netns(host: Host, container: str, *command: str) -> list[str]:
    """Return the command line that runs the host's `command` in the container's network namespace."""
    pid = str(lab.call_host_api(host, f"/containers/{container}/json")["State"]["Pid"])
    return ["nsenter", "-t", pid, "-n", "--", *command]


@contextmanager
def greeters(hosts: Iterable[Host], service: str, port: int = 80) -> Iterator[set[str]]:
    """Start a server named "HOST-CONTAINER" in each of the service's tasks, and yield the names."""
    with ExitStack() as stack:
        names = set()
        for host in hosts:
            for container in lab.service_containers(host, service):
                name = f"{host.name}-{container}"
                command = in_container_netns(host, container, *PYTHON, _SERVER, name, str(port))
                process = subprocess.Popen(host.command(*command))
                stack.callback(process.wait)
                stack.callback(process.kill)
                check = in_container_netns(host, container, *greeter_client_command("tcp", "127.0.0.1", port))
                until(lambda host=host, check=check: _succeeds(host, check), f"{name} is listening")  # type: ignore[misc]
                names.add(name)
        yield names


def _succeeds(host: Host, command: list[str]) -> bool:
    return subprocess.run(host.command(*command), capture_output=True, check=False).returncode == 0
