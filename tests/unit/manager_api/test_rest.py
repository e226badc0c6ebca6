"""What keeps a manager from its rest."""

import pytest
from msgspec.structs import replace

from common.model import (
    BackupPlan,
    Follow,
    Guest,
    Node,
    NodeStatus,
    Receiver,
    ReceiverSpec,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Stack,
    StackSpec,
    User,
    UserSpec,
    VolumeHome,
    VolumeHomeSpec,
)
from manager.api.rest import is_still
from manager.state.bootstrap import manager_node
from manager.store.base import Put, Stored
from manager.store.memory_log import MemoryLog
from manager.store.store import open_store

NODE: Node = replace(manager_node("own"), status=NodeStatus(state="ready"))
STACK = Stack(id="a", spec=StackSpec(name="shop"))
HOME = VolumeHome(id="a", spec=VolumeHomeSpec(name="data"))


@pytest.mark.parametrize(
    ("object", "still"),
    [
        (NODE, True),
        (Secret(id="a", spec=SecretSpec(name="key")), True),
        (STACK, True),
        (HOME, True),
        (manager_node("own"), False),
        (replace(NODE, guests=[Guest(container_id="c", network_id="n")]), False),
        (Service(id="a", spec=ServiceSpec(name="web")), False),
        (User(id="a", spec=UserSpec(name="ci")), False),
        (Receiver(id="a", spec=ReceiverSpec(name="chat")), False),
        (replace(STACK, follow=Follow(url="https://example.com/shop.git")), False),
        (replace(HOME, spec=VolumeHomeSpec(name="data", backup=BackupPlan(to="offsite"))), False),
        (replace(HOME, leaving=True), False),
    ],
)
async def test_objects(object: Stored, still: bool) -> None:
    async with open_store(MemoryLog()) as store:
        await store.commit([Put(object)])
        assert is_still(store.view()) == still
