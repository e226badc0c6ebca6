"""Tests on three nodes that host paths and the volumes that images declare keep their tasks on one node."""

from pathlib import Path

import pytest

from tests.harness.wait import until
from tests.projects.project import Project

pytestmark = pytest.mark.parametrize("project", ["remote"], indirect=True)


def test_host_path_is_found_by_every_service_and_after_down(project: Project) -> None:
    path = Path("/dev/shm", project.name)  # each lab host has its own /dev/shm
    compose_file = f"""
        services:
          db: {{image: example/app, volumes: ["{path}:/data"]}}
          backup: {{image: example/app, volumes: ["{path}:/data:ro"], deploy: {{replicas: 2}}}}
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    project.exec("db", "echo row >/data/rows")
    assert project.exec("backup", "cat /data/rows") == "row"

    project.compose("down")
    assert project.compose("run", "--rm", "db", "cat", "/data/rows").strip() == "row"
    project.up()
    assert project.exec("db", "cat /data/rows") == "row"


def test_volume_of_an_image_waits_for_a_drained_node_until_it_is_repinned(project: Project) -> None:
    project.write({"compose.yaml": "services: {db: {image: example/database}}"})
    project.up()
    service, home = f"{project.name}_db", project.host_of("db").name
    assert service not in project.shoal("service", "pins")
    project.exec("db", "echo row >/data/rows")
    until(lambda: "anonymous volume /data" in project.shoal("service", "pins"), "the node reports the data")

    def drain_and_wait() -> None:
        project.shoal("node", "update", "--availability", "drain", home)
        until(
            lambda: f"shoal service repin {service}" in project.shoal("service", "ps", "--no-trunc", service),
            "it waits",
        )

    try:
        drain_and_wait()
        project.shoal("node", "update", "--availability", "active", home)
        project.up()
        assert project.exec("db", "cat /data/rows") == "row"

        drain_and_wait()
        other = next(host.name for host in project.target.hosts if host.name != home)
        project.shoal("service", "repin", service, other)
        project.up()
        assert (project.host_of("db").name, project.exec("db", "ls /data")) == (other, "")
    finally:
        project.shoal("node", "update", "--availability", "active", home)


def test_shared_path_does_not_pin(project: Project) -> None:
    path = Path("/dev/shm", project.name)
    project.write({"compose.yaml": f"services: {{web: {{image: example/app, volumes: ['{path}:/data'], scale: 3}}}}"})
    project.shoal("swarm", "update", "--shared-paths", str(path))
    try:
        project.up()
        nodes = project.shoal("service", "ps", "--format", "{{.Node}}", f"{project.name}_web").split()
        assert len(set(nodes)) == 3
    finally:
        project.shoal("swarm", "update", "--shared-paths", "")
