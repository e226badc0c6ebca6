"""A service without `build` that names the image of a service with `build` runs the built image."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.compose.find import ComposeProject
from cli.develop import session
from cli.show.status_area import StatusLines
from cli.stack.build import images
from cli.stack.checkout.checkout import Checkout
from cli.stack.commit.request import build_deployment
from cli.stack.deployed.stack import DeployedStack
from common.composefile.load import MergedComposeFiles
from tests.unit.cli.fake import NO_OTHER_SERVICES

NODE: Any = SimpleNamespace(
    client=None,
    registry="r:5000",
    is_only_node=True,
    confines_images=False,
    is_development=False,
    fetch_build_platforms=lambda *_: {"Nodes": [], "Services": {}},
    find_local_node=lambda _: None,
    receives_project_paths=lambda *_: False,
)
DIGEST = "sha256:" + "1" * 64
BUILT_IMAGE = ("r:5000/app:latest", DIGEST)


@pytest.fixture(autouse=True)
def fake_builder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images, "validate_project", lambda *_, **__: {})
    monkeypatch.setattr(images._ProjectBuilder, "_build", lambda *_: "id")
    monkeypatch.setattr(images, "_push_image", lambda _, image, *__: (image, DIGEST))
    monkeypatch.setattr(images, "resolve_image_digest", lambda *_: {"Digest": DIGEST})


def make_project(web: dict[str, Any], worker_image: str, only: tuple[str, ...] = ()) -> ComposeProject:
    services = {"web": {"build": ".", **web}, "worker": {"image": worker_image}}
    return ComposeProject(
        "shop", MergedComposeFiles({"services": services, "volumes": {}, "secrets": {}, "configs": {}}, ""), only
    )


def deployed_image(body: dict[str, Any], service: str) -> tuple[str, str | None]:
    return body["Project"]["services"][service]["image"], body["Images"].get(service, {}).get("Digest")


def encode(project: ComposeProject, built: dict[str, tuple[str, str]]) -> dict[str, Any]:
    checkout = Checkout(project)
    return build_deployment(checkout, DeployedStack(NODE, checkout), built)


def build_and_deploy(project: ComposeProject) -> dict[str, Any]:
    return encode(project, images.build_project_images(NODE, project, StatusLines(())))


@pytest.mark.parametrize(
    ("web", "worker_image"),
    [
        ({"image": "app"}, "app"),
        ({"image": "app"}, "docker.io/library/app:latest"),
        ({"image": "example.com/app:2"}, "example.com/app:2"),
        ({}, "shop-web"),
        ({"build": {"context": ".", "tags": ["other:1"]}}, "other:1"),
    ],
)
def test_service_runs_image_built_by_another(web: dict[str, Any], worker_image: str) -> None:
    body = build_and_deploy(make_project(web, worker_image))
    assert deployed_image(body, "worker") == deployed_image(body, "web")
    assert deployed_image(body, "worker")[1] == DIGEST


@pytest.mark.parametrize("worker_image", ["app:2", "example.com/app", f"app@{DIGEST}", "Not Valid"])
def test_other_images_are_not_replaced(worker_image: str) -> None:
    body = build_and_deploy(make_project({"image": "app"}, worker_image))
    assert deployed_image(body, "worker") == (worker_image, None)


def test_deploying_only_the_consumer_uses_the_built_image() -> None:
    project = make_project({"image": "app"}, "app", only=("worker",))
    for body in (build_and_deploy(project), encode(project, images.find_built_images(NODE, project))):
        assert (deployed_image(body, "worker"), body["Only"]) == (BUILT_IMAGE, ["worker"])


def test_service_mounts_image_built_by_another() -> None:
    project = make_project({"image": "app"}, "busybox", only=("worker",))
    mounts = [{"type": "image", "source": name, "target": f"/{name}"} for name in ("app", "other")]
    project.compose["services"]["worker"]["volumes"] = mounts
    volumes = build_and_deploy(project)["Project"]["services"]["worker"]["volumes"]
    assert [volume["source"] for volume in volumes] == ["@".join(BUILT_IMAGE), "other"]


@pytest.mark.parametrize(("only", "updated"), [((), ["web", "worker"]), (("web",), ["web"])])
def test_watch_rebuild_updates_selected_consumers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, only: tuple[str, ...], updated: list[str]
) -> None:
    bodies: list[dict[str, Any]] = []
    monkeypatch.setattr(session, "DeployTargetNode", lambda _: NODE)
    monkeypatch.setattr(DeployedStack, "require_selection", lambda _: NO_OTHER_SERVICES)
    monkeypatch.setattr(session, "DeploymentMonitor", lambda *_: None)
    monkeypatch.setattr("cli.stack.pipeline.DeploymentSender.commit", lambda _, body: bodies.append(body))
    monkeypatch.setattr("cli.stack.pipeline.DeploymentSender.predict_stops", lambda *_: [])
    web = {"image": "app", "build": str(tmp_path), "develop": {"watch": [{"action": "rebuild", "path": str(tmp_path)}]}}
    with session.FileWatchSession(NODE.client, make_project(web, "app", only), quiet=True) as develop:
        develop._rebuild(["web"])
    (body,) = bodies
    assert body["Only"] == updated
    assert [deployed_image(body, name) for name in updated] == [BUILT_IMAGE] * len(updated)


def test_whole_deploy_names_no_service() -> None:
    """--no-recreate narrows the request afterward, which must not let the missing services follow a kept tag."""
    assert build_and_deploy(make_project({}, "kong"))["Dependencies"] == ["web", "worker"]
