"""Tests that an imported value follows the stored variables that it refers to."""

import os
from unittest.mock import patch

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

DOTENV = "KEY=old\nURL=db://${KEY}"


def deploy_imported(laptop: Checkout, text: str = DOTENV, setting: str = "env_file: .env") -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, {setting}}}}}", ".env": text})
    laptop.shoal("env import .env")
    laptop.shoal("up --wait")


def import_text(laptop: Checkout, text: str, code: int = 0) -> str:
    laptop.write({"input": text})
    return laptop.shoal("env import -p shop input", code)


def test_rotation_and_its_rollback_reach_every_reference(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: [.env, web.env]}}"})
    laptop.write({".env": DOTENV, "web.env": 'KEY=$KEY\nOWN=1\nDSN="$URL/$OWN"'})
    for command in ("env import .env", "env import web.env", "up --wait", "env set KEY=a$b OWN=2 --apply"):
        laptop.shoal(command)
    assert laptop.environment() == {"KEY": "a$b", "URL": "db://a$b", "OWN": "2", "DSN": "db://a$b/2"}

    laptop.shoal("rollback --yes")
    assert laptop.environment()["DSN"] == "db://old/1"
    laptop.shoal("env set .env:KEY=new")
    laptop.shoal("up --wait")
    assert laptop.environment() == {"KEY": "new", "URL": "db://new", "OWN": "1", "DSN": "db://new/1"}


def test_only_references_to_stored_variables_are_kept(laptop: Checkout) -> None:
    lines = [
        "KEY=old", "QUOTED='$KEY'", "ESCAPED=$$KEY-$KEY", "MIXED=$OUTSIDE-${ABSENT:-$KEY}",
        "TWICE=1", "BETWEEN=$TWICE", "TWICE=${TWICE}2",
    ]  # fmt: skip
    with patch.dict(os.environ, OUTSIDE="a$b"):
        assert "this shell's current values of OUTSIDE" in import_text(laptop, "\n".join(lines))
    laptop.shoal("env set -p shop KEY=new SET=$KEY OUTSIDE=x")
    assert laptop.stored() == {
        "KEY": "new", "QUOTED": "$KEY", "ESCAPED": "$KEY-new", "MIXED": "a$b-new",
        "TWICE": "12", "BETWEEN": "1", "SET": "$KEY", "OUTSIDE": "x",
    }  # fmt: skip


@pytest.mark.parametrize("is_stored", [False, True])
def test_reference_follows_a_later_line(laptop: Checkout, is_stored: bool) -> None:
    if is_stored:
        import_text(laptop, "KEY=revoked")
    deploy_imported(laptop, "DSN=$URL/app\nURL=db://${KEY}\nKEY=old")
    assert laptop.environment()["DSN"] == "db://old/app"
    laptop.shoal("env set KEY=new --apply")
    assert laptop.environment() == {"DSN": "db://new/app", "URL": "db://new", "KEY": "new"}


def test_later_line_does_not_affect_other_kinds_of_references(laptop: Checkout) -> None:
    import_text(laptop, "SELF=stored\nTWICE=stored\nLOOP=stored")
    lines = [
        "SELF=${SELF}:x", "A=$TWICE", "B=${LATER:-default}${LATER:+x}", "C=$OUTSIDE", "D=$LOOP",
        "TWICE=1", "TWICE=2", "LATER=1", "OUTSIDE=1", "LOOP=$D",
    ]  # fmt: skip
    with patch.dict(os.environ, OUTSIDE="shell"):
        import_text(laptop, "\n".join(lines))
    laptop.shoal("env set -p shop TWICE=3 LATER=3 OUTSIDE=3 LOOP=3")
    values = [laptop.stored()[name] for name in ("SELF", "A", "B", "C", "D")]
    assert values == ["stored:x", "stored", "default", "shell", "stored"]


def test_env_file_of_a_service_ignores_later_lines_as_in_compose(laptop: Checkout) -> None:
    laptop.write({"web.env": "URL=$KEY\nKEY=own"})
    assert "not set" in laptop.shoal("env import -p shop --as web.env web.env", 1)


def test_apply_names_the_other_pending_variables(laptop: Checkout) -> None:
    deploy_imported(laptop, f"{DOTENV}\nHOST=a\nGONE=a\nSAME=a")
    for command in ("env set HOST=b KEY=new", "env unset GONE"):
        laptop.shoal(command)
    assert "pending changes of GONE, HOST\n" in laptop.shoal("env set .env:KEY=newer --apply")
    assert "pending" not in laptop.shoal("env set KEY=newest --apply")

    laptop.shoal("env set HOST=c")
    assert "pending" not in laptop.shoal("env apply")


@pytest.mark.parametrize(("is_undone", "expected"), [(False, "literal"), (True, "db://new")])
def test_set_replaces_a_reference_until_it_is_rolled_back(laptop: Checkout, is_undone: bool, expected: str) -> None:
    deploy_imported(laptop)
    assert "stops following KEY" in laptop.shoal("env set URL=literal --apply")
    if is_undone:
        laptop.shoal("rollback --yes")
    laptop.shoal("env set KEY=new --apply")
    assert laptop.environment()["URL"] == expected


def test_variable_that_is_used_only_through_a_reference_rotates_and_rolls_back(laptop: Checkout) -> None:
    deploy_imported(laptop, setting="environment: [URL]")
    assert "do not refer" not in laptop.shoal("env set KEY=new --apply")
    laptop.shoal("rollback --yes")
    assert laptop.stored() == {"KEY": "old", "URL": "db://old"}
    laptop.shoal("env set KEY=new --apply")
    assert laptop.environment() == {"URL": "db://new"}


def test_reference_to_a_removed_variable_keeps_its_last_value(laptop: Checkout) -> None:
    import_text(laptop, "KEY=old\nDB=a\nURL=$KEY@$DB")
    assert "URL refers to KEY, and keeps its value" in laptop.shoal("env unset -p shop KEY")
    laptop.shoal("env set -p shop DB=b")
    assert laptop.stored()["URL"] == "old@b"
    laptop.shoal("env set -p shop KEY=new")
    assert laptop.stored()["URL"] == "new@b"


def test_change_that_cannot_be_expanded_stores_nothing(laptop: Checkout) -> None:
    import_text(laptop, "KEY=a\nURL=$KEY${KEY:?}")
    assert "refer to each other" in import_text(laptop, "KEY=$URL", 1)
    assert "URL exceeds 64 KiB" in laptop.shoal(f"env set -p shop KEY={'x' * 40_000}", 1)
    assert "KEY is missing a value" in laptop.shoal("env set -p shop KEY=", 1)
    assert laptop.stored() == {"KEY": "a", "URL": "aa"}
