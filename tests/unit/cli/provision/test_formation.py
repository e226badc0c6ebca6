"""Tests when `cluster create` moves on to the network test. tests/servers runs the whole command."""

from unittest.mock import Mock

import pytest

from cli.provision.formation import has_joined
from common.model import Node
from common.model.node import NodeDescription, NodeStatus
from manager.api.serializers import node_json


@pytest.mark.parametrize(
    ("state", "address", "expected"), [("ready", "", False), ("down", "10.0.0.1", False), ("ready", "10.0.0.1", True)]
)
def test_node_has_joined_once_it_is_ready_and_has_reported_its_address(
    state: str, address: str, expected: bool
) -> None:
    node = Node(id="first", description=NodeDescription(data_path=address), status=NodeStatus(state=state))
    manager = Mock(**{"get.return_value": node_json(node)})
    assert has_joined(manager, node.id) is expected
