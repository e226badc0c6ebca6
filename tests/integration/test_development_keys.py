"""Tests the compose keys that only a development node accepts, with real namespaces and mounts."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.errors import Conflict
from common.settings import DaemonSettings
from shoal.install.single_node_stacks import check_stacks_run_without_dev
from tests.harness.daemon import Daemon, daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop
from tests.harness.wait import until

IDLE = {**BUSYBOX, "command": "sleep 999"}
SERVER = {**BUSYBOX, "command": ["sh", "-c", "echo hello >/index.html; exec httpd -f -h /"]}


@pytest.fixture
def shoald() -> Iterator[Daemon]:
    with daemon(*DEVELOPMENT_FLAGS, start=False) as started:
        yield started


@pytest.fixture
def laptop(shoald: Daemon, tmp_path: Path) -> Laptop:
    installed = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
    installed.install()
    return installed


def check_no_dev(shoald: Daemon) -> None:
    check_stacks_run_without_dev(DaemonSettings(hosts=[shoald.url]))


def test_projects_and_containers_share_an_external_bridge_network(shoald: Daemon, laptop: Laptop) -> None:
    projects = {
        "api": {"api": {**SERVER, "networks": ["shared"], "ports": ["8000:80"]}},
        "ui": {"ui": {**IDLE, "networks": ["default", "shared"]}, "db": SERVER},
    }
    for name, services in projects.items():
        project = {"services": services, "networks": {"shared": {"external": True}}}
        laptop.write(f"{name}/compose.yaml", json.dumps(project))
    check_no_dev(shoald)
    shoald.docker("network", "create", "shared")
    for name in projects:
        laptop.run(name, "up", "-d")

    laptop.wait_for_page("hello")
    until(lambda: laptop.succeeds("ui", "exec", "-T", "ui", "wget", "-qO-", "db"), "ui reaches its own project")
    assert laptop.run("ui", "exec", "-T", "ui", "wget", "-qO-", "api") == "hello"
    assert "hello" in shoald.docker("run", "--rm", "--network", "shared", "busybox", "wget", "-qO-", "api")
    with pytest.raises(Conflict, match="api: api has networks: shared\n  ui: ui has networks: shared"):
        check_no_dev(shoald)
