"""Tests the platforms of builds on a cluster of amd64 nodes that an arm64 manager joins."""

import json

import pytest

from cli.stack.deployed.node import DeployTargetNode
from common.auth.caller import DEPLOY, Caller
from common.model import Task, VolumePlacement
from common.protocol.checkup import STOP_IMPACT_PATH
from tests.simulation.sequences.world import NODES
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

CHANGE = "Architecture  amd64 → arm64"
CI_USER = Caller("ci", DEPLOY, ("shop",))
DATA = "volumes: ['data:/data']"


def write(
    checkout: Checkout, keys: str = "", *, code: int = 1, build: str = "", step: str = "", more: str = ""
) -> None:
    web = f"{{build: {{context: ., {build}}}, restart: always, {keys}}}"
    volumes = "volumes: {data: {x-shoal: {copies: 1}}}" if DATA in keys else ""
    checkout.write(
        {
            "compose.yaml": f"services: {{web: {web}, {more}}}\n{volumes}",
            "Dockerfile": f"FROM scratch\n{step}\nLABEL image={code}",
        }
    )


def join_arm_manager(checkout: Checkout, *, builds: bool = True) -> None:
    checkout.cluster.world.add_arm_node("arm")
    if builds:
        checkout.cluster.daemon.builder.node_id = "arm"


def set_amd_nodes(checkout: Checkout, seconds: float, **changes: str) -> None:
    for id in NODES:
        checkout.cluster.world.set_node(id, **changes)
    checkout.cluster.wait(seconds)


def architecture(checkout: Checkout, name: str = "web") -> str:
    [platform] = checkout.service(name)["Spec"]["TaskTemplate"]["Placement"]["Platforms"]
    return platform["Architecture"]


@pytest.mark.parametrize("commands", [["up --wait"], ["compose build", "up --wait --no-build"]])
def test_code_change_through_another_manager_keeps_platform_and_replicas(laptop: Checkout, commands: list[str]) -> None:
    write(laptop, DATA)
    laptop.shoal("up --wait")
    join_arm_manager(laptop)
    assert "No changes" in laptop.shoal("plan")

    write(laptop, DATA, code=2)
    assert "platform" not in laptop.shoal("plan", 2)
    for command in commands:
        laptop.shoal(command)

    [volume] = laptop.cluster.world.view.all(VolumePlacement)
    assert laptop.container()["Image"].endswith("2")
    assert architecture(laptop) == "amd64"
    assert volume.replicas


def test_changed_platform_key_is_planned_and_built(laptop: Checkout) -> None:
    write(laptop, DATA)
    laptop.shoal("up --wait")
    join_arm_manager(laptop, builds=False)

    write(laptop, f"{DATA}, platform: linux/arm64/v8")
    plan = laptop.shoal("plan", 2)
    assert CHANGE in plan
    assert "loses replicas" in plan
    assert "changes from linux/amd64 to linux/arm64" in laptop.shoal("up --wait")
    assert architecture(laptop) == "arm64"
    assert "No changes" in laptop.shoal("plan")


def test_platform_that_no_node_has_is_ignored_with_a_warning(laptop: Checkout) -> None:
    write(laptop, "platform: linux/arm64")
    assert "no eligible node has its platform linux/arm64" in laptop.shoal("up --wait")
    assert architecture(laptop) == "amd64"


def test_platform_that_an_earlier_release_ignored_moves_nothing(laptop: Checkout) -> None:
    join_arm_manager(laptop, builds=False)
    write(laptop, "platform: linux/arm64")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DeployTargetNode, "fetch_build_platforms", lambda *_: {"Nodes": [], "Services": {}})
        laptop.shoal("up --wait")
    assert "No changes" in laptop.shoal("plan")

    write(laptop, "platform: linux/arm64", code=2)
    assert "set build.platforms to [linux/arm64]" in laptop.shoal("up --wait")
    assert architecture(laptop) == "amd64"

    write(laptop, "platform: linux/arm64", code=2, build="platforms: [linux/arm64]")
    laptop.shoal("up --wait")
    assert architecture(laptop) == "arm64"


def test_rolled_back_platform_is_tried_again_until_the_key_is_removed(laptop: Checkout) -> None:
    write(laptop)
    laptop.shoal("up --wait")
    join_arm_manager(laptop)
    write(laptop, "platform: linux/arm64, environment: [A=crash]")
    laptop.shoal("up --wait", 1)
    assert CHANGE in laptop.shoal("plan", 2)

    write(laptop)
    laptop.shoal("up --wait")
    assert architecture(laptop) == "amd64"


@pytest.mark.parametrize("keys", ["", DATA])
def test_drain_names_the_service_and_up_rebuilds_it(laptop: Checkout, keys: str) -> None:
    write(laptop, keys, step="RUN true")
    laptop.shoal("up --wait")
    join_arm_manager(laptop)
    *others, last = NODES
    for id in others:
        assert "would stop" not in laptop.shoal(f"node update --availability drain {id}")
        laptop.cluster.wait(60)

    assert "its platform linux/amd64" in json.dumps(laptop.cluster.get(f"{STOP_IMPACT_PATH}/{last}"))
    assert "service shop_web would stop" in laptop.shoal(f"node update --availability drain {last}")
    laptop.cluster.wait(60)

    assert CHANGE in laptop.shoal("plan", 2)
    laptop.shoal("up --wait")
    assert architecture(laptop) == "arm64"


