"""Tests whether a service with `image` and `build` is built or runs the published image."""

from contextlib import nullcontext
from pathlib import Path
from threading import Barrier
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.errors import ApiError, CliError
from cli.compose.find import ComposeProject
from cli.show.status_area import StatusLines
from cli.stack.build import image_sources, images
from cli.stack.build.flags import BuildFlags
from cli.stack.build.inputs import BuildInputs, ContextScope
from common.composefile.load import MergedComposeFiles

PUBLISHED = "example.com/app:1"
BUILT = "r:5000/app:1"
DIGEST = "sha256:" + "1" * 64


class FakeCluster:
    """Records deploys like a manager, and holds the names of the images in registries and on the node."""

    def __init__(self, directory: Path) -> None:
        self.dockerfile = directory / "Dockerfile"
        self.dockerfile.write_text("FROM scratch")
        self.in_registry: set[str] = set()
        self.build_count = 0
        self.scope: ContextScope | None = ContextScope.USED
        self.on_node: set[str] = set()
        self.revisions: list[dict[str, Any]] = []
        self.node: Any = SimpleNamespace(
            client=self,
            registry="r:5000",
            is_only_node=False,
            is_development=False,
            confines_images=False,
            fetch_build_platforms=lambda *_: {"Nodes": [], "Services": {}},
            is_remote_for=lambda _: False,
        )

    def get(self, path: str) -> dict[str, Any]:
        if "/stacks/" in path and self.revisions:
            return {"Revisions": self.revisions}
        if path.removeprefix("/images/").removesuffix("/json") in self.on_node:
            return {"Id": DIGEST}
        raise ApiError(404, "not found")

    def prefetch(self, _: object) -> nullcontext[None]:
        return nullcontext()

    def resolve_digest(self, _: object, image: str) -> dict[str, str]:
        return {"Digest": DIGEST} if image in self.in_registry else {}

    def build(
        self, _: object, project: ComposeProject, __: object, inputs: BuildInputs, unchanged: dict[str, Any]
    ) -> dict[str, tuple[str, str]]:
        if "build" not in project.compose["services"]["web"] or unchanged:
            return unchanged
        self.build_count += 1
        self.in_registry.add(BUILT)
        inputs.uploaded_scopes["web"] = self.scope
        return {"web": (BUILT, DIGEST)}

    def up(self, policy: str = "", **flags: Any) -> str:
        """Deploy the project, and return the image that its service runs."""
        service = {"image": PUBLISHED, "build": str(self.dockerfile.parent), "pull_policy": policy}
        project = ComposeProject(
            "shop", MergedComposeFiles({"services": {"web": service}, "secrets": {}, "configs": {}}, ""), []
        )
        prepared = image_sources.ChangedImagePlan(self.node, project, StatusLines(()), BuildFlags(**flags)).build()
        image = prepared.built["web"][0] if prepared.built else PUBLISHED
        revision = {"Project": {"services": {"web": {"image": image}}}, "Images": {"web": {"Digest": DIGEST}}}
        self.revisions.append(revision | {"BuildInputs": prepared.build_inputs})
        return image


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    fake = FakeCluster(tmp_path)
    monkeypatch.setattr(images, "resolve_image_digest", fake.resolve_digest)
    monkeypatch.setattr(image_sources, "resolve_image_digest", fake.resolve_digest)
    monkeypatch.setattr(image_sources, "build_project_images", fake.build)
    return fake


@pytest.mark.parametrize(
    ("policy", "flags", "expected"),
    [
        ("", {}, PUBLISHED),
        ("missing", {}, PUBLISHED),
        ("always", {}, PUBLISHED),
        ("never", {}, BUILT),
        ("build", {}, BUILT),
        ("", {"pull": "never"}, BUILT),
        ("always", {"build": True}, BUILT),
        ("build", {"no_build": True}, PUBLISHED),
    ],
)
def test_first_deploy_follows_compose(cluster: FakeCluster, policy: str, flags: dict[str, Any], expected: str) -> None:
    cluster.in_registry.add(PUBLISHED)
    assert cluster.up(policy, **flags) == expected


def test_unpublished_image_is_built_unless_that_is_forbidden(cluster: FakeCluster) -> None:
    with pytest.raises(CliError, match=f"{BUILT} has not been built, and {PUBLISHED} was not found"):
        cluster.up(no_build=True)
    assert cluster.up("always") == BUILT


@pytest.mark.parametrize(
    ("is_only_node", "policy", "expected"), [(True, "", PUBLISHED), (False, "", BUILT), (False, "never", PUBLISHED)]
)
def test_image_on_one_of_several_nodes_needs_a_local_policy(
    cluster: FakeCluster, is_only_node: bool, policy: str, expected: str
) -> None:
    cluster.node.is_only_node = is_only_node
    cluster.on_node.add(PUBLISHED)
    assert cluster.up(policy) == expected


