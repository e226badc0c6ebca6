"""Runs a service in the network of a real WireGuard client, while a capture checks that none of its packets bypasses the tunnel.

The client has no kill switch, and its target is reachable without the tunnel too. It takes two seconds to come up, and removes the
tunnel a second before it exits. The sharer ignores its stop signal. Any overlap in the wrong order therefore leaks packets.
"""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from examples.lab.layout import BRIDGE, OUTSIDE
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import ClusterLab, lab, service_containers
from tests.harness.wait import until

pytestmark = [pytest.mark.long, pytest.mark.needs("wg", "wireguard-go", "tcpdump")]

IMAGE = "wireguard:latest"
PORT = 51899
TIMEOUT = 90  # seconds
TUNNEL = """
wireguard-go wg0 2>/dev/null
echo $PRIVATE_KEY >/tmp/key
wg set wg0 private-key /tmp/key $SETTINGS
ip address add $ADDRESS/32 dev wg0
ip link set wg0 up
ip route add $PEER/32 dev wg0
"""
CLIENT = f"""
trap 'ip link delete wg0; sleep 1; exit 0' TERM
sleep 2
{TUNNEL}
while :; do sleep 0.1; done
"""
SHARER = f"trap '' TERM; echo hello >/index.html; httpd -h /; while :; do ping -q -i 0.02 {OUTSIDE}; sleep 0.02; done"


def write_image(path: Path) -> Path:
    files: dict[str, bytes | None] = {"var/run": None}
    for name in ("wg", "wireguard-go"):
        program = str(shutil.which(name))
        files[f"bin/{name}"] = Path(program).read_bytes()
        libraries = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
        files |= {library[1:]: Path(library).read_bytes() for library in re.findall(r"(/\S+) \(", libraries)}
    path.write_bytes(archive([busybox_layer(), layer(files)], [IMAGE]))
    return path


def generate_keys() -> tuple[str, str]:
    private = subprocess.run(["wg", "genkey"], capture_output=True, text=True, check=True).stdout
    public = subprocess.run(["wg", "pubkey"], input=private, capture_output=True, text=True, check=True).stdout
    return private.strip(), public.strip()


class VpnSite:
    """Runs the VPN's server on the manager, where it answers for OUTSIDE, and the stack on the workers."""

    def __init__(self, cluster_lab: ClusterLab, directory: Path) -> None:
        self.lab = cluster_lab
        self.manager = cluster_lab.managers[0]
        self._file = directory / "compose.yaml"
        self._client_key, client_public = generate_keys()
        server_key, self._server_public = generate_keys()
        cluster_lab.load(write_image(directory / "wireguard.tar"))

        settings = f"listen-port {PORT} peer {client_public} allowed-ips 192.0.2.2/32"
        variables = {"PRIVATE_KEY": server_key, "SETTINGS": settings, "ADDRESS": OUTSIDE, "PEER": "192.0.2.2"}
        flags = [f"--env={name}={value}" for name, value in variables.items()]
        flags += ["--detach", "--name=server", "--cap-add=NET_ADMIN", "--device=/dev/net/tun", f"-p{PORT}:{PORT}/udp"]
        self.manager.docker("run", *flags, IMAGE, "sh", "-ec", f"{TUNNEL}\nexec sleep 9999")

    def up(self, release: str) -> None:
        settings = f"peer {self._server_public} endpoint {self.manager.ip}:{PORT} allowed-ips {OUTSIDE}/32"
        variables = {"PRIVATE_KEY": self._client_key, "SETTINGS": settings, "ADDRESS": "192.0.2.2", "PEER": OUTSIDE}
        vpn = {
            "image": IMAGE,
            "command": ["sh", "-c", CLIENT.replace("$", "$$")],
            "environment": {**variables, "RELEASE": release},
            "cap_add": ["NET_ADMIN"],
            "devices": ["/dev/net/tun"],
            "healthcheck": {"test": "ip route | grep -q wg0", "interval": "1s", "start_period": "30s"},
            "ports": ["8080:80"],
            "restart": "always",
            "deploy": {"placement": {"constraints": ["node.role==worker"]}},
        }
        app = {
            "image": "busybox",
            "command": ["sh", "-c", SHARER],
            "network_mode": "service:vpn",
            "stop_grace_period": "2s",
        }
        self._file.write_text(json.dumps({"name": "shop", "services": {"vpn": vpn, "app": app}}))
        self.compose("up", "--detach", "--wait")

    def compose(self, *arguments: str) -> str:
        return self.manager.shoal("compose", "-f", str(self._file), *arguments)

    def find_group(self) -> tuple[Host, str] | None:
        """Return the host and the sharer's container, if both services are running on one host."""
        tasks = [*self.lab.cluster.running("shop_vpn"), *self.lab.cluster.running("shop_app")]
        if len(tasks) != 2 or tasks[0].host != tasks[1].host:
            return None
        host = self.lab.host(tasks[0].host)
        containers = service_containers(host, "shop_app")
        return (host, containers[0]) if containers else None

    def count_tunneled_pings(self) -> int:
        lines = self.manager.docker("exec", "server", "grep", "Icmp:", "/proc/net/snmp").splitlines()
        return int(dict(zip(*map(str.split, lines), strict=True))["InEchos"])

    def wait_for_traffic(self, previous: str = "") -> tuple[Host, str]:
        """Wait until a sharer other than `previous` sends through the tunnel, and responds on its owner's port."""
        cluster = self.lab.cluster
        cluster.until(lambda: (self.find_group() or (None, previous))[1] != previous, "the group runs", timeout=TIMEOUT)
        count = self.count_tunneled_pings()
        cluster.until(lambda: self.count_tunneled_pings() > count + 20, "pings use the tunnel", timeout=TIMEOUT)
        url = f"http://{self.manager.ip}:8080/"  # the responses to OUTSIDE would enter the tunnel
        cluster.until(lambda: "hello" in self.manager.run("curl", "-fsm3", "--noproxy", "*", url), "the port responds")
        group = self.find_group()
        assert group is not None
        return group