def test_drain_in_progress_keeps_the_platform(laptop: Checkout) -> None:
    write(laptop)
    laptop.shoal("up --wait")
    join_arm_manager(laptop)
    set_amd_nodes(laptop, 0, availability="drain")

    assert any(task.status.state == "running" for task in laptop.cluster.world.view.all(Task))
    assert "platform changes" not in laptop.shoal("plan")


@pytest.mark.parametrize(
    ("keys", "seconds", "changes", "is_rebuilt"),
    [
        ("", 120, {"state": "down"}, False),
        ("", 400, {"state": "down"}, True),
        (DATA, 400, {"state": "down"}, False),
        ("", 400, {"availability": "pause"}, False),
    ],
)
def test_only_a_lasting_outage_changes_the_platform(
    laptop: Checkout, keys: str, seconds: int, changes: dict[str, str], is_rebuilt: bool
) -> None:
    write(laptop, keys)
    laptop.shoal("up --wait")
    join_arm_manager(laptop)
    set_amd_nodes(laptop, seconds, **changes)
    plan = laptop.shoal("plan", 2 if is_rebuilt else 0)
    assert (CHANGE in plan) == is_rebuilt
    assert "unsupported platform" not in plan


def test_constraints_of_every_user_of_an_image_select_its_platform(laptop: Checkout) -> None:
    join_arm_manager(laptop, builds=False)
    write(laptop, more="worker: {image: shop-web, deploy: {placement: {constraints: [node.hostname==arm]}}}")
    laptop.shoal("up --wait")
    assert architecture(laptop, "worker") == "arm64"


def test_manager_that_cannot_build_deploys_nothing_and_names_another(laptop: Checkout) -> None:
    join_arm_manager(laptop, builds=False)
    write(laptop, "platform: linux/arm64", step="RUN true", more="db: {image: db}")
    assert "Run `shoal up --wait` in a checkout on manager arm" in laptop.shoal("--debug up --wait", 17)
    assert not laptop.cluster.get("/services")


def test_unsupported_build_keys_warn_and_several_platforms_cannot_be_pushed(laptop: Checkout) -> None:
    build = "platforms: [linux/arm64, linux/amd64], cache_to: ['type=gha'], provenance: mode=max"
    write(laptop, "image: registry.test/web", build=build)
    output = laptop.shoal("up --wait --build")
    assert all(f"service web: build.{key}" in output for key in ("platforms", "cache_to", "provenance"))
    assert architecture(laptop) == "amd64"

    for command in ("compose push", "compose build --push"):
        assert "multi-platform builds are not supported" in laptop.shoal(command, 15)


@pytest.mark.parametrize("name", ["web", "renamed"])
def test_kept_volume_selects_the_platform_after_down(laptop: Checkout, name: str) -> None:
    write(laptop, DATA)
    laptop.shoal("up --wait")
    laptop.cluster.wait(60)
    laptop.shoal("down")
    join_arm_manager(laptop)
    laptop.cluster.wait(60)

    compose = laptop.directory / "compose.yaml"
    compose.write_text(compose.read_text().replace("web:", f"{name}:"))
    assert "platform" not in laptop.shoal("up --wait")

    [volume] = laptop.cluster.world.view.all(VolumePlacement)
    assert architecture(laptop, name) == "amd64"
    assert volume.replicas


def test_declared_platform_warns_about_the_replicas_of_a_kept_volume(laptop: Checkout) -> None:
    write(laptop, DATA)
    laptop.shoal("up --wait")
    laptop.cluster.wait(60)
    laptop.shoal("down")
    join_arm_manager(laptop)

    write(laptop, f"{DATA}, platform: linux/arm64")
    assert "loses replicas" in laptop.shoal("plan", 2)


def test_deleted_volume_does_not_select_the_platform(laptop: Checkout) -> None:
    write(laptop, DATA)
    laptop.shoal("up --wait")
    laptop.shoal("down --volumes")
    join_arm_manager(laptop)
    laptop.cluster.wait(60)

    laptop.shoal("up --wait")
    assert architecture(laptop) == "arm64"


@pytest.mark.parametrize("event", ["outage", "down"])
def test_volume_keeps_the_platform_for_a_deploy_user(laptop: Checkout, event: str) -> None:
    def run_as_user(command: str) -> str:
        return laptop.cluster.run_command(laptop.directory, command.split(), None, CI_USER).output

    write(laptop, DATA)
    run_as_user("up --wait")
    laptop.cluster.wait(60)
    join_arm_manager(laptop)
    if event == "outage":
        set_amd_nodes(laptop, 400, state="down")
    else:
        laptop.shoal("down")

    write(laptop, DATA, code=2)
    output = run_as_user("up -d")
    assert "pushed" in output
    assert "platform changes" not in output
    assert architecture(laptop) == "amd64"
