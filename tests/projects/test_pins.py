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


def drain_until_moved(project: Project) -> None:
    service = f"{project.name}_db"
    source = project.host_of("db").name

    def runs_elsewhere() -> bool:
        tasks = project.shoal("service", "ps", "--format", "{{.Node}} {{.CurrentState}}", service).splitlines()
        return any(" Running" in task and not task.startswith(f"{source} ") for task in tasks)

    project.shoal("node", "update", "--availability", "drain", source)
    try:
        until(runs_elsewhere, "the task has moved")
    finally:
        project.shoal("node", "update", "--availability", "active", source)


def test_volume_of_an_image_moves_on_a_drain_but_not_on_a_repin(project: Project) -> None:
    compose_file = """
        services:
          db:
            image: example/database
            stop_signal: SIGTERM
            entrypoint: [sh, -c, "trap 'echo saved >>/data/dump; exit' TERM; sleep 9999 & wait"]
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    service = f"{project.name}_db"
    assert service not in project.shoal("service", "pins")

    drain_until_moved(project)  # the volume is empty until the task stops
    assert project.exec("db", "cat /data/dump") == "saved"
    drain_until_moved(project)
    assert project.exec("db", "cat /data/dump").split() == ["saved", "saved"]
    until(lambda: "anonymous volume /data" in project.shoal("service", "pins"), "the node reports the data")

    home = project.host_of("db").name
    other = next(host.name for host in project.target.hosts if host.name != home)
    project.shoal("service", "repin", service, other)
    project.up()
    assert (project.host_of("db").name, project.exec("db", "ls /data")) == (other, "")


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
