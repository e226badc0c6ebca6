"""Tests that the wheel installs on Debian 13 with one command and that the getting-started steps work."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.netns import Host, host, in_namespace
from tests.harness.wait import until
from tests.release.distributions import debian
from tests.release.distributions.debian import Machine

CGROUP = "/shoal-distributions"
IMPORT_IMAGE_SCRIPT = """
mkdir -p /tmp/image/bin /tmp/context
cp "$(command -v busybox)" /tmp/image/bin/
for applet in sh echo httpd; do ln -s busybox /tmp/image/bin/$applet; done
tar -C /tmp/image -c . | shoal import - box
"""
DOCKERFILE = 'FROM box\nRUN echo built here > /index.html\nCMD ["httpd", "-f", "-p", "80", "-h", "/"]\n'
STACK = 'services: {web: {image: "localhost:5000/web", ports: ["8081:80"]}}\n'


@pytest.fixture(scope="module")
def root() -> Path:
    """Build the root file system before the test enters a network namespace that cannot reach package registries."""
    rootfs = debian.ensure_rootfs("trixie")
    debian.install(rootfs)
    return rootfs


@pytest.fixture(scope="module")
def network_host(root: Path) -> Iterator[Host]:
    with host() as instance:
        yield instance


@pytest.fixture(scope="module")
def debian_machine(root: Path, network_host: Host) -> Iterator[Machine]:
    with debian.machine(root, network_host) as machine:
        shoald = machine.start("shoald", "--cgroup-parent", CGROUP)
        until(lambda: "Server" in machine.run("sh", "-c", "shoal version || true"), "shoald responds")
        yield machine
        remove_containers = "shoal ps --all --quiet | xargs --no-run-if-empty shoal rm --force"
        machine.run("sh", "-c", f"shoal stack rm st; shoal service rm web; {remove_containers}")
        machine.run("pkill", "--exact", "shoald")
        shoald.wait(30)
        debian.remove_cgroup(CGROUP)


def test_setup_reports_nothing_missing(debian_machine: Machine) -> None:
    assert "Missing" not in debian_machine.run("shoald", "setup")
    assert "shoal:" in debian_machine.run("cat", "/etc/group")


def test_systemd_unit_is_valid(debian_machine: Machine) -> None:
    write = (
        "import shoal.__main__; from shoal.install import steps; "
        "steps._write(steps.UNIT_FILE, steps.render_systemd_unit(steps.shoald_path()))"
    )
    debian_machine.run("python", "-c", write)
    debian_machine.run("systemd-analyze", "verify", "shoald.service")


def test_run_build_push_and_deploy_on_fresh_install(debian_machine: Machine, network_host: Host) -> None:
    debian_machine.run("sh", "-ec", IMPORT_IMAGE_SCRIPT)
    assert debian_machine.run("shoal", "run", "--rm", "box", "echo", "hello") == "hello\n"
    debian_machine.run("sh", "-c", "cat > /tmp/context/Dockerfile", stdin=DOCKERFILE)
    debian_machine.run("shoal", "build", "--tag", "localhost:5000/web", "/tmp/context")
    debian_machine.run("shoal", "push", "localhost:5000/web")
    debian_machine.run(
        "shoal", "service", "create", "--name", "web", "--replicas", "2", "--publish", "8080:80", "localhost:5000/web"
    )
    debian_machine.run("sh", "-c", "cat > /tmp/stack.yml", stdin=STACK)
    debian_machine.run("shoal", "stack", "deploy", "--detach=false", "--compose-file", "/tmp/stack.yml", "st")
    for port in (8080, 8081):
        url = f"http://{network_host.address}:{port}/"
        assert debian_machine.run("busybox", "wget", "-q", "-O", "-", url) == "built here\n"
        assert in_namespace(network_host.outside, "curl", "-sS", "--max-time", "10", url) == "built here\n"
    assert debian_machine.run("shoal", "network", "doctor") == "No differences on 1 node.\n"
