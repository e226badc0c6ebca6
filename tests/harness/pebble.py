"""Runs Pebble, the ACME test server, with a DNS server whose records tests can set."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.harness.certificates import CertificateAuthority
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.wait import until

# key ID, MAC key
EAB_CREDENTIALS = (
    "kid-1",
    "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W",
)


class Pebble:
    def __init__(
        self, folder: Path, http: int, lifetime: int, bound: bool, prefix: tuple[str, ...], address: str, dns: int
    ) -> None:
        self.address, self.port, self.dns, self._management_port = address, free_port(), dns or free_port(), free_port()
        self._host = f"[{address}]" if ":" in address else address
        ca = CertificateAuthority(folder / "ca")
        certificate, key = ca.issue("pebble", use="server", address=address)
        self.roots = ca.file.read_text()
        self.directory = f"https://{self._host}:{self.port}/dir"
        self.dns_management_url = f"http://{self._host}:{self._management_port}"
        self._prefix = prefix
        self._ca_file = ca.file
        self._roots_port = free_port()
        config = {
            "listenAddress": f"{self._host}:{self.port}",
            "managementListenAddress": f"{self._host}:{self._roots_port}",
            "certificate": str(certificate),
            "privateKey": str(key),
            "httpPort": http,
            "tlsPort": free_port(),
            "certificateValidityPeriod": lifetime,
            "externalAccountBindingRequired": bound,
            "externalAccountMACKeys": dict([EAB_CREDENTIALS]),
        }
        self.config = folder / "pebble.json"
        self.config.write_text(json.dumps({"pebble": config}))
        self.log = folder / "pebble.log"

    @contextmanager
    def running(self) -> Iterator[None]:
        dns = (
            "pebble-challtestsrv",
            "-dns01",
            f"{self._host}:{self.dns}",
            "-management",
            f"{self._host}:{self._management_port}",
        )
        off = ("-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", "")
        server = ("pebble", "-config", str(self.config), "-dnsserver", f"{self._host}:{self.dns}")
        with ExitStack() as stack:
            output = stack.enter_context(self.log.open("wb"))
            env = {**os.environ, "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0", "PEBBLE_WFE_NONCEREJECT": "20"}
            for command in ((*dns, *off), server):
                process = subprocess.Popen([*self._prefix, *command], env=env, stdout=output, stderr=output)
                stack.callback(process.wait)
                stack.callback(process.kill)
            until(self._is_listening, lambda: f"Pebble is listening; its log:\n{self.log.read_text()}")
            yield

    def _is_listening(self) -> bool:
        """Check the sockets, because both servers log their addresses before they bind them."""
        sockets = run(*self._prefix, "ss", "-Hltun").split()
        ports = (self.port, self.dns, self._management_port, self._roots_port)
        return all(f"{self._host}:{port}" in sockets for port in ports)

    def fetch_issuing_root(self) -> str:
        """Return the root of the issued certificates, which is new at each start. `roots` verifies only Pebble's own API."""
        url = f"https://{self._host}:{self._roots_port}/roots/0"
        return run(*self._prefix, "curl", "-sSf", "-m", "30", "--noproxy", "*", "--cacert", str(self._ca_file), url)

    def configure_dns(self, path: str, **body: Any) -> None:
        """Call the DNS server's management API, for example `set-default-ipv4 ip=…` or `set-txt host=… value=…`."""
        run(*self._prefix, "curl", "-sSf", "-m", "30", "-d", json.dumps(body), f"{self.dns_management_url}/{path}")


@contextmanager
def pebble(
    folder: Path,
    http: int = 80,
    lifetime: int = 90 * 86400,
    *,
    bound: bool = False,
    prefix: tuple[str, ...] = (),
    address: str = "127.0.0.1",
    dns: int = 0,
) -> Iterator[Pebble]:
    """Run Pebble and its DNS server.

    `http` is the port on which Pebble validates HTTP-01 challenges. `bound` requires external account binding. `prefix` is a
    command prefix that enters a network namespace, where both servers listen on `address`. `dns` is the DNS port (0 picks a free
    one).
    """
    server = Pebble(folder, http, lifetime, bound, prefix, address, dns)
    with server.running():
        yield server
