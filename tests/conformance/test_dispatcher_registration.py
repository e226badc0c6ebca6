"""Tests a session whose registration cannot be committed immediately, as during a leader election."""

import pytest

from common.errors import Unavailable
from common.model import Node, NodeDescription
from common.protocol import wire
from tests.conformance.test_dispatcher import DispatcherHarness, harness  # noqa: F401 (a fixture)
from tests.harness.wait import eventually


async def test_description_reported_during_registration_retry_is_kept(
    harness: DispatcherHarness,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    commit, refused = harness.store.commit, list[object]()

    async def refuse_once(changes: object, **options: object) -> object:
        if not refused:
            refused.append(changes)
            raise Unavailable("there is no leader")
        return await commit(changes, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(harness.store, "commit", refuse_once)
    async with harness.connect_worker() as peer:
        await peer.handshake()
        await eventually(lambda: bool(refused))
        await peer.send(wire.DescriptionUpdate(description=NodeDescription(hostname="renamed")))
        await eventually(lambda: _node_state_and_hostname(harness) == ("ready", "renamed"))


def _node_state_and_hostname(harness: DispatcherHarness) -> tuple[str, str]:  # noqa: F811
    node = harness.store.view().get(Node, "n1")
    return (node.status.state, node.description.hostname) if node else ("", "")
