"""Tests a cluster whose hosts have only IPv6, initialized as `shoal cluster create` does it."""

from pathlib import Path

from tests.harness.lab import call_host_api, lab, service_containers
from tests.integration.networks.test_encryption import wireguard_leftovers

COMPOSE_FILE = """
name: shop
services:
  web:
    image: busybox
    pull_policy: never
    command: sh -c "mkdir /www; echo hello >/www/index.html; exec httpd -f -p 0.0.0.0:80 -h /www"
    ports: ["8080:80"]
  client:
    image: busybox
    pull_policy: never
    command: sleep 1000
"""
MANAGER, WORKER = "[fd77::11]", "[fd77::101]"


def test_ipv4_application_is_published_and_containers_connect_out(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    up = ("up", "-f", str(tmp_path / "compose.yaml"), "--wait")
    with lab(managers=1, workers=1, form=False) as hosts:
        manager, worker = hosts.hosts
        until = hosts.cluster.until
        for host in hosts.hosts:
            host.run("ip", "-4", "address", "flush", "dev", "eth0")
            until(lambda at=host: hosts.cluster.manages(at), "the manager responds")
        request = {"AdvertiseAddr": MANAGER, "DefaultIPv6": True, "DataPathEncryption": True}
        call_host_api(manager, "/swarm/init", method="POST", body=request)
        manager.shoal(*up)
        assert not wireguard_leftovers(manager), "a single node needs no WireGuard"

        token = manager.docker("swarm", "join-token", "--quiet", "worker").strip()
        worker.docker("swarm", "join", "--token", token, "--advertise-addr", WORKER, f"{MANAGER}:2377")
        manager.shoal(*up)
        curl = ("curl", "-sSf", "--noproxy", "*", "--max-time", "3")
        for address in (MANAGER, WORKER):
            until(lambda at=address: hosts.outside(*curl, f"http://{at}:8080/") == "hello\n", f"{address} responds")

        [client] = service_containers(manager, "shop_client")
        assert manager.docker("exec", client, "wget", "-qO-", f"http://{WORKER}:8080/") == "hello\n"
        assert manager.shoal("network", "doctor").startswith("No differences")
