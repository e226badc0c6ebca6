"""Tests the daemon settings that provide container defaults and enable experimental features."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from worker.runtime.cgroups import cgroup_hierarchies


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    gateways = ("--host-gateway-ips", "192.0.2.7", "--host-gateway-ips", "2001:db8::7")
    modes = ("--default-ipc-mode", "shareable", "--default-cgroupns-mode", "private")
    with daemon(*gateways, *modes, "--experimental") as started:
        started.docker("load", "-i", str(busybox_archive()))
        yield started


def test_daemon_defaults_apply_unless_container_overrides_them(node: Daemon) -> None:
    inspect = ("inspect", "--format", "{{.HostConfig.IpcMode}} {{.HostConfig.CgroupnsMode}}")
    command = ("busybox", "sh", "-c", "readlink /proc/self/ns/cgroup; grep docker /etc/hosts")
    node.docker("run", "--name", "plain", "--add-host", "docker:host-gateway", *command)
    assert node.docker(*inspect, "plain") == "shareable private\n"
    cgroup_namespace, *hosts = node.docker("logs", "plain").splitlines()
    assert cgroup_namespace != os.readlink("/proc/self/ns/cgroup")
    assert hosts == ["192.0.2.7\tdocker", "2001:db8::7\tdocker"]
    node.docker("create", "--name", "asking", "--ipc", "private", "--cgroupns", "host", "busybox")
    assert node.docker(*inspect, "asking") == "private host\n"


# With cgroup v2, every container has a private cgroup namespace.
@pytest.mark.skipif(cgroup_hierarchies().version == 2, reason="cgroup v1 is not mounted")
def test_privileged_and_old_api_containers_use_host_cgroup_namespace(node: Daemon) -> None:
    inspect = ("inspect", "--format", "{{.HostConfig.CgroupnsMode}}")
    node.docker("create", "--name", "privileged", "--privileged", "busybox")
    assert node.docker(*inspect, "privileged") == "host\n"
    with closing(node.client(version="1.39")) as client:
        old = client.api.create_container("busybox", name="old")["Id"]
    assert node.docker(*inspect, old) == "host\n"


def test_experimental_daemon_supports_squashed_builds(node: Daemon, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM busybox\nRUN readlink /proc/self/ns/cgroup > /a\nRUN touch /b\n")
    command = ["docker", "-H", node.url, "build", "-q", "--squash", "-t", "flat", str(tmp_path)]
    subprocess.run(command, env={**os.environ, "DOCKER_BUILDKIT": "0"}, check=True, timeout=120, capture_output=True)
    assert node.docker("inspect", "--format", "{{len .RootFS.Layers}}", "flat") == "2\n"
    assert node.docker("run", "--rm", "flat", "cat", "/a").strip() != os.readlink("/proc/self/ns/cgroup")
