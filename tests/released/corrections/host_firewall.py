"""Provides the scenarios in which the host is more open than its administrator intended."""

from tests.released.node import Node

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
