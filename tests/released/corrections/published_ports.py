"""Provides the scenarios in which a published port endangers its host."""

from ipaddress import ip_address, ip_network

from common.model.network import IPV6_RELAY_LABEL
from examples.lab.layout import LabError
from tests.harness.services import IMAGE, SLEEP
from tests.released.node import Node

INGRESS_SUBNET = "10.60.0.0/24"
_LISTEN = "busybox httpd -f -p 2222 -h /tmp >/dev/null 2>&1 & echo $! >/tmp/listener"
SERVE_PEER = r"""
mkdir -p /www/cgi-bin
printf '%s\n' '#!/bin/sh' echo 'echo $REMOTE_ADDR' >/www/cgi-bin/peer
chmod +x /www/cgi-bin/peer
exec httpd -f -h /www
"""


def restart_host_process(node: Node, name: str) -> str:
    """Return whether a host process can listen again on a published port that it has left for a moment."""
    cluster = node.lab.cluster
    host = node.lab.hosts[0]

    def read_conflict() -> str:
        return cluster.ask("node", "inspect", "--format", "{{.Status.Message}}", "self")

    host.run("sh", "-c", _LISTEN)
    cluster.until(lambda: host.run("ss", "-Hltn", "sport = 2222"), "the process listens")
    cluster.ask("service", "create", "--detach", "--name", name, "--publish", "2222:80", IMAGE, *SLEEP)
    cluster.until(lambda: "is in use" in read_conflict(), "the node sees the process")
    cluster.until_running(name, 1)  # the node records its hold just after it reports the conflict

    host.run("sh", "-c", "kill $(cat /tmp/listener)")
    cluster.until(lambda: "is in use" not in read_conflict(), "the node retries the port", timeout=60)
    return host.run("sh", "-c", "busybox httpd -p 2222 -h /tmp 2>/dev/null && echo listens || echo fails").strip()


def connect_over_ipv6(node: Node, name: str) -> str:
    """Return where an outside IPv6 client appears to be."""
    cluster = node.lab.cluster
    host = node.lab.hosts[0]
    host.docker("network", "rm", "ingress", stdin="y\n")
    flags = ("--driver", "overlay", "--ingress", "--subnet", INGRESS_SUBNET, "--label", f"{IPV6_RELAY_LABEL}=true")
    cluster.until(lambda: host.docker("network", "create", *flags, "ingress"), "the ingress network is replaced")
    cluster.ask("service", "create", "--detach", "--name", name, "--publish", "2525:80", IMAGE, "sh", "-c", SERVE_PEER)

    query = ("curl", "-gfsm", "5", "--noproxy", "*", f"http://[{host.ip6}]:2525/cgi-bin/peer")
    cluster.until(lambda: node.lab.outside(*query).strip(), "the task responds", timeout=60)
    client = ip_address(node.lab.outside(*query).strip("[]\r\n").removeprefix("::ffff:"))
    return "neighbor" if client in ip_network(INGRESS_SUBNET) else "outside"


def restart_after_host_process(node: Node, name: str) -> str:
    """Return whether `restart` succeeds once the host process that kept a `mode=host` task from starting has exited."""
    cluster = node.lab.cluster
    host = node.lab.hosts[0]
    host.run("sh", "-c", _LISTEN)
    cluster.until(lambda: host.run("ss", "-Hltn", "sport = 2222"), "the process listens")
    port = "published=2222,target=80,mode=host"
    cluster.ask("service", "create", "--detach", "--name", name, "--publish", port, IMAGE, *SLEEP)
    cluster.until(lambda: "Failed" in host.shoal("service", "ps", name), "a task has failed")

    host.run("sh", "-c", "kill $(cat /tmp/listener)")
    try:
        host.shoal("restart", name)
    except LabError as error:
        return "fails" if "port is already allocated" in str(error) else str(error)
    return "succeeds"
