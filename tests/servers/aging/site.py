"""Provides three bare servers, a laptop with a checkout of the tutorial's gallery, and stand-ins for the internet's services."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from examples.lab.cluster import MANAGER_TIMEOUT
from examples.lab.host import Host
from examples.lab.layout import OUTSIDE, LabError
from examples.lab.processes import load_factor
from tests.harness.lab import call_host_api
from tests.harness.pebble import Pebble, pebble
from tests.harness.servers import Servers, bare_servers
from tests.projects.gallery import Checkout, serve_images, use_mirror
from tests.projects.standin_images import nginx_image
from tests.servers.aging.guide import Guide

DOMAIN = "gallery.example.com"
MAX_SERVERS = 3
GIT_PORT = 8000
WEBHOOK_PORT = 8001
_REPOSITORY = "s3:https://s3.example.com/backups"
_PROJECT_FILES = "$(ls -d .gitignore app initdb nginx.conf compose*.yaml admins.htpasswd 2>/dev/null || true)"
_WEBHOOK = "#!/bin/sh\nhead -c $CONTENT_LENGTH >/dev/null\nprintf '\\r\\nok'\n"


class CheckFailed(AssertionError):
    """The cluster does not behave as the manual says."""


def expect_text(text: str, output: str) -> None:
    if text not in output:
        raise CheckFailed(f"expected {text!r} in:\n{output}")


@dataclass
class History:
    """Records what the admin has done. The prerequisites of the procedures depend on nothing else."""

    counts: Counter[str] = field(default_factory=Counter)  # by procedure
    server_count: int = 0
    manager_count: int = 1
    last_deploy: str = ""  # the procedure that last deployed the gallery
    is_database_replicated: bool = False

    def has_done(self, *procedures: str) -> bool:
        return all(self.counts[name] for name in procedures)


class Site:
    def __init__(self, servers: Servers, ca: Pebble, repository: Path) -> None:
        self.servers = servers
        self.ca = ca
        self.history = History()
        self.members: list[Host] = []
        self.database_path = "postgres"
        self.has_domain = False
        self.directory = Checkout(servers, "gallery").directory
        self._repository = repository
        (self.directory / ".env").unlink()

    @property
    def running(self) -> list[Host]:
        return [host for host in self.members if host.init is not None]

    # The manual

    def guide(self, page: str, addresses: Mapping[str, str] | None = None, directory: Path | None = None) -> Guide:
        """Return a reader on the laptop. `addresses` says which of the lab's servers the page's examples stand for."""
        addresses = {
            _REPOSITORY: str(self._repository),
            "https://git.example.com": f"http://{OUTSIDE}:{GIT_PORT}",
            "https://hooks.example.com": f"http://{OUTSIDE}:{WEBHOOK_PORT}/cgi-bin",
            "./postgres": f"./{self.database_path}",
            "path.postgres": f"path.{self.database_path}",
            **(addresses or {}),
        }
        path = "docs/tutorial.md" if page == "tutorial" else f"docs/guides/{page}.md"
        return Guide(self.servers.lab, path, str(directory or self.directory), self.servers.laptop.command, addresses)

    def run(self, script: str) -> str:
        """Run commands that a guide describes in prose, in the checkout."""
        return self.guide("tutorial").run(script)

    def commit(self) -> None:
        author = "-c user.name=me -c user.email=me@example.com"
        self.run(f"git add {_PROJECT_FILES}; git {author} commit -q --allow-empty -m change")

    def push(self) -> None:
        self.commit()
        self.run("git update-server-info")  # publishes the branch to clients that fetch over HTTP

    # The internet

    def start_web_servers(self) -> None:
        """Serve the checkout's repository and a webhook on the lab's bridge, until the lab stops."""
        self.run("git init -q -b main; mkdir -p ../www/cgi-bin; ln -s $PWD/.git ../www/gallery.git")
        webhook = self.directory.parent / "www/cgi-bin/shoal"
        webhook.write_text(_WEBHOOK)
        webhook.chmod(0o755)
        for port in (GIT_PORT, WEBHOOK_PORT):
            self.run(f"busybox httpd -p {OUTSIDE}:{port} -h ../www >/dev/null 2>&1")

    def set_members(self, members: list[Host]) -> None:
        """Record the cluster's servers, and point the domain at them, for the CA and for the laptop's curl."""
        self.members = members
        self.history.server_count = len(members)
        self.ca.configure_dns("clear-a", host=f"{DOMAIN}.")
        self.ca.configure_dns("add-a", host=f"{DOMAIN}.", addresses=[host.ip for host in members])

        curl = self.servers.laptop.directory / "bin/curl"
        options = f"--insecure --noproxy '*' --resolve {DOMAIN}:443:{members[0].ip}"
        curl.write_text(f'#!/bin/sh\nexec {shutil.which("curl")} {options} "$@"\n')
        curl.chmod(0o755)

    def reinstall(self, host: Host) -> None:
        """Replace a server with a new one that has the same address."""
        host.erase_disk()
        self.servers.boot(host)
        _use_test_dns(host)
        use_mirror(host)

    def outside(self, *command: str) -> list[str]:
        """Return a command line that runs `command` on the lab's bridge."""
        return ["nsenter", f"--net=/proc/{self.servers.lab.rack.require_init().pid}/ns/net", "--", *command]

    # The cluster, as its API shows it. These raise LabError.

    def managers(self) -> list[Host]:
        return [host for host in self.running if self.call("/info", host)["Swarm"]["ControlAvailable"]]

    def _first_manager(self) -> Host:
        managers = self.managers()
        if not managers:
            raise LabError("no manager responds")
        return managers[0]

    def call(self, path: str, host: Host | None = None, **options: Any) -> Any:
        return call_host_api(host or self._first_manager(), path, timeout=MANAGER_TIMEOUT * load_factor(), **options)

    def volumes(self) -> list[dict[str, Any]]:
        return self.call("/shoal/v1/cluster/volumes")

    def database_volume(self) -> dict[str, Any]:
        return next(volume for volume in self.volumes() if volume["Name"] == f"gallery_path.{self.database_path}")

    def primary(self) -> Host:
        return self.servers.lab.host(self.database_volume()["Home"])

    def daemon_log(self, host: Host) -> str:
        log = host.disk / "tmp/server/var/log/shoald.log"
        return log.read_text(errors="replace") if log.exists() else ""


def _use_test_dns(host: Host) -> None:
    (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\n")


@contextmanager
def lab_site() -> Iterator[Site]:
    """Start the servers of a cluster that is not created yet. A directory that all of them see stands in for S3."""
    with bare_servers(MAX_SERVERS) as servers, TemporaryDirectory(prefix="shoal-aging-", dir="/var/tmp") as offsite:
        bridge = ("nsenter", f"--net=/proc/{servers.lab.rack.require_init().pid}/ns/net", "--")
        with pebble(servers.laptop.directory, prefix=bridge, address=OUTSIDE, dns=53) as ca:
            for host in servers.hosts:
                _use_test_dns(host)
            serve_images(servers, {"library/nginx:1.29": nginx_image()})

            site = Site(servers, ca, Path(offsite, "backups"))
            site.start_web_servers()
            yield site
