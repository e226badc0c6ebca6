"""Tests that a node reserves the dashboard's hostname while it has no contact with a manager."""

import os
import signal
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import DOMAIN_PATH, HOSTNAME, DomainClient
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.services import WEB, Services
from tests.harness.wait import until


def plain_status(client: DomainClient) -> int | None:
    try:
        return client.request("GET", "/", plain=True).status
    except OSError:
        return None


def restart_without_proxy(shoald: Daemon) -> None:
    """Lose what a reboot loses of the proxy: its processes and its files."""
    shoald.stop()
    for pid in run("ip", "netns", "pids", shoald.netns).split():
        if Path(f"/proc/{pid}/comm").read_text().startswith("haproxy"):
            os.kill(int(pid), signal.SIGKILL)
    run("umount", "--lazy", str(shoald.state / "web"))
    shoald.start()


def test_wildcard_route_does_not_get_the_hostname_on_a_locked_manager() -> None:
    with daemon() as shoald, closing(Services(shoald)) as services:
        shoald.docker("load", "-i", str(busybox_archive()))
        shoald.docker("swarm", "init", "--autolock", "--advertise-addr", shoald.address)
        shoald.call_api("/shoal/v1/cluster/web/settings", "POST", body={"Directory": "https://127.0.0.1:9/directory"})
        shoald.call_api(DOMAIN_PATH, "POST", body={"Hostname": HOSTNAME})
        routes = [{"Host": "*.example.com", "Port": 80, "TLS": "off"}]
        services.create_through_api({"Command": [*WEB]}, Name="shop", Web=routes)
        dashboard = DomainClient(Path("/run/netns", shoald.outside), shoald.address, roots="")
        shop = replace(dashboard, hostname="shop.example.com")
        until(lambda: plain_status(shop) == 200, "the wildcard route is served")

        restart_without_proxy(shoald)

        until(lambda: plain_status(shop) == 200, "the wildcard route is served again")
        assert shoald.call_api("/info")["Swarm"]["LocalNodeState"] == "locked"
        assert plain_status(dashboard) == 308
