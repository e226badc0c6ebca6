"""Tests that the registry deletes the images of old deploys, and nothing else, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import (
    PinnedImage,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Revision,
    ServiceMode,
    ServiceSpec,
    Stack,
    StackSpec,
)
from common.model.service import Canary, ReplicatedJob
from common.projectfiles.deployed import DeployedContent, DeployedPaths
from manager.stacks.paths.former_files import keep_former_files, release_former_files
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.manifests import (
    digest,
    push,
    spec,
)

MINUTE, DAY = 60, 24 * 3600


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    return simulation


def deploy(cluster: Simulation, *images: str) -> None:
    for image in images:
        cluster.update("web", spec(image))


def stored_images(cluster: Simulation) -> set[str]:
    digests = (manifest.digest.removeprefix("sha256:") for manifest in cluster.view.all(RegistryManifest))
    return {bytes.fromhex(digits).rstrip(b"\0").decode() for digits in digests}


@pytest.mark.parametrize("unique_tags", [False, True])
def test_only_the_current_and_previous_image_remain_after_many_deploys(cluster: Simulation, unique_tags: bool) -> None:
    cluster.create("web", spec(push(cluster, "v0")))
    for number in range(1, 30):
        deploy(cluster, push(cluster, f"v{number}", f"v{number}" if unique_tags else "v"))
    cluster.advance(2 * MINUTE)
    assert stored_images(cluster) == {"v28", "v29"}
    assert cluster.view.count(RegistryContent) == 5, "two manifests, their layers and the shared layer"
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"v28", "v29"}, "a service that is scaled to zero keeps its images"


def test_image_is_kept_until_its_revision_leaves_the_history(cluster: Simulation) -> None:
    push(cluster, "old")
    cluster.create("web", replace(spec(push(cluster, "new")), labels={"com.docker.stack.namespace": "shop"}))
    revisions = [Revision(number=1, images={"web": PinnedImage(digest=digest("old"))}), Revision(number=2)]
    cluster.commit(PutObject(Stack(id="shop", spec=StackSpec(name="shop"), revisions=revisions)))
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"old", "new"}
    (stack,) = cluster.view.all(Stack)
    cluster.commit(PutObject(replace(stack, revisions=stack.revisions[1:])))
    cluster.settle()
    cluster.change_leader()
    cluster.advance(2 * MINUTE)
    assert stored_images(cluster) == {"new"}


def test_last_image_of_a_removed_service_is_kept_for_a_day(cluster: Simulation) -> None:
    cluster.create("web", spec(push(cluster, "v1")))
    cluster.remove("web")
    cluster.advance(DAY - MINUTE)
    assert stored_images(cluster) == {"v1"}
    cluster.advance(2 * MINUTE)
    assert [cluster.view.count(kind) for kind in (RegistryManifest, RegistryTag, RegistryContent)] == [0, 0, 0]


def test_image_waits_for_its_deploy(cluster: Simulation) -> None:
    push(cluster, "overtaken")
    push(cluster, "latest build")
    cluster.advance(DAY - MINUTE)
    assert stored_images(cluster) == {"overtaken", "latest build"}
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"latest build"}


def test_pushing_an_expiring_image_again_keeps_it_for_the_new_deploy(cluster: Simulation) -> None:
    cluster.create("web", spec(push(cluster, "v1")))
    deploy(cluster, push(cluster, "v2"), push(cluster, "v3"))
    push(cluster, "v1")
    push(cluster, "v4")
    cluster.advance(60 * MINUTE)
    assert "v1" in stored_images(cluster)


@pytest.mark.parametrize("pushes", [(False,), (False, True), (True, False), (True, False, True)])
def test_image_that_a_user_ever_pushed_is_kept(cluster: Simulation, pushes: tuple[bool, ...]) -> None:
    images = [push(cluster, "own", collectible=collectible) for collectible in pushes]
    cluster.create("web", spec(images[0]))
    deploy(cluster, push(cluster, "v2"), push(cluster, "v3"))
    cluster.advance(30 * DAY)
    assert "own" in stored_images(cluster)


@pytest.mark.parametrize("holder", [{"children": [digest("v1")]}, {"subject": digest("v1")}])
def test_image_in_an_index_or_with_a_signature_is_kept(cluster: Simulation, holder: dict[str, Any]) -> None:
    cluster.create("web", spec(push(cluster, "v1")))
    push(cluster, "holder", "own", collectible=False, **holder)
    cluster.remove("web")
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"v1", "holder"}


def test_image_that_a_job_names_only_by_tag_is_kept(cluster: Simulation) -> None:
    cluster.create("web", spec(push(cluster, "v1")))
    job = replace(spec("127.0.0.1:5000/app"), name="job", mode=ServiceMode(replicated_job=ReplicatedJob()))
    cluster.create("job", job)
    cluster.remove("web")
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"v1"}
    cluster.remove("job")
    cluster.advance(2 * DAY)
    assert not stored_images(cluster)


def test_stable_image_of_a_canary_is_kept_without_tasks(cluster: Simulation) -> None:
    def canary_spec(image: str, replicas: int = 3) -> ServiceSpec:
        return replace(spec(image, replicas), canary=Canary(tasks=1))

    cluster.create("web", canary_spec(push(cluster, "stable")))
    for name in ("canary1", "canary2", "canary3"):
        cluster.advance(30)
        cluster.update("web", canary_spec(image := push(cluster, name)))
    cluster.advance(30)
    cluster.update("web", canary_spec(image, replicas=0))
    cluster.advance(30 * DAY)
    assert cluster.service("web").canary_state
    assert "stable" in stored_images(cluster)


def test_files_of_a_removed_stack_are_kept_until_they_are_released(cluster: Simulation) -> None:
    push(cluster, "keys", "certs", repository="shop/project-files")
    deployed = DeployedPaths(former_contents={"certs": DeployedContent("localhost:5000/shop/project-files:certs")})
    cluster.commit(*keep_former_files(cluster.view, "shop", deployed))
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"keys"}
    cluster.commit(*release_former_files(cluster.view, "shop"))
    cluster.advance(2 * DAY)
    assert stored_images(cluster) == set()


def test_latest_build_stage_is_kept_while_its_stack_exists(cluster: Simulation) -> None:
    push(cluster, "old", "web.stage", repository="shop/project-files")
    cluster.create("web", replace(spec("busybox"), labels={"com.docker.stack.namespace": "Shop"}))
    cluster.commit(PutObject(Stack(id="shop", spec=StackSpec(name="Shop"), revisions=[Revision(number=1)])))
    cluster.advance(30 * DAY)
    assert stored_images(cluster) == {"old"}
    push(cluster, "new", "web.stage", repository="shop/project-files")
    cluster.advance(2 * MINUTE)
    assert stored_images(cluster) == {"new"}
    cluster.commit(*map(DeleteObject, cluster.view.all(Stack)))
    cluster.advance(2 * DAY)
    assert stored_images(cluster) == set()
