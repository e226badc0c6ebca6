"""Runs the scenario of each new exception on the previous release and on the checkout.

Unless ALL_SETUPS is set, only those run whose exception excuses a released guide or script.
"""

import os
from contextlib import AbstractContextManager

import pytest

from tests.harness.skips import inapplicable_case
from tests.released.corrections.cases import CORRECTIONS, Correction
from tests.released.exceptions import KNOWN_BREAKS
from tests.released.freeze import PREVIOUS_VERSION
from tests.released.node import Node, Setup, start_node


def _select_names() -> list[str]:
    if os.environ.get("ALL_SETUPS"):
        return list(CORRECTIONS)
    titles = {known.title for known in KNOWN_BREAKS.values()}
    return [name for name, correction in CORRECTIONS.items() if correction.title in titles]


NAMES = _select_names() or [inapplicable_case("no new exception is selected")]

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("name", NAMES)]


def _start_node(correction: Correction, setup: Setup) -> AbstractContextManager[Node]:
    return start_node(
        PREVIOUS_VERSION,
        setup,
        is_development=correction.is_development,
        workers=correction.workers,
        flags=correction.flags,
    )


def test_previous_release_gives_the_wrong_result(name: str) -> None:
    correction = CORRECTIONS[name]
    with _start_node(correction, Setup.OLD_CLIENT) as node:
        assert correction.scenario(node, name) == correction.wrong
        node.lab.hosts[0].assert_runs_release()


def test_checkout_gives_the_right_result(name: str) -> None:
    correction = CORRECTIONS[name]
    with _start_node(correction, Setup.NEW_NODE) as node:
        assert correction.scenario(node, name) == correction.right
