"""Follows docs/guides/move-server.md with two PostgreSQL sites behind a real Traefik, for its test and its benchmark."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryDirectory

from examples.lab.host import Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.compose_site import TIMEOUT, ComposeSite, describe_project
from tests.harness.conda import find_or_install_program
from tests.harness.images import archive, busybox_layer
from tests.harness.lab import call_host_api
from tests.harness.manual import Reader, parse_blocks
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

GUIDE = "docs/guides/move-server.md"
_DISK_SIZE = 24 << 30  # bytes
_MOVE_TIMEOUT = 1800  # seconds
_TRAEFIK = {
    "image": "busybox",
    "pull_policy": "never",
    "command": [
        "/traefik",
        "--global.checkNewVersion=false",
        "--providers.docker.exposedByDefault=false",
        "--providers.docker.network=proxy",
        "--entryPoints.web.address=:80",
        "--entryPoints.websecure.address=:443",
    ],
    "restart": "always",
    "ports": ["80:80", "443:443"],
    "volumes": [
        "/run/docker.sock:/var/run/docker.sock:ro",
        "/root/traefik:/traefik:ro",
        *(f"{path}:{path}:ro" for path in HOST_MOUNTS),
    ],
    "networks": ["proxy"],
}
_NETWORKS = {"proxy": {"external": True}}


class ServerMove:
    """Starts the sites under Docker on construction."""

    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.old, self.new = servers.hosts
        self._start_traefik()
        self.blog = self._start_site("blog")
        self.wiki = self._start_site("wiki")
        self._point_dns_at(self.old)

    def follow_guide(self, *, restarts_traefik: bool = False) -> None:
        """Move both sites under writes, and power off the old server. Fails if an acknowledged write is lost."""
        laptop = self.servers.laptop
        addresses = {"203.0.113.1": self.old.ip, "203.0.113.2": self.new.ip}
        reader = Reader(self.servers.lab, GUIDE, str(laptop.directory), laptop.command, addresses)
        [fallback] = (block.text for block in parse_blocks(GUIDE) if "docker run" in block.text)

        with self.blog.visitors(), self.wiki.visitors():
            self.blog.shell(fallback.replace("203.0.113.2", self.new.ip))
            reader.run_block("cluster create")
            reader.run_block("--import", {"--import": "--import --yes", "(cd wiki": "# (cd wiki"})
            if restarts_traefik:
                self._restart_traefik()
            self._wait_for_sites()
            reader.run_block("--import", {"--import": "--import --yes", "(cd blog": "# (cd blog"})
            self._wait_for_sites()

            self._point_dns_at(self.new)
            reader.run_block("drain", {"drain old": f"drain {self.old.name}"})
            until(self._has_data_moved, "the data has left the old server", timeout=_MOVE_TIMEOUT, every=2)
            reader.run_block("cluster remove", {"--uninstall": "--uninstall --yes"})
            self.old.kill()

    def _has_data_moved(self) -> bool:
        node = call_host_api(self.new, f"/nodes/{self.old.name}")
        return not call_host_api(self.new, f"/shoal/v1/cluster/node-data/{node['ID']}")["Warnings"]

    def _restart_traefik(self) -> None:
        self.blog.shell("docker stop edge-traefik-1")
        until(
            lambda: self.blog.shell("ss -Htlnp | grep haproxy || true"),
            "Shoal's proxy listens",
            timeout=TIMEOUT,
            every=1,
        )
        self.blog.shell("docker start edge-traefik-1")

    def _wait_for_sites(self) -> None:
        for site in (self.blog, self.wiki):
            until(site.visit, f"{site.name} serves through Traefik", timeout=TIMEOUT, every=0.5)

    def _start_traefik(self) -> None:
        edge = ComposeSite(self.servers, self.old, "edge")
        edge.install_docker(newest=True)
        shutil.copy(find_or_install_program("traefik", "traefik"), self.old.root / "root")
        (self.old.root / "tmp/image.tar").write_bytes(
            archive([busybox_layer()], ["busybox:latest"], {"Env": ["PATH=/bin"]})
        )
        edge.shell("docker load -i /tmp/image.tar")
        project = {"services": {"traefik": _TRAEFIK}, "networks": _NETWORKS}
        (self.old.root / "root/edge/compose.yaml").write_text(json.dumps(project))
        edge.shell("docker network create proxy; docker compose up -d")

    def _start_site(self, name: str) -> ComposeSite:
        project = describe_project() | {"name": name, "networks": _NETWORKS}
        web = project["services"]["web"]
        del web["ports"]
        web["expose"] = [80]
        web["networks"] = ["default", "proxy"]
        web["labels"] = {
            "traefik.enable": "true",
            f"traefik.http.routers.{name}.rule": "Host(`${DOMAIN}`)",
            f"traefik.http.routers.{name}.tls": "true",
        }

        site = ComposeSite(self.servers, self.old, name)
        site.checkout = self.servers.laptop.directory / name
        site.url = f"https://{name}.internal"
        site.shell(f"echo DOMAIN={name}.internal >.env")
        site.start(project)
        return site

    def _point_dns_at(self, host: Host) -> None:
        for site in (self.blog, self.wiki):
            site.curl_options = ("--insecure", "--resolve", f"{site.name}.internal:443:{host.ip}")


@contextmanager
def server_move() -> Iterator[ServerMove]:
    with TemporaryDirectory(dir="/var/tmp") as disks, bare_servers(2, disk=_DISK_SIZE, disks=disks) as servers:
        yield ServerMove(servers)
