"""Takes servers of each host profile through a user's first hour, and a development node through a laptop's networks."""

import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE, OUTSIDE6, LabError
from examples.lab.profiles.conditions import PRIVATE_INTERFACE, PROFILES, SMALL_MTU, reload_provider_sysctls
from examples.lab.profiles.laptop import INTERNET, join_wifi, leave_wifi
from tests.harness.images import BUSYBOX
from tests.harness.pebble import pebble
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
# These do not concern the network between servers.
SINGLE_SERVER_PROFILES = ("loopback-resolver", "forwarding-off-on-reload", "sid-programs")
LAPTOP_PROFILES = ("full-tunnel-vpn", "changing-wifi")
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


@pytest.mark.parametrize("profile", [name for name in PROFILES if name not in LAPTOP_PROFILES])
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


def test_development_node_starts_builds_and_serves_under_a_vpn(tmp_path: Path, release_cache: Path) -> None:
    with bare_servers(1, profile="full-tunnel-vpn") as servers, internet(servers, tmp_path, mirror=INTERNET):
        (host,) = servers.hosts
        assert " tun0 " in host.run("ip", "route", "get", INTERNET)
        create_cluster(servers, release_cache, "--dev")
        deploy_development_site(servers)

        host.docker("network", "create", "tests")
        for network in ("bridge", "tests"):
            host.docker("run", "--detach", "--name", network, "--network", network, "shop-web")
        assert_containers_download(host, "shop_web", "bridge", "tests")
        assert curl(servers, f"http://{host.ip}:8080/package").stdout == PACKAGE
        servers.laptop.shoal("status")


def test_containers_follow_a_development_node_to_other_networks(tmp_path: Path, release_cache: Path) -> None:
    with bare_servers(1, profile="changing-wifi") as servers, internet(servers, tmp_path, mirror=INTERNET):
        (host,) = servers.hosts
        create_cluster(servers, release_cache, "--dev")
        join_wifi(host, 1)
        deploy_development_site(servers)
        for network in ("bridge", "host"):
            options = ("--name", network, "--network", network, "--restart", "always")
            host.docker("run", "--detach", *options, "shop-web", "sleep", "infinity")
        host.docker("run", "--detach", "--name", "own", "--dns", "192.0.2.53", "shop-web")
        host.docker("run", "--detach", "--name", "edited", "shop-web")
        host.docker("exec", "edited", "sh", "-c", "echo nameserver 192.0.2.54 >/etc/resolv.conf")
        containers = host.docker("ps", "--quiet")

        leave_wifi(host)
        join_wifi(host, 2)
        assert_containers_download(host, "shop_web", "bridge", "host")
        assert host.docker("exec", "own", "cat", "/etc/resolv.conf") == "nameserver 192.0.2.53\n"
        assert host.docker("exec", "edited", "cat", "/etc/resolv.conf") == "nameserver 192.0.2.54\n"
        assert host.docker("ps", "--quiet") == containers

        servers.shut_down(host)
        servers.boot(host)
        until(lambda: host.answers() and len(host.docker("ps", "--quiet").split()) == 3, "the containers start offline")
        assert not host.run("cat", "/etc/resolv.conf")
        containers = host.docker("ps", "--quiet")

        join_wifi(host, 3)
        assert_containers_download(host, "shop_web", "bridge", "host")
        assert host.docker("ps", "--quiet") == containers


def deploy_development_site(servers: Servers) -> None:
    """Deploy production's compose file, whose hostname does not lead to the laptop."""
    write_project(servers.laptop.directory, task_node=servers.hosts[0].name)
    servers.laptop.shoal("web", "update", "--acme", "https://127.0.0.1:9/directory")
    servers.laptop.shoal("up", "--wait")


def assert_containers_download(host: Host, *names: str) -> None:
    def can_download(container: str) -> bool:
        try:
            host.docker("exec", container, "sh", "-c", f"timeout 5 wget -qO - {PACKAGE_URL} | cmp - /www/package")
        except LabError:
            return False
        return True

    for name in names:
        container = host.docker("ps", "--quiet", "--filter", f"name={name}").strip()
        until(partial(can_download, container), f"container {name} resolves the mirror and downloads from it", every=1)


def create_cluster(servers: Servers, release_cache: Path, *flags: str) -> None:
    """Run `cluster create`. Only the first servers with each Python run pip, and later ones get a copy of its result."""
    first = servers.hosts[0]
    cached = release_cache / (first.root / "usr/bin/python3").readlink().name
    if cached.exists():
        for host in servers.hosts:
            shutil.copytree(cached, host.root / RELEASES, symlinks=True)

    logins = [f"admin@{public_address(host)}" for host in servers.hosts]
    options = ["--advertise-addr", PRIVATE_INTERFACE] if first.profile == "late-private-interface" else []
    servers.laptop.shoal("cluster", "create", *flags, *options, *logins)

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
def internet(servers: Servers, directory: Path, mirror: str = "") -> Iterator[list[str]]:
    """Run a name server, a package mirror and an ACME CA on the bridge. Yields the options of `web update` for that CA.

    With `mirror`, both the mirror and the site resolve to that address.
    """
    (directory / "package").write_text(PACKAGE)
    servers.lab.outside(str(BUSYBOX), "httpd", "-p", "8000", "-h", str(directory))

    host = servers.hosts[0]
    bridge = ("nsenter", f"--target={servers.lab.rack.require_init().pid}", "--net", "--")
    with pebble(directory, prefix=bridge, address=OUTSIDE if has_ipv4(host) else OUTSIDE6, dns=53) as ca:
        ca.configure_dns("set-default-ipv4", ip="")
        record_request = "add-a" if has_ipv4(host) else "add-aaaa"
        ca.configure_dns(record_request, host=MIRROR, addresses=[mirror or ca.address])
        ca.configure_dns(record_request, host=SITE, addresses=[mirror or public_address(host).strip("[]")])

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
