"""Tests that `shoal up` starts each service on the node that has its host path, device or image."""

from pathlib import Path
from tempfile import TemporaryDirectory

from tests.harness.lab import lab
from tests.harness.services import IMAGE
from tests.projects.project import Project, Target

COMPOSE_FILE = f"""
x-app: &app
  image: {IMAGE}
  pull_policy: never
  command: sleep 9999
  stop_signal: SIGKILL
services:
  library: {{<<: *app, volumes: ["/var/lib/photos:/photos", "./config:/config"]}}
  broker: {{<<: *app, volumes: ["state:/state"]}}
  bridge: {{<<: *app, volumes: ["state:/state"], devices: ["/run/stick:/dev/ttyUSB0"], depends_on: [broker]}}
  tracker: {{<<: *app, image: installer-pulled}}
volumes:
  state:
"""


def test_services_start_on_the_node_with_their_items() -> None:
    with lab(1, 1) as hosts, TemporaryDirectory(prefix="shoal-project-", dir="/dev/shm") as home:
        manager, worker = hosts.hosts
        manager.run("mkdir", "/var/lib/photos")
        worker.run("sh", "-ec", "mkdir /var/lib/photos; echo picture >/var/lib/photos/first; mknod /run/stick c 1 3")
        worker.shoal("tag", IMAGE, "installer-pulled")
        project = Project(Target([manager, worker], is_local=False), "home", Path(home, "home"), Path(home))
        project.write({"compose.yaml": COMPOSE_FILE, "config/settings": "text"})

        result = project.try_shoal("up", "--wait")

        assert result.returncode == 0, result.stderr
        for service in ("library", "broker", "bridge", "tracker"):
            assert project.host_of(service) is worker, service
        (note,) = [line for line in result.stderr.splitlines() if "/var/lib/photos" in line]
        assert f"stack home keeps its host data on node {worker.name} (/var/lib/photos)" in note
