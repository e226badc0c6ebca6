"""Tests `shoal stack sync --yes`, which lets one blocked commit of a followed repository through."""

from unittest.mock import patch

import pytest

from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.registry import Check, DeployMode
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

ADVICE = "`shoal stack sync --yes shop`"


def push(laptop: Checkout, release: int) -> str:
    return laptop.cluster.push(
        "shop", {"compose.yaml": f"services: {{web: {{image: 'app:{release}', restart: always}}}}"}
    )


def deployed_release(laptop: Checkout) -> int:
    return int(laptop.container()["Image"].partition("@")[0].rpartition(":")[2])


@pytest.fixture(autouse=True)
def stop_later_commits(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop.shoal(f"stack follow -p shop --every 24h {push(laptop, 1)}")
    laptop.shoal("stack sync shop")
    stop = Check(lambda *_: [Finding("This would do harm.", Severity.STOP)], DeployMode.UP)
    monkeypatch.setattr("cli.stack.pipeline.CHECKS", [stop])
    push(laptop, 2)


def test_blocked_commit_is_reported_and_only_it_is_let_through(laptop: Checkout) -> None:
    for command, code in (("stack sync shop", 1), ("stack history shop", 0), ("status shop", 2)):
        output = " ".join(laptop.shoal(command, code).split())
        assert ADVICE in output
        assert "up --yes" not in output

    assert "Letting blocked commit" in laptop.shoal("stack sync --yes shop")
    assert deployed_release(laptop) == 2
    laptop.shoal("status shop")

    assert ADVICE in laptop.shoal("stack sync --force shop", 1)
    push(laptop, 3)
    assert ADVICE in laptop.shoal("stack sync shop", 1)


def test_commit_that_arrives_after_the_blocked_one_is_not_let_through(laptop: Checkout) -> None:
    laptop.shoal("stack sync shop", 1)
    push(laptop, 3)
    assert ADVICE in laptop.shoal("stack sync --yes shop", 1)
    assert deployed_release(laptop) == 1


def test_commit_is_not_let_through_before_it_was_blocked(laptop: Checkout) -> None:
    assert "no blocked commit" in laptop.shoal("stack sync --yes shop", 1)
    assert deployed_release(laptop) == 1


def test_running_retry_is_replaced(laptop: Checkout) -> None:
    laptop.shoal("stack sync shop", 1)
    laptop.shoal("stack sync --detach shop")
    laptop.shoal("stack sync --yes shop")
    assert deployed_release(laptop) == 2


@pytest.mark.parametrize("is_requested", [False, True])
def test_confirmation_outlasts_a_failed_attempt(laptop: Checkout, is_requested: bool) -> None:
    laptop.shoal("stack sync shop", 1)
    failure = Check(lambda *_: [Finding("The registry is down.", Severity.ERROR)], DeployMode.UP)
    with patch("cli.stack.pipeline.CHECKS", [failure]):
        assert ADVICE not in laptop.shoal("stack sync --yes shop", 1)

    if is_requested:
        laptop.shoal("stack sync shop")
    else:
        for _ in range(12):  # each call advances the builds once
            laptop.cluster.wait(10)
    assert deployed_release(laptop) == 2
