"""Provides the scenario in which the host gets another DNS server while a container runs."""

from examples.lab.profiles.dns import set_nameserver
from tests.harness.services import IMAGE, SLEEP
from tests.released.corrections.deadlines import happens_within
from tests.released.node import Node

_FIRST_SERVER = "192.0.2.1"
_SECOND_SERVER = "192.0.2.2"


def change_host_dns(node: Node, name: str) -> str:
    host = node.lab.hosts[0]
    set_nameserver(host, _FIRST_SERVER)
    host.shoal("run", "--detach", "--name", name, IMAGE, *SLEEP)
    set_nameserver(host, _SECOND_SERVER)

    def has_second_server() -> bool:
        return _SECOND_SERVER in host.shoal("exec", name, "cat", "/etc/resolv.conf")

    return "current" if happens_within(30, has_second_server) else "outdated"
