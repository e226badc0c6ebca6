"""Takes two servers of each host profile through a user's first hour."""

import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE, OUTSIDE6, LabError
from examples.lab.profiles.conditions import PRIVATE_INTERFACE, PROFILES
from tests.harness.images import BUSYBOX
from tests.harness.pebble import pebble
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
SITE = "shop.example.com"
MIRROR = "mirror.example.com"
PACKAGE_URL = f"http://{MIRROR}:8000/package"
PACKAGE = random.Random(0).randbytes(150_000).hex()  # fills many packets
DOCKERFILE = f"""\
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir /www && timeout 60 wget -qO /www/package {PACKAGE_URL} && test -s /www/package
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-h", "/www"]
"""
COMPOSE_FILE = f"""\
name: shop
services:
  web:
    build: .
    ports: ["8080:80"]
    volumes: ["data:/data"]
    deploy: {{placement: {{constraints: [node.hostname == worker2]}}}}
    x-shoal: {{web: ["{SITE}:80"]}}
volumes:
  data:
"""


@pytest.mark.parametrize("profile", PROFILES)
def test_first_hour(profile: str, tmp_path: Path) -> None:
    with bare_servers(2, profile=profile) as servers, internet(servers, tmp_path) as acme_options:
        laptop = servers.laptop
        logins = [f"admin@{public_address(host)}" for host in servers.hosts]
        options = ["--advertise-addr", PRIVATE_INTERFACE] if profile == "late-private-interface" else []
        laptop.shoal("cluster", "create", *options, *logins)
        laptop.shoal("web", "update", *acme_options)

        write_project(laptop.directory)
        laptop.shoal("up", "--wait")
        assert_site_works(servers)

        run_in_task(servers, "echo first >/data/orders")
        laptop.shoal("volume", "target", "add", "offsite", "nodes:worker1")
        laptop.shoal("volume", "backup", "shop_data", "--to", "offsite")
        run_in_task(servers, "echo second >>/data/orders")

        servers.lab.each(Host.reload_sysctls)
        assert_site_works(servers)

        servers.lab.each(servers.shut_down)
        servers.lab.each(servers.boot)
        assert_site_works(servers)
        assert run_in_task(servers, "cat /data/orders") == "first\nsecond\n"

        laptop.shoal("volume", "restore", "shop_data", "--from", "offsite", "--in-place")
        assert_site_works(servers)
        assert run_in_task(servers, "cat /data/orders") == "first\n"
        until(
            lambda: laptop.try_shoal("status").returncode == 0,
            lambda: f"`status` reports no problem:\n{laptop.try_shoal('status').stdout}",
            timeout=90,
            every=5,
        )


@contextmanager
def internet(servers: Servers, directory: Path) -> Iterator[list[str]]:
    """Run a name server, a package mirror and an ACME CA on the bridge. Yields the options of `web update` for that CA."""
    (directory / "package").write_text(PACKAGE)
    servers.lab.outside(str(BUSYBOX), "httpd", "-p", "8000", "-h", str(directory))

    host = servers.hosts[0]
    bridge = ("nsenter", f"--target={servers.lab.rack.require_init().pid}", "--net", "--")
    with pebble(directory, prefix=bridge, address=OUTSIDE if has_ipv4(host) else OUTSIDE6, dns=53) as ca:
        ca.configure_dns("set-default-ipv4", ip="")
        record_request = "add-a" if has_ipv4(host) else "add-aaaa"
        ca.configure_dns(record_request, host=MIRROR, addresses=[ca.address])
        ca.configure_dns(record_request, host=SITE, addresses=[public_address(host).strip("[]")])

        roots = directory / "roots.pem"
        roots.write_text(ca.roots)
        yield ["--acme", ca.directory, "--acme-roots", str(roots)]


def has_ipv4(host: Host) -> bool:
    return host.profile != "ipv6-only"


def public_address(host: Host) -> str:
    return host.ip if has_ipv4(host) else f"[{host.ip6}]"


def write_project(directory: Path) -> None:
    shutil.copy(BUSYBOX, directory)
    (directory / ".dockerignore").write_text("*\n!busybox\n")
    (directory / "Dockerfile").write_text(DOCKERFILE)
    (directory / "compose.yaml").write_text(COMPOSE_FILE)


def run_in_task(servers: Servers, script: str) -> str:
    host = servers.lab.host("worker2")
    container = host.docker("ps", "--quiet", "--filter", "name=shop_web").strip()
    return host.docker("exec", container, "sh", "-c", script)


def assert_site_works(servers: Servers) -> None:
    def describe_failure() -> str:
        logs = [host.run("tail", "-n", "30", "/var/log/shoald.log") for host in servers.hosts]
        status = servers.laptop.try_shoal("status").stdout
        return "\n".join([f"the site works, but {find_problem(servers)}", status, *logs])

    until(lambda: not find_problem(servers), describe_failure, timeout=90, every=2)


def find_problem(servers: Servers) -> str:
    """Download the package through each server's route and published port, and from within the task."""
    for address in map(public_address, servers.hosts):
        https = curl(servers, "--insecure", "--connect-to", f"::{address}:", f"https://{SITE}/package")
        if https.stdout != PACKAGE or "issuer: CN=Pebble" not in https.stderr:
            return f"HTTPS fails at {address}: {https.stderr}"

        published = curl(servers, f"http://{address}:8080/package")
        if published.stdout != PACKAGE:
            return f"the published port fails at {address}: {published.stderr}"

    try:
        run_in_task(servers, f"timeout 10 wget -qO - {PACKAGE_URL} | cmp - /www/package")
    except LabError as error:
        return f"the task cannot download: {error}"
    return ""


def curl(servers: Servers, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = servers.lab.rack.command(
        "curl", "--silent", "--verbose", "--noproxy", "*", "--max-time", "10", *arguments
    )
    return subprocess.run(command, capture_output=True, text=True, check=False)
