"""Follows the VPN guide with two workers behind home routers. See tests/harness/manual.py for the conventions."""

from functools import partial

from tests.harness.data_path import data_path_findings
from tests.harness.lab import lab, service_containers
from tests.harness.manual import Reader
from tests.integration.networks.test_overlay import container_address, fetch, service

TAILSCALE_MTU = "1280"


def test_vpn_guide_connects_workers_behind_nat() -> None:
    with lab(managers=1, workers=2, form=False) as hosts, Reader(hosts, "docs/guides/vpn.md") as reader:
        first, second = hosts.workers
        for host in hosts.workers:
            host.put_behind_nat("home")
        keys = [
            f"NODE{number}_KEY={reader.run_block('wg genkey', host=host).strip()}"
            for number, host in enumerate(hosts.hosts, 1)
        ]
        for host in hosts.hosts:
            reader.run(f"export {' '.join(keys)}", host)
        reader.run_through("wg-quick up")
        reader.run_block("PersistentKeepalive", host=first)
        reader.run_block("PersistentKeepalive", {"192.168.250.2/": "192.168.250.3/"}, host=second)
        for host in hosts.hosts:
            reader.run(f"ip link set wg0 mtu {TAILSCALE_MTU}; unset TOKEN", host)  # an empty token would carry over
        reader.run_through("swarm join")
        reader.run_block("swarm join", host=second)
        hosts.cluster.until_ready()

        hosts.cluster.ask("network", "create", "-d", "overlay", "app")
        hosts.managers[0].shoal("network", "create", "-d", "overlay", "--opt", "encrypted", "safe")
        with service(hosts, "web", 3, "--mode", "global", "--network", "app", "--network", "safe"):
            client, server = (service_containers(host, "web")[0] for host in hosts.workers)
            second.docker("exec", server, "sh", "-c", "yes x | head -n 100000 >/www/index.html")
            for network in ("app", "safe"):
                download = partial(fetch, first, client, container_address(second, server, network))
                hosts.cluster.until(download, f"the workers communicate on {network}")
                assert download().count("x") == 100_000
            assert data_path_findings(hosts) == []
