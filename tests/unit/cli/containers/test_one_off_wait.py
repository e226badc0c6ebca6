"""Tests how `shoal run` waits for a command whose node is lost."""

from types import SimpleNamespace

import pytest

from cli.api.errors import EXIT_DAEMON, CliError
from cli.stack.run.one_off import wait_for_one_off_task

LOST = {"ID": "lost", "StopReason": "node_down", "Status": {"State": "assigned"}}


def client_with(*tasks: dict) -> SimpleNamespace:
    return SimpleNamespace(get=lambda path, filters: [*tasks], clock=SimpleNamespace(monotonic=lambda: 0))


def test_wait_ends_when_the_managers_give_up_on_the_node() -> None:
    with pytest.raises(CliError, match="no result because the node was down") as raised:
        wait_for_one_off_task(client_with(LOST), "job", "starting")
    assert raised.value.exit_code == EXIT_DAEMON


def test_successor_of_a_task_that_never_started_is_used() -> None:
    successor = {"ID": "successor", "Status": {"State": "starting"}}
    assert wait_for_one_off_task(client_with(LOST, successor), "job", "starting") == successor
