"""Checks which notes the real CLI prints for a first deploy, a repeated one and a plan."""

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

PROJECT = """
networks:
  default: {driver: bridge}
volumes:
  cache:
services:
  web: {image: shop/web, scale: 2, volumes: ["cache:/cache"]}
"""
WITH_OUTSIDE_PATH = """
  tool: {image: shop/tool, scale: 0, volumes: ["~/shoal-uploads:/uploads"]}
x-shoal:
  paths: {~/shoal-uploads: {content: data}}
"""
OUTSIDE_PATH = "~/shoal-uploads is in a volume that belongs to stack shop"
SHARED_VOLUME = "2 tasks write to volume shop_cache concurrently"


def test_notes_appear_when_they_first_apply_and_in_every_plan(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": PROJECT})
    first = laptop.shoal("up --wait")
    assert SHARED_VOLUME in first
    assert "driver" not in first

    laptop.write({"compose.yaml": PROJECT + WITH_OUTSIDE_PATH})
    changed = laptop.shoal("up --wait")
    assert OUTSIDE_PATH in changed
    assert SHARED_VOLUME not in changed

    assert "volume" not in laptop.shoal("up --wait")
    plan = laptop.shoal("plan")
    assert OUTSIDE_PATH in plan
    assert SHARED_VOLUME in plan


def test_deploy_and_plan_warn_if_a_canary_has_no_task_to_spare(laptop: Checkout) -> None:
    def write(release: int, replicas: int) -> None:
        deploy = f"{{replicas: {replicas}, update_config: {{canary: 1}}}}"
        laptop.write(
            {"compose.yaml": f"services: {{web: {{image: 'app:{release}', restart: always, deploy: {deploy}}}}}"}
        )

    warning = "service web: an update reaches all its tasks without a canary phase"
    write(1, replicas=1)
    assert warning in laptop.shoal("up --wait")
    assert warning not in laptop.shoal("up --wait")
    write(2, replicas=1)
    assert warning in laptop.shoal("plan", 2)
    assert warning in laptop.shoal("up --wait")

    write(2, replicas=2)
    laptop.shoal("up --wait")
    write(3, replicas=2)
    assert warning not in laptop.shoal("up --wait")