def test_changed_code_is_built_until_the_user_pulls_again(cluster: FakeCluster) -> None:
    cluster.in_registry.add(PUBLISHED)
    assert [cluster.up(), cluster.up()] == [PUBLISHED, PUBLISHED]

    cluster.dockerfile.write_text("FROM scratch\nUSER 1")
    assert cluster.up("always") == PUBLISHED
    cluster.dockerfile.write_text("FROM scratch\nUSER 2")
    assert [cluster.up(), cluster.up()] == [BUILT, BUILT]
    assert [cluster.up(pull="always"), cluster.up()] == [PUBLISHED, PUBLISHED]


def test_built_image_is_not_replaced_by_a_published_one(cluster: FakeCluster) -> None:
    assert cluster.up() == BUILT
    cluster.in_registry.add(PUBLISHED)
    del cluster.revisions[-1]["BuildInputs"]  # as recorded by versions before 0.2.0
    assert cluster.up() == BUILT

    cluster.revisions.clear()  # `shoal down`
    assert cluster.up() == BUILT


def test_image_is_built_only_if_it_could_differ(cluster: FakeCluster, tmp_path: Path) -> None:
    def builds(policy: str = "", **flags: Any) -> bool:
        before = cluster.build_count
        cluster.up(policy, **flags)
        return cluster.build_count > before

    cluster.dockerfile.write_text("FROM scratch\nCOPY used /")
    (tmp_path / "used").touch(0o600)
    assert [builds(), builds(), builds(build=True), builds("build")] == [True, False, True, True]
    (tmp_path / "used").chmod(0o644)
    assert builds()
    (tmp_path / "used").chmod(0o664)
    (tmp_path / "unused").touch()
    assert not builds()

    cluster.in_registry.clear()
    assert builds()
    cluster.revisions[-1]["Images"]["web"]["Digest"] = "sha256:earlier"  # `shoal compose build --no-cache`
    assert builds()
    cluster.dockerfile.write_text("FROM scratch\nADD https://example.com/latest /")
    assert [builds(), builds()] == [True, True]


def test_plan_expects_the_earlier_image_of_reverted_code(cluster: FakeCluster) -> None:
    service = {"image": PUBLISHED, "build": str(cluster.dockerfile.parent)}
    project = ComposeProject(
        "shop", MergedComposeFiles({"services": {"web": service}, "secrets": {}, "configs": {}}, ""), []
    )

    def predict(dockerfile: str) -> dict[str, tuple[str, str]]:
        cluster.dockerfile.write_text(dockerfile)
        selection = image_sources._ImageSelection(cluster.node, project, BuildFlags(), StatusLines(()))
        return selection.predict_repeated_builds()

    cluster.up()
    cluster.revisions[-1]["Images"]["web"]["Digest"] = "sha256:first"
    cluster.dockerfile.write_text("FROM scratch\nUSER 2")
    cluster.up()
    assert predict("FROM scratch\nUSER 3") == {}
    assert predict("FROM scratch") == {"web": (BUILT, "sha256:first")}

    cluster.revisions[-1]["Images"]["web"]["Digest"] = "sha256:second"  # `shoal compose build --no-cache`
    assert predict("FROM scratch") == {}


def test_image_that_was_built_from_an_archive_is_built_again(cluster: FakeCluster) -> None:
    cluster.scope = None
    cluster.up()
    cluster.up()
    assert cluster.build_count == 2


def test_registry_outage_does_not_start_a_build(cluster: FakeCluster) -> None:
    cluster.in_registry.add(PUBLISHED)
    cluster.up()
    cluster.in_registry.clear()
    assert cluster.up() == PUBLISHED


def test_slow_lookups_run_concurrently_and_are_reported(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    names = {"web": "example.com/web", "api": "example.com/api", "worker": "example.com/api"}
    everyone_waits = Barrier(3, timeout=60)  # two lookups and the report

    def resolve_slowly(_: object, image: str) -> dict[str, str]:
        everyone_waits.wait()
        return {"Digest": DIGEST} if image == names["api"] else {}

    class Lines(StatusLines):
        def print_above(self, text: str) -> None:
            super().print_above(text)
            everyone_waits.wait()

    monkeypatch.setattr(image_sources, "resolve_image_digest", resolve_slowly)
    monkeypatch.setattr(image_sources, "_QUIET_PERIOD", 0)
    services = {name: {"image": image, "build": str(cluster.dockerfile.parent)} for name, image in names.items()}
    project = ComposeProject("shop", MergedComposeFiles({"services": services, "secrets": {}, "configs": {}}, ""), [])
    prepared = image_sources.ChangedImagePlan(cluster.node, project, Lines(names), BuildFlags()).build()

    assert [*prepared.built] == ["web"]
    [waiting] = capsys.readouterr().err.splitlines()
    assert all(text in waiting for text in ("Waiting for the registry", names["web"], names["api"], "--build"))
