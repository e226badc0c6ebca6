"""Tests which managers run an attempt of a followed stack's build."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from common.errors import NotFound
from common.model import Node
from common.model.node import NodeDescription
from common.model.shared import Platform
from common.protocol.gitops_api import BuildEvent
from manager.commit_builds import MAX_HANDOVERS, CommitBuilds

ARCHITECTURES = {"leader": "aarch64", "old": "x86_64", "new": "x86_64"}
NEEDS_AMD = BuildEvent(error="needs amd64", needed_platform="linux/amd64")
NEEDS_ARM = BuildEvent(error="needs arm64", needed_platform="linux/arm64")
SUCCESS = BuildEvent(log="deployed")


async def run_attempt(results: list[BuildEvent], reachable: set[str]) -> tuple[list[str], list[str]]:
    """Return the managers that were tried, and the reported errors. Each run ends with the next of the `results`."""
    tried: list[str] = []

    async def deploy(manager: str, _: Any, report: Any) -> None:
        tried.append(manager)
        if manager == "old":
            raise NotFound("page not found")
        report(results.pop(0))

    def get_node(_: type, id: str) -> Node:
        return Mock(description=NodeDescription(platform=Platform(os="linux", architecture=ARCHITECTURES[id])))

    context = Mock(node_id="leader")
    context.store.view().get = get_node
    context.group.members = lambda: [Mock(id=id, address=id, reachable=id in reachable) for id in ARCHITECTURES]
    daemon: Any = SimpleNamespace(deploy_commit=lambda *arguments: deploy("leader", *arguments))
    builds = CommitBuilds(context, daemon, Mock())
    builds._deploy_remotely = deploy

    events: list[BuildEvent] = []
    await builds.deploy_commit(Mock(), events.append)
    return tried, [event.error for event in events if event.error]


@pytest.mark.parametrize(
    ("results", "reachable", "tried", "errors"),
    [
        ([BuildEvent(error="exit code 1")], {"leader", "new"}, ["leader"], ["exit code 1"]),
        ([NEEDS_AMD, SUCCESS], {"leader", "old", "new"}, ["leader", "old", "new"], []),
        ([NEEDS_AMD], {"leader", "old"}, ["leader", "old"], ["needs amd64"]),
        ([NEEDS_AMD, NEEDS_ARM, SUCCESS], {"leader", "new"}, ["leader", "new", "leader"], []),
    ],
)
async def test_attempt_moves_only_for_a_platform(
    results: list[BuildEvent], reachable: set[str], tried: list[str], errors: list[str]
) -> None:
    assert await run_attempt([*results], reachable) == (tried, errors)


async def test_attempt_that_no_manager_completes_fails() -> None:
    tried, errors = await run_attempt([NEEDS_AMD, NEEDS_ARM] * MAX_HANDOVERS, {"leader", "new"})
    assert len(tried) == 1 + MAX_HANDOVERS
    assert len(errors) == 1
