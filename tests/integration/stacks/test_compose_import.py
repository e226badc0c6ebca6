"""Replaces the containers that `docker compose` has started on Shoal. tests/servers imports from a real dockerd."""

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.lab import call_host_api, lab
from tests.harness.plugins import PLUGINS
from tests.projects.project import Project, Target, wait_for_page

COMPOSE_FILE = """
services:
  web:
    image: busybox
    pull_policy: never
    command: httpd -f -h /www
    stop_signal: SIGKILL
    restart: always
    ports: ["8080:80", "127.0.0.1:8081:80"]
    volumes: [data:/data, /anonymous, ./www:/www, ./state.txt:/state.txt]
    deploy: {update_config: {monitor: 1s}}
volumes: {data: }
"""
WRITE_DATA = "echo 1 >/data/a; echo 2 >/anonymous/a; echo 3 >/www/a; echo 4 >/state.txt; chown 70 /www/a /state.txt"
READ_DATA = "hostname; cat /data/a /anonymous/a /www/a /state.txt; stat -c %u /www/a /state.txt"


@pytest.fixture(scope="module")
def host():
    with lab(1, 0) as cluster_lab:
        yield cluster_lab.hosts[0]


@pytest.fixture
def home():
    with TemporaryDirectory(prefix="shoal-project-", dir="/dev/shm") as directory:  # lab hosts have their own /dev/shm
        yield Path(directory)


def test_import_replaces_the_containers_and_keeps_their_data(host, home):
    project = Project(Target([host], is_local=False), "blog", home / "blog", home)
    project.write({"compose.yaml": COMPOSE_FILE, "www/index.html": "first", "state.txt": "initial"})
    shutil.copytree(project.directory, host.root / "tmp/blog")
    compose = ("env", "DOCKER_HOST=unix:///run/shoal/shoal.sock", str(PLUGINS / "docker-compose"))
    host.run(*compose, "-f", "/tmp/blog/compose.yaml", "up", "-d")
    data = host.docker("exec", "blog-web-1", "sh", "-ec", f"{WRITE_DATA}; {READ_DATA}").strip()

    assert "shoal up --import" in project.try_shoal("up", "--wait", "--start-empty").stderr
    assert not call_host_api(host, "/services")

    project.up("--import")
    assert project.exec("web", READ_DATA) == data
    assert "blog-web-1" not in host.docker("ps", "--all")
    [tested] = host.docker("ps", "--quiet", "--filter", "status=exited", "--filter", "name=blog_web").split()
    assert not call_host_api(host, f"/containers/{tested}/json")["HostConfig"]["PortBindings"]
    assert wait_for_page(host, "http://127.0.0.1:8081/a") == "3"
    assert "No changes" in project.shoal("plan")

    project.write({"www/index.html": "second"})
    project.up()
    assert wait_for_page(host, "http://127.0.0.1:8080/") == "second"
    assert project.exec("web", READ_DATA) == data


def test_task_starts_although_a_local_network_has_the_name_of_its_own(host, home):
    project = Project(Target([host], is_local=False), "shop", home / "shop", home)
    project.write({"compose.yaml": "services: {web: {image: busybox, pull_policy: never, command: sleep 999}}"})
    host.docker("network", "create", "shop_default")
    project.shoal("up", "--detach")
    [attachment] = project.running_task("web")["NetworksAttachments"]
    assert attachment["Addresses"][0] in project.exec("web", "ip address")
