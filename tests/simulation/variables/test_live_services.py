"""Tests that applying variables, and undoing that, keeps the changes that were made directly to a service."""

import json

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

HOTFIX = "--replicas 3 --limit-memory 128m --image app:fix --env-add DEBUG=1 --label-add on=call --publish-add 9000:90"


def deploy(laptop: Checkout, setting: str, rest: str = "", value: str = "4711") -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, mem_limit: 32m, {setting}}}}}\n{rest}"})
    laptop.shoal(f"env set KEY={value}")
    laptop.shoal("up --wait")


def spec(laptop: Checkout) -> str:
    return json.dumps(laptop.service()["Spec"], sort_keys=True)


@pytest.mark.parametrize(
    "setting",
    [
        "environment: [KEY], command: serve $KEY",
        "ports: ['$KEY:80'], pids_limit: $KEY, deploy: {labels: [a=$KEY]}",
        "x-shoal: {web: 'http://v$KEY.example.com:80'}",
    ],
)
def test_apply_and_its_undo_change_only_the_variable(laptop: Checkout, setting: str) -> None:
    deploy(laptop, setting)
    laptop.shoal(f"service update {HOTFIX} shop_web")
    fixed = spec(laptop)

    laptop.shoal("env set KEY=4712 --apply")
    assert spec(laptop) == fixed.replace("4711", "4712")
    assert "app:fix" in laptop.shoal("plan", 2)
    laptop.shoal("rollback --yes")
    assert spec(laptop) == fixed
    laptop.shoal("rollback --to 1")
    laptop.shoal("plan")


def test_failed_apply_returns_to_the_direct_changes(laptop: Checkout) -> None:
    deploy(laptop, "environment: [KEY]")
    laptop.shoal(f"service update {HOTFIX} shop_web")
    fixed = spec(laptop)
    laptop.shoal("env set KEY=crash --apply", 1)
    laptop.shoal("rollback --yes")
    assert (spec(laptop), laptop.stored()) == (fixed, {"KEY": "4711"})


def test_variable_replaces_a_direct_change_only_of_its_own_setting(laptop: Checkout) -> None:
    deploy(laptop, "environment: [KEY, 'OTHER=${OTHER:-1}', REMOVED=1]")
    laptop.shoal("service update --env-add KEY=direct --env-add OTHER=direct --env-rm REMOVED shop_web")
    laptop.shoal("env set KEY=2 --apply")
    assert laptop.environment() == {"KEY": "2", "OTHER": "direct"}


@pytest.mark.parametrize(
    "setting", ["secrets: [key]", "x-shoal: {web: {address: 'shop.example.com:80', basic_auth_secret: key}}"]
)
def test_rotated_secret_reaches_a_directly_changed_service(laptop: Checkout, setting: str) -> None:
    def secret_id() -> str:
        return laptop.cluster.get("/secrets/shop_key")["ID"]

    deploy(laptop, setting, "secrets: {key: {environment: KEY}}", "ann:first")
    laptop.shoal(f"service update {HOTFIX} shop_web")
    fixed = spec(laptop)
    first = secret_id()
    laptop.shoal("env set KEY=ann:second --apply")
    assert spec(laptop) == fixed.replace(first, secret_id()) != fixed