@contextmanager
def capture_leaks(cluster_lab: ClusterLab, path: Path) -> Iterator[Callable[[], str]]:
    """Yield a function that returns the pings that have reached OUTSIDE without the tunnel."""
    command = cluster_lab.rack.command("tcpdump", "-Zroot", "-nl", "--immediate-mode", "-i", BRIDGE)
    errors = path.with_suffix(".err")
    with path.open("w") as output, errors.open("w") as error_output:
        process = subprocess.Popen(
            [*command, f"icmp[icmptype] == icmp-echo and dst host {OUTSIDE}"],
            stdout=output,
            stderr=error_output,
            start_new_session=True,
        )
    try:
        until(lambda: "listening on" in errors.read_text(), "tcpdump listens")
        yield path.read_text
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def test_no_packet_of_a_sharer_bypasses_its_vpn(tmp_path: Path) -> None:
    with lab(managers=1, workers=2) as cluster_lab, capture_leaks(cluster_lab, tmp_path / "leaks") as read_leaks:
        site = VpnSite(cluster_lab, tmp_path)

        def check(step: str, previous: str) -> tuple[Host, str]:
            group = site.wait_for_traffic(previous)
            assert not read_leaks(), f"packets bypassed the tunnel in the {step}"
            return group

        site.up("1")
        first, sharer = check("first deploy", "")
        assert "hello" in site.compose("run", "--rm", "-T", "app", "wget", "-qO-", "vpn")

        site.up("2")
        host, sharer = check("update", sharer)
        assert host is first

        host.kill_daemon()
        host.start()
        cluster_lab.cluster.until_ready()
        host, sharer = check("restart of the daemon", "")

        host.docker("restart", *service_containers(host, "shop_vpn"))
        drained, sharer = check("restart of the owner", sharer)

        site.manager.shoal("node", "update", "--availability", "drain", drained.name)
        host, sharer = check("drain", sharer)
        assert host is not drained

        host.shut_down()  # no other node is available, so the group stays
        host.start()
        failed, sharer = check("reboot", sharer)

        site.manager.shoal("node", "update", "--availability", "active", drained.name)
        failed.kill()
        host, sharer = check("power cut", sharer)
        assert host is drained

        failed.start()
        cluster_lab.cluster.until_ready()
        assert check("return of the node", "") == (host, sharer)
        assert not service_containers(failed, "shop_app")

        # Without a kill switch, a crash of the client itself leaks. That also shows that the capture can fail the test.
        (owner,) = service_containers(host, "shop_vpn")
        host.docker("exec", owner, "ip", "link", "delete", "wg0")
        until(read_leaks, "the capture sees the bypass")
        host.docker("kill", owner)
        site.wait_for_traffic(sharer)
