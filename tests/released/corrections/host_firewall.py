"""Provides the scenarios in which the host is more or less open than its administrator intended."""

import sys

from tests.released.node import Node

DENY_BY_DEFAULT = """
iptables -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
iptables -A INPUT -i lo -j ACCEPT
iptables -P INPUT DROP
iptables -P FORWARD DROP
"""
PRIVATE_SERVER = "100.97.0.1"
ADD_PRIVATE_NETWORK = f"""
mkdir /tmp/private; echo private >/tmp/private/index.html
unshare --net sh -c 'touch /tmp/private/ready; exec busybox httpd -f -h /tmp/private' >/dev/null 2>&1 &
until [ -e /tmp/private/ready ]; do sleep 0.1; done
ip link add private up type veth peer name eth0 netns $!
ip address add 100.97.0.2/24 dev private
nsenter --target $! --net sh -ec '
    ip address add {PRIVATE_SERVER}/24 dev eth0; ip link set eth0 up; ip route add default via 100.97.0.2'
"""


def _try_fetch(url: str) -> str:
    return f"curl -fsm 3 --noproxy '*' {url} || true"


def route_through_laptop(node: Node, name: str) -> str:
    """Return whether a neighbor reaches a private network behind a node that had forwarding off."""
    host = node.lab.hosts[0]
    host.stop()
    host.run("sysctl", "-qw", "net.ipv4.ip_forward=0")
    host.start()
    host.run("sh", "-ec", ADD_PRIVATE_NETWORK)
    fetch = _try_fetch(f"http://{PRIVATE_SERVER}/")
    node.lab.cluster.until(lambda: host.run("sh", "-c", fetch), "the node reaches the private network")

    node.lab.outside("ip", "route", "add", PRIVATE_SERVER, "via", host.ip)
    return "routed" if node.lab.outside("sh", "-c", fetch) else "dropped"


def _set_up_iptables(node: Node) -> None:
    """Deny by default, and add Shoal's rules."""
    host = node.lab.hosts[0]
    host.run("sh", "-ec", DENY_BY_DEFAULT)
    shoald = ("env", f"PYTHONPATH={node.client}", sys.executable, "-m", "shoal", "daemon")
    host.run(*shoald, "setup", "--firewall", "--yes")


def reload_firewall_with_other_root(node: Node, name: str) -> str:
    """Return whether a daemon with another root restores the rules that were lost while it was stopped, as in a reboot."""
    host = node.lab.hosts[0]
    host.stop()
    _set_up_iptables(node)
    host.run("sh", "-ec", "echo 'root = \"/var/lib/shoal/disk2\"' >/etc/shoal/shoald.toml; iptables -F FORWARD")
    host.start()
    return "restored" if "-j SHOAL-FORWARD" in host.run("iptables", "-S", "FORWARD") else "lost"


def set_health_port(node: Node, name: str) -> str:
    """Return whether a load balancer reaches the health URL through the host's firewall."""
    host = node.lab.hosts[0]
    _set_up_iptables(node)
    node.run_shell(name, "shoal web update --health-port 8404")
    fetch = _try_fetch(f"http://{host.ip}:8404/health")
    node.lab.cluster.until(lambda: host.run("sh", "-c", fetch), "the proxy listens")
    return "open" if any(node.lab.outside("sh", "-c", fetch) for _ in range(8)) else "closed"
