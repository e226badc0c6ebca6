"""Tests, through a mirror of Docker Hub, which services follow a tag that has moved."""

import os
from collections.abc import Iterator

import pytest

from examples.lab.hosts import Lab
from tests.harness.images import archive, busybox_layer
from tests.harness.lab import lab
from tests.projects.mirror import MIRROR_URL, publish_images, start_mirror
from tests.projects.project import Project, Target

pytestmark = pytest.mark.parametrize("project", ["remote"], indirect=True)


@pytest.fixture(scope="module")
def hub() -> Iterator[Lab]:
    with lab(1, 0, "--registry-mirrors", MIRROR_URL) as started:
        start_mirror(started, {})
        yield started


@pytest.fixture(scope="module")
def targets(hub: Lab) -> dict[str, Target]:
    return {"remote": Target(hub.hosts, is_local=False)}


def publish(hub: Lab, name: str, version: int, **settings: object) -> None:
    config = {"Cmd": ["sleep", "9999"], "StopSignal": "SIGKILL", "Env": ["PATH=/bin", f"VERSION={version}"], **settings}
    publish_images(hub, {f"{name}:latest": archive([busybox_layer()], [], config)})


def deploy(project: Project, *flags: str, answer: str = "") -> str:
    """Deploy and return the notes. With an `answer`, the command runs on a terminal."""
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, f"{answer}\n".encode())
        result = project.try_shoal("up", "--wait", *flags, terminal=terminal if answer else None)
    finally:
        os.close(keyboard)
        os.close(terminal)
    assert result.returncode == 0, result.stderr
    return result.stderr


def versions(project: Project, *services: str) -> list[int]:
    return [int(project.exec(service, "echo $VERSION")) for service in services]


def write_services(project: Project, **services: str) -> None:
    fast = "deploy: {update_config: {monitor: 100ms}}"
    entries = ", ".join(f"{key}: {{{definition}, {fast}}}" for key, definition in services.items())
    project.write({"compose.yaml": f"services: {{{entries}}}\nvolumes: {{data: {{}}, other: {{}}}}"})


def test_official_image_with_data_is_kept_until_a_pull(hub: Lab, project: Project) -> None:
    write_services(
        project,
        db="image: store, volumes: ['data:/data']",
        bound="image: store, volumes: ['/dev/shm/store:/data']",
        cache="image: cache",
        eager="image: store, volumes: ['other:/data'], pull_policy: always",
        web="image: store",
    )
    for version in (1, 2):
        publish(hub, "library/store", version)
        publish(hub, "library/cache", version, Volumes={"/data": {}})
        notes = deploy(project)
    assert versions(project, "db", "bound", "cache", "eager", "web") == [1, 1, 1, 2, 1]
    assert "`shoal up --pull always db" in notes
    assert "service eager: store:latest has moved from" in notes
    assert project.try_shoal("plan").returncode == 0
    assert project.compose("run", "--rm", "db", "sh", "-c", "echo $VERSION") == "1"

    project.compose("down")
    deploy(project)
    assert versions(project, "db", "bound") == [1, 1]

    project.compose("pull", "db")
    deploy(project)
    assert versions(project, "db") == [2]

    project.shoal("rollback")
    deploy(project)
    assert versions(project, "db") == [1]

    deploy(project, "--pull", "always", "db")
    assert versions(project, "db", "bound") == [2, 1]


def test_other_image_with_data_is_followed_unless_the_user_declines(hub: Lab, project: Project) -> None:
    write_services(project, db="image: example/store, volumes: ['data:/data']", web="image: example/store")
    for version in (1, 2):
        publish(hub, "example/store", version)
        notes = deploy(project)
    assert "service db: example/store:latest has moved from" in notes

    publish(hub, "example/store", 3)
    deploy(project, answer="n")
    assert versions(project, "db", "web") == [2, 2]
    deploy(project, answer="y")
    assert versions(project, "db", "web") == [3, 3]


def test_strict_stack_keeps_a_data_store_of_another_publisher(hub: Lab, project: Project) -> None:
    image = "example/pgvector"
    write_services(
        project,
        db=f"image: {image}, volumes: ['data:/data'], environment: [MODE]",
        bound=f"image: {image}, volumes: ['/dev/shm/pgvector:/data']",
        web=f"image: {image}",
    )
    for version in (1, 2):
        publish(hub, image, version)
        notes = deploy(project)
    assert "shoal stack strict on" in notes

    project.shoal("stack", "strict", "on")
    publish(hub, image, 3)
    assert "`shoal up --pull always db" in deploy(project)
    assert project.try_shoal("plan").returncode == 0
    assert project.compose("run", "--rm", "web", "sh", "-c", "echo $VERSION") == "2"
    project.shoal("env", "set", "MODE=1", "--apply")
    project.shoal("rollback")
    assert versions(project, "db", "bound", "web") == [2, 2, 2]

    project.compose("down")
    deploy(project, "--yes")
    deploy(project, answer="n")
    assert versions(project, "db", "bound", "web") == [2, 2, 2]

    assert "strict" not in deploy(project, answer="y")
    assert versions(project, "db") == [3]
    publish(hub, image, 4)
    deploy(project, "--pull", "always")
    assert versions(project, "db") == [4]
