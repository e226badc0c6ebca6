"""Tests what an imported stack needs to run on another node."""

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import lab, service_containers
from tests.harness.plugins import PLUGINS
from tests.projects.project import Project, Target

COMPOSE_FILE = """
x-app: &app
  image: myapp:1
  pull_policy: never
  command: sleep 9999
  stop_signal: SIGKILL
  restart: always
  deploy: {update_config: {monitor: 1s}}
services:
  free: *app
  reader: {<<: *app, volumes: ["/tmp/www:/www:ro"]}
"""


def test_local_image_follows_a_drain_and_a_read_only_path_waits_for_a_repin() -> None:
    with lab(1, 1) as hosts, TemporaryDirectory(prefix="shoal-project-", dir="/dev/shm") as home:
        old, new = hosts.hosts
        image = hosts.folder.path / "myapp.tar"
        image.write_bytes(archive([busybox_layer(), layer({"app": b""})], ["myapp:1"], {"Env": ["PATH=/bin"]}))
        old.shoal("load", "-i", str(image))
        old.run("mkdir", "/tmp/www")
        project = Project(Target([old], is_local=False), "blog", Path(home, "blog"), Path(home))
        project.write({"compose.yaml": COMPOSE_FILE})
        shutil.copytree(project.directory, old.root / "tmp/blog")
        compose = ("env", "DOCKER_HOST=unix:///run/shoal/shoal.sock", str(PLUGINS / "docker-compose"))
        old.run(*compose, "-f", "/tmp/blog/compose.yaml", "up", "-d")
        old.run(*compose, "-f", "/tmp/blog/compose.yaml", "stop")

        project.up("--import")
        project.up("--scale", "reader=2")
        assert len(service_containers(old, "blog_reader")) == 2

        old.shoal("node", "update", "--availability", "drain", old.name)
        hosts.cluster.until(lambda: service_containers(new, "blog_free"), "the image reaches the other node")
        tasks = ("service", "ps", "--no-trunc", "blog_reader")
        hosts.cluster.until(lambda: "host path /tmp/www is on" in old.shoal(*tasks), "the reader waits")
        assert not service_containers(new, "blog_reader")

        old.shoal("service", "repin", "blog_reader", new.name)
        hosts.cluster.until(lambda: len(service_containers(new, "blog_reader")) == 2, "the reader has moved")
