"""Tests that the files of a commit or a deploy user gain no permissions from a variable that an admin applies."""

import pytest

from cli.api.errors import ApiError
from common.auth.caller import DEPLOY, Caller
from tests.simulation.variables.checkout import Checkout
from tests.simulation.variables.remote_deploys import edit, follow

pytestmark = pytest.mark.long

FILE = "services: {web: {image: 'app:1', environment: [KEY], cap_add: ['${NEW:-CHOWN}']}}"
REFUSAL = "is not allowed to add the capability CAP_SYS_ADMIN"


def deploy_as_user(checkout: Checkout, text: str = FILE) -> None:
    checkout.write({"compose.yaml": text})
    result = checkout.cluster.run_command(checkout.directory, ["up", "--wait"], None, Caller("ci", DEPLOY, ("shop",)))
    assert result.code == 0, result.output


def test_commit_gains_nothing_until_it_has_the_admin_role(laptop: Checkout) -> None:
    url = follow(laptop, {"compose.yaml": FILE})
    laptop.shoal("env set -p shop KEY=1 --apply")
    assert laptop.environment() == {"KEY": "1"}

    output = laptop.shoal("env set -p shop NEW=SYS_ADMIN --apply", 1)
    assert REFUSAL in output
    assert f"shoal stack follow --admin -p shop {url}" in output
    assert laptop.stored() == {"KEY": "1"}

    laptop.shoal(f"stack follow --admin -p shop {url}")
    laptop.shoal("stack sync shop")
    laptop.shoal("env set -p shop NEW=SYS_ADMIN --apply")
    assert laptop.container()["CapabilityAdd"] == ["CAP_SYS_ADMIN"]


def test_commit_stays_confined_after_the_follow_ends(laptop: Checkout) -> None:
    follow(laptop, {"compose.yaml": FILE})
    laptop.shoal("stack follow --stop shop")
    assert "`shoal up`" in laptop.shoal("env set -p shop NEW=SYS_ADMIN --apply", 1)


def test_admin_can_move_a_commit_to_a_free_hostname(laptop: Checkout) -> None:
    follow(
        laptop, {"compose.yaml": "services: {web: {image: app, x-shoal: {web: 'http://${HOST:-a}.example.com:80'}}}"}
    )
    laptop.shoal("env set -p shop HOST=b --apply")
    assert "b.example.com" in str(laptop.service()["Spec"])


def test_file_of_a_user_gains_nothing_until_an_admin_deploys_it(laptop: Checkout) -> None:
    deploy_as_user(laptop)
    assert REFUSAL in laptop.shoal("env set NEW=SYS_ADMIN --apply", 1)

    laptop.shoal("up --wait")
    laptop.shoal("env set NEW=SYS_ADMIN --apply")
    assert laptop.container()["CapabilityAdd"] == ["CAP_SYS_ADMIN"]


def test_what_an_admin_has_added_does_not_block_a_rotation(laptop: Checkout) -> None:
    deploy_as_user(laptop)
    laptop.shoal("service update --cap-add NET_ADMIN shop_web")
    laptop.shoal("env set KEY=2 --apply")
    assert laptop.environment() == {"KEY": "2"}


def test_rollback_gains_nothing_from_current_values(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop NEW=CHOWN")
    deploy_as_user(laptop)
    deploy_as_user(laptop, "services: {web: {image: 'app:2', environment: [NEW]}}")
    laptop.shoal("env set NEW=SYS_ADMIN --apply")
    assert REFUSAL in laptop.shoal("rollback --yes shop --to 1", 1)

    laptop.shoal("env set NEW=KILL --apply")
    laptop.shoal("rollback --yes shop --to 1")
    assert laptop.container()["CapabilityAdd"] == ["CAP_KILL"]


def test_edit_neither_applies_nor_approves_a_gain(laptop: Checkout, clone: Checkout) -> None:
    deploy_as_user(laptop)
    edit(clone, privileged=True)
    assert REFUSAL in laptop.shoal("env set NEW=SYS_ADMIN --apply", 1)

    laptop.shoal("env set NEW=SYS_ADMIN")
    with pytest.raises(ApiError, match=REFUSAL):
        edit(clone, mem_limit="64m")
