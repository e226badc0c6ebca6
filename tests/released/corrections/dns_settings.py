"""Provides the scenario in which a setup script names the DNS provider again, without its credentials."""

from pathlib import Path
from tempfile import TemporaryDirectory

from tests.harness.pebble import pebble
from tests.harness.services import IMAGE, SLEEP
from tests.released.node import Node

_HOOK = '#!/bin/sh\necho "${token:-erased}" >/tmp/received\n'
_CONFIGURE = """
echo token=kept >dns.env
shoal web update --acme {directory} --acme-roots /tmp/roots.pem --dns /tmp/hook --dns-file dns.env
shoal web update --dns /tmp/hook --email ops@example.com
"""


def repeat_dns_provider(node: Node, name: str) -> str:
    """Return the token that the provider gets for the next challenge."""
    host = node.lab.hosts[0]
    host.run("sh", "-c", "cat >/tmp/hook; chmod +x /tmp/hook", stdin=_HOOK)
    enter_network = ("nsenter", f"--net=/proc/{host.init.pid}/ns/net")

    with TemporaryDirectory() as directory, pebble(Path(directory), prefix=enter_network) as ca:
        host.run("sh", "-c", "cat >/tmp/roots.pem", stdin=ca.roots)
        node.run_shell(name, _CONFIGURE.format(directory=ca.directory))
        host.shoal("service", "create", "--detach", "--name", name, "--web", "*.example.com:80", IMAGE, *SLEEP)
        node.lab.cluster.until(lambda: host.run("cat", "/tmp/received"), "the provider is called", timeout=90)
    return host.run("cat", "/tmp/received").strip()
