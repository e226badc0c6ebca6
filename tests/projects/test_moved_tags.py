"""Tests, through a mirror of Docker Hub, which services follow a tag that has moved."""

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


def deploy(project: Project, *flags: str) -> str:
    """Deploy and return the notes."""
    result = project.try_shoal("up", "--wait", *flags)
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
    assert "`shoal up --pull always --no-deps db" in notes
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


def test_image_of_any_publisher_is_kept_even_if_the_stack_is_not_strict(hub: Lab, project: Project) -> None:
    image = "example/forge"
    write_services(
        project,
        db=f"image: {image}, volumes: ['data:/data'], environment: [MODE]",
        bound=f"image: {image}, volumes: ['/dev/shm/forge:/data']",
        web=f"image: {image}",
    )
    project.shoal("stack", "strict", "off")
    for version in (1, 2):
        publish(hub, image, version)
        notes = deploy(project)
    assert "`shoal up --pull always --no-deps db" in notes
    assert project.try_shoal("plan").returncode == 0
    assert project.compose("run", "--rm", "web", "sh", "-c", "echo $VERSION") == "1"
    project.shoal("env", "set", "MODE=1", "--apply")
    project.shoal("rollback", "--to", "1")
    assert versions(project, "db", "bound", "web") == [1, 1, 1]

    project.compose("down")
    deploy(project, "--yes")
    assert versions(project, "db", "bound", "web") == [1, 1, 1]

    deploy(project, "--pull", "always")
    assert versions(project, "db", "bound", "web") == [2, 2, 2]
