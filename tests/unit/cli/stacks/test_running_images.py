"""Tests which image a command that builds nothing uses after a rollback."""

from typing import Any

import pytest

from cli.compose.find import ComposeProject
from cli.stack.build import running_images
from common.composefile.load import MergedComposeFiles

APP = "r:5000/app:latest"
GOOD, BAD, NEW = ("sha256:" + digit * 64 for digit in "123")
Image = tuple[str, str]


class DeployedStack:
    """Serves a stack with one revision for each image in `history`, whose services run the images in `running`."""

    def __init__(self, history: list[Image], **running: str) -> None:
        self.revisions = [
            {
                "Project": {"services": {key: {"image": name} for key in running}},
                "Images": {key: {"Digest": digest} for key in running},
            }
            for name, digest in history
        ]
        self.services = [
            {"Spec": {"Name": f"shop_{key}", "TaskTemplate": {"ContainerSpec": {"Image": image}}}}
            for key, image in running.items()
        ]

    def get(self, path: str, **_: object) -> Any:
        return self.services if path == "/services" else {"Revisions": self.revisions}


def choose(stack: Any, built: dict[str, Image], **services: dict[str, str]) -> dict[str, Image]:
    project = ComposeProject("shop", MergedComposeFiles({"services": services}, ""), [])
    return running_images.replace_rolled_back_images(stack, project, built)


@pytest.mark.parametrize("history", [[GOOD, BAD], [GOOD, BAD, GOOD]], ids=["automatic", "manual"])
def test_rolled_back_build_is_replaced(history: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    stack = DeployedStack([(APP, digest) for digest in history], web=f"{APP}@{GOOD}")
    assert choose(stack, {"web": (APP, BAD)}, web={"build": "."}) == {"web": (APP, GOOD)}
    assert "pass --build" in capsys.readouterr().err


def test_build_that_was_never_deployed_is_used() -> None:
    stack = DeployedStack([(APP, GOOD), (APP, BAD)], web=f"{APP}@{GOOD}")
    assert choose(stack, {"web": (APP, NEW)}, web={"build": "."}) == {"web": (APP, NEW)}


def test_services_that_share_a_build_keep_their_own_images() -> None:
    stack = DeployedStack([(APP, GOOD), (APP, BAD)], web=f"{APP}@{GOOD}", migrate=f"{APP}@{BAD}")
    images = choose(stack, {"web": (APP, BAD)}, web={"build": ".", "image": "app"}, migrate={"image": "app"})
    assert images == {"web": (APP, GOOD), "migrate": (APP, BAD)}


def test_build_without_a_registry_is_identified_by_its_tag() -> None:
    stack = DeployedStack([("app:111", ""), ("app:222", "")], web="app:111")
    assert choose(stack, {"web": ("app:222", "")}, web={"build": "."}) == {"web": ("app:111", "")}


@pytest.mark.parametrize(
    ("service", "published", "expected"),
    [
        ({"image": "app"}, BAD, {"web": ("app", GOOD)}),
        ({"image": "app"}, NEW, {}),
        ({"image": "app:2"}, BAD, {}),
        ({"image": "app", "pull_policy": "always"}, BAD, {}),
    ],
)
def test_published_tag_is_pinned_only_if_it_names_a_rolled_back_image(
    service: dict[str, str], published: str, expected: dict[str, Image], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(running_images, "resolve_image_digest", lambda *_: {"Digest": published})
    stack = DeployedStack([("app", GOOD), ("app", BAD)], web=f"app:latest@{GOOD}")
    assert choose(stack, {}, web=service) == expected
