"""Provides a lab with a CA and DNS records for customers' domains, an application that lists them, and their visitors."""

import json
import socket
import ssl
import threading
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path
from typing import Any, NamedTuple

from examples.lab.layout import OUTSIDE
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.machine import run_in_netns
from tests.harness.pebble import Pebble, pebble

VISIT_INTERVAL = 0.05  # seconds


@contextmanager
def lab_ca(
    cluster_lab: ClusterLab, directory: Path, default_address: str, lifetime: int = 90 * 86400
) -> Iterator[Pebble]:
    """Run Pebble as the cluster's CA. All hosts use its DNS server, which resolves every name to `default_address`."""
    bridge = ("nsenter", f"--net=/proc/{cluster_lab.rack.require_init().pid}/ns/net", "--")
    with pebble(directory, lifetime=lifetime, prefix=bridge, address=OUTSIDE, dns=53) as server:
        server.configure_dns("set-default-ipv4", ip=default_address)
        for host in cluster_lab.hosts:
            (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\noptions timeout:1 attempts:1\n")
        roots = directory / "roots.pem"
        roots.write_text(server.roots)
        cluster_lab.managers[0].shoal("web", "update", "--acme", server.directory, "--acme-roots", str(roots))
        yield server


class Visit(NamedTuple):
    """Holds the response's body or an error, and the serial number of the verified certificate."""

    body: str
    serial: str = ""


class SaasApplication:
    """Runs the service `saas` on all hosts of a lab. It serves its release's name, and the list that `set_list` writes."""

    SERVICE = "saas"
    HOSTNAME = "app.example.com"
    _DIRECTORY = "etc/saas"

    def __init__(self, cluster_lab: ClusterLab, ca: Pebble) -> None:
        self._lab = cluster_lab
        self._netns = Path(f"/proc/{cluster_lab.rack.require_init().pid}/ns/net")
        self._verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._verifying.load_verify_locations(cadata=ca.fetch_issuing_root())
        self._trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._trusting.check_hostname = False
        self._trusting.verify_mode = ssl.CERT_NONE

    def create(self, *flags: str) -> None:
        self.set_list([])
        route = f"address={self.HOSTNAME}:80,hostnames-from=http://{self.SERVICE}/list/domains"
        mount = f"type=bind,source=/{self._DIRECTORY},target=/site/list,readonly"
        server = "echo $RELEASE >/site/index.html && exec httpd -f -h /site"
        options = ("--name", self.SERVICE, "--web", route, "--mount", mount, "--env", "RELEASE=1", "--init", *flags)
        self._lab.managers[0].shoal("service", "create", "--detach", *options, "busybox", "sh", "-c", server)

    def set_list(self, names: Iterable[str]) -> None:
        text = json.dumps([*names])
        for host in (host for host in self._lab.hosts if host.init):
            directory = host.root / self._DIRECTORY
            directory.mkdir(exist_ok=True)
            (directory / "next").write_text(text)
            (directory / "next").rename(directory / "domains")

    def read_state(self, name: str) -> dict[str, Any]:
        """Return the name's state. Raises LabError if the managers do not have it."""
        path = f"/shoal/v1/cluster/services/{self.SERVICE}/hostnames?name={name}"
        (entry,) = self._lab.cluster.first(lambda host: call_host_api(host, path))["Hostnames"]
        return dict(entry)

    def visit(self, address: str, names: Sequence[str], *, verifies: bool = True) -> list[Visit]:
        """Request each name from the node at `address`, on a new connection."""
        context = self._verifying if verifies else self._trusting
        return run_in_netns(self._netns, lambda: [_visit(context, address, name) for name in names])

    @contextmanager
    def visitors(self, address: str, names: Sequence[str]) -> Iterator[list[Visit]]:
        """Visit the names in turn while the block runs, and collect the results in the yielded list."""
        visits: list[Visit] = []
        finished = threading.Event()

        def keep_visiting() -> None:
            for name in cycle(names):
                visits.append(_visit(self._verifying, address, name))
                if finished.wait(VISIT_INTERVAL):
                    return

        with ThreadPoolExecutor(max_workers=1) as pool:
            visiting = pool.submit(run_in_netns, self._netns, keep_visiting)
            try:
                yield visits
            finally:
                finished.set()
            visiting.result()


def _visit(context: ssl.SSLContext, address: str, name: str) -> Visit:
    try:
        with (
            socket.create_connection((address, 443), timeout=30) as plain,
            context.wrap_socket(plain, server_hostname=name) as connection,
        ):
            serial = str((connection.getpeercert() or {}).get("serialNumber", ""))
            connection.sendall(f"GET / HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
            with connection.makefile("rb") as response:
                return Visit(response.read().partition(b"\r\n\r\n")[2].decode().strip(), serial)
    except OSError as error:
        return Visit(f"{name}: {error}")
