"""Takes servers of each host profile through a user's first hour."""

import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE, OUTSIDE6, LabError
from examples.lab.profiles.conditions import PRIVATE_INTERFACE, PROFILES, SMALL_MTU, reload_provider_sysctls
from tests.harness.images import BUSYBOX
from tests.harness.pebble import pebble
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
# These do not concern the network between servers.
SINGLE_SERVER_PROFILES = ("loopback-resolver", "forwarding-off-on-reload", "sid-programs")
RELEASES = "opt/shoal/releases"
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
    deploy: {{placement: {{constraints: [node.hostname == $TASK_NODE]}}}}
    x-shoal: {{web: ["{SITE}:80"]}}
volumes:
  data:
"""


@pytest.fixture(scope="module")
def release_cache(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("releases")


@pytest.mark.parametrize("profile", PROFILES)
def test_first_hour(profile: str, tmp_path: Path, release_cache: Path) -> None:
    count = 1 if profile in SINGLE_SERVER_PROFILES else 2
    with bare_servers(count, profile=profile) as servers, internet(servers, tmp_path) as acme_options:
        laptop = servers.laptop
        create_cluster(servers, release_cache)
        laptop.shoal("web", "update", *acme_options)

        write_project(laptop.directory, task_node=servers.hosts[-1].name)
        laptop.shoal("up", "--wait")
        assert_site_works(servers)

        run_in_task(servers, "echo first >/data/orders")
        laptop.shoal("volume", "target", "add", "offsite", "nodes:worker1")
        laptop.shoal("volume", "backup", "shop_data", "--to", "offsite")
        run_in_task(servers, "echo second >>/data/orders")

        servers.lab.each(exercise_profile)
        assert_site_works(servers)

        mtus = list_task_mtus(servers)
        servers.lab.each(servers.shut_down)
        servers.lab.each(servers.boot)
        assert_site_works(servers)
        assert run_in_task(servers, "cat /data/orders") == "first\nsecond\n"
        until(lambda: list_task_mtus(servers) == mtus, f"the task's MTUs are {mtus} again", every=2)

        laptop.shoal("volume", "restore", "shop_data", "--from", "offsite", "--in-place")
        assert_site_works(servers)
        assert run_in_task(servers, "cat /data/orders") == "first\n"
        until(
            lambda: laptop.try_shoal("status").returncode == 0,
            lambda: f"`status` reports no problem:\n{laptop.try_shoal('status').stdout}",
            timeout=90,
            every=5,
        )


def create_cluster(servers: Servers, release_cache: Path) -> None:
    """Run `cluster create`. Only the first servers with each Python run pip, and later ones get a copy of its result."""
    first = servers.hosts[0]
    cached = release_cache / (first.root / "usr/bin/python3").readlink().name
    if cached.exists():
        for host in servers.hosts:
            shutil.copytree(cached, host.root / RELEASES, symlinks=True)

    logins = [f"admin@{public_address(host)}" for host in servers.hosts]
    options = ["--advertise-addr", PRIVATE_INTERFACE] if first.profile == "late-private-interface" else []
    servers.laptop.shoal("cluster", "create", *options, *logins)

    if not cached.exists():
        shutil.copytree(first.root / RELEASES, cached, symlinks=True)


def exercise_profile(host: Host) -> None:
    """Trigger the profile's condition, and assert that it holds."""
    advertised = host.docker("info", "--format", "{{.Swarm.NodeAddr}}").strip()
    match host.profile:
        case "hairpin-nat":
            assert advertised == host.ip
            assert host.private_ip in host.run("ip", "route", "get", advertised)
            host.run("bash", "-c", f": </dev/tcp/{advertised}/22")
        case "late-private-interface":
            assert f" {advertised}/" in host.run("ip", "address", "show", PRIVATE_INTERFACE)
        case "small-mtu":
            with pytest.raises(LabError):
                host.lab.outside(str(BUSYBOX), "ping", "-c", "1", "-W", "1", "-s", str(SMALL_MTU), host.ip)
        case "ipv6-only":
            assert not host.run("ip", "-4", "route", "show", "default")
        case "loopback-resolver":
            assert host.run("cat", "/etc/resolv.conf") == "nameserver 127.0.0.1\n"
        case "forwarding-off-on-reload":
            assert "ip_forward = 0" in reload_provider_sysctls(host)
        case "sid-programs":
            assert "sudo-rs" in host.run("sh", "-c", "sudo --version 2>&1")
            assert "uutils" in host.run("ls", "--version")


def list_task_mtus(servers: Servers) -> list[str]:
    return sorted(run_in_task(servers, "cat /sys/class/net/eth*/mtu").split())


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


def write_project(directory: Path, task_node: str) -> None:
    (directory / ".env").write_text(f"TASK_NODE={task_node}\n")
    shutil.copy(BUSYBOX, directory)
    (directory / ".dockerignore").write_text("*\n!busybox\n")
    (directory / "Dockerfile").write_text(DOCKERFILE)
    (directory / "compose.yaml").write_text(COMPOSE_FILE)


def run_in_task(servers: Servers, script: str) -> str:
    host = servers.hosts[-1]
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
