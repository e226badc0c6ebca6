"""Tests that deploys name the anonymous volumes that they detach, and that slots return to them, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Node, Service, SlotPin, Volume, VolumePlacement
from common.model.slot_pin import AnonymousVolume
from common.specs.anonymous_volumes import parse_requested_slots
from common.volume_retention import VolumeScope
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.service_removal import plan_service_removal
from manager.stacks.removal.teardown import plan_stack_removal
from manager.stacks.services.removed_services import MAX_FORMER_SERVICES
from manager.stacks.volumes.kept_volumes import describe_kept_anonymous_volumes
from manager.state.services.repin import move_pin
from manager.state.vault import Vault
from manager.state.volumes.slot_pins import current_volumes
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation

VAULT = Vault(bytes(32))
POLICY = {"labels": {COMPOSE_MODE_LABEL: "true"}}
DB = {"image": "db:1", "deploy": POLICY}
PLAIN = DB | {"image": "plain:1"}  # without a VOLUME
START_FIRST = DB | {"deploy": POLICY | {"update_config": {"order": "start-first"}}}
TMPFS = DB | {"volumes": [{"type": "tmpfs", "target": "/data"}]}


class Shop(Simulation):
    """Simulates a stack whose service db has written to its image's VOLUME on node0."""

    def __init__(self, *, has_data: bool = True) -> None:
        super().__init__()
        self.add_node("node0")
        self.deploy(DB)
        self.add_node("node1")
        volume = AnonymousVolume(self.db.id, "shop_db", 1, 1, "/data", has_data)
        node = self.node("node0")
        report = replace(node.description, anonymous_volumes=[volume], current_anonymous_volumes={"f00d": volume})
        report = replace(report, volume_stacks=["shop"])
        self.commit(PutObject(replace(node, description=report)))
        self.settle()

    def node(self, id: str) -> Node:
        node = self.view.get(Node, id)
        assert node is not None
        return node

    @property
    def db(self) -> Service:
        (service,) = self.view.find(Service, "name", "shop_db")
        return service

    def db_nodes(self) -> list[str]:
        return [task.node_id for task in self.running(self.db.id)]

    def inherits(self) -> bool:
        return "f00d" in current_volumes(self.db, self.node("node0"))

    def deploy(self, db: dict[str, Any] | None, **options: Any) -> list[str]:
        """Deploy the stack with this definition of db, and return the notes about detached data."""
        services = {"web": PLAIN, "db": db} if db else {"web": PLAIN}
        paths = [] if db == PLAIN else ["/data"]
        deployment = Deployment(project={"services": services}, image_volumes={"db": paths}, **options)
        planned = plan_deploy(self.view, prepare_deployment("shop", deployment), VAULT, ids=self.new_id)
        if planned.changes:
            self.commit(*planned.changes)
        self.advance(60)

        for task in self.running(self.db.id) if db else ():
            if task.status.volume_paths is None:
                self.commit(PutObject(replace(task, status=replace(task.status, volume_paths=tuple(paths)))))
        self.change_leader()
        self.advance(60)
        return [note for note in planned.plan.notes if "detaches" in note]


@pytest.mark.parametrize(
    ("db", "renews", "cause"),
    [
        (None, False, "the service is removed"),
        (TMPFS, False, "another mount replaces it"),
        (PLAIN, False, "neither the file nor the image"),
        (DB | {"image": "db:2"}, True, "-V renews it"),
    ],
)
def test_deploy_names_detached_data_once(db: dict[str, Any] | None, renews: bool, cause: str) -> None:
    shop = Shop()
    (note,) = shop.deploy(db, renew_volumes=renews)
    assert note.startswith(f"service db: this deploy detaches the data in /data, because {cause}")
    assert "volume f00d on node node0" in note
    assert not shop.deploy(db, renew_volumes=renews)
    assert not Shop(has_data=False).deploy(db, renew_volumes=renews)


def test_start_first_has_a_note_in_deploys_that_do_not_stop() -> None:
    shop = Shop()
    (note,) = shop.deploy(START_FIRST, keep_networks=True)
    assert note.startswith("service db: an update or rollback detaches the data in /data, because start-first")

    (note,) = shop.deploy(START_FIRST | {"image": "db:2"})
    assert note.startswith("service db: this deploy detaches the data in /data, because start-first")
    assert "volume f00d on node node0" in note


def test_update_that_keeps_the_volume_has_no_note() -> None:
    assert not Shop().deploy(DB | {"image": "db:2"})


@pytest.mark.parametrize("db", [None, TMPFS, PLAIN])
def test_slot_runs_only_on_the_node_with_its_detached_volume(db: dict[str, Any] | None) -> None:
    shop = Shop()
    shop.deploy(db)
    shop.set_node("node0", state="down")
    shop.advance(600)
    assert db is None or "node1" in shop.db_nodes()

    shop.deploy(DB)
    if db is None:
        assert "node1" not in shop.db_nodes()
    else:
        assert shop.db.update_status
        assert "anonymous volume /data is on node node0" in shop.db.update_status.message

    shop.set_node("node0", state="ready")
    shop.deploy(DB)
    assert (shop.db_nodes(), shop.inherits()) == (["node0"], True)


@pytest.mark.parametrize("is_drained_first", [True, False])
def test_drain_moves_the_volume_of_a_restored_service(is_drained_first: bool) -> None:
    shop = Shop()
    shop.deploy(None)
    if is_drained_first:
        shop.set_node("node0", availability="drain")
    shop.deploy(DB)
    shop.set_node("node0", availability="drain")
    shop.settle()
    assert [each.spec.name for each in shop.view.find(VolumePlacement, "owner", shop.db.id)] == ["f00d"]


def test_rebuilt_image_gets_the_volume_that_stayed_on_a_drained_node() -> None:
    shop = Shop()
    shop.deploy(PLAIN)
    shop.set_node("node0", state="down")
    shop.advance(600)
    shop.set_node("node0", state="ready", availability="drain")
    shop.advance(60)
    assert shop.db_nodes() == ["node1"]

    shop.deploy(DB | {"image": "db:rebuilt"})
    assert [each.spec.name for each in shop.view.find(VolumePlacement, "owner", shop.db.id)] == ["f00d"]


def test_down_keeps_the_volume_that_a_slot_left_on_another_node() -> None:
    shop = Shop()
    shop.deploy(TMPFS | {"deploy": POLICY | {"placement": {"constraints": ["node.id==node1"]}}})
    scope = VolumeScope(services=["shop_db"])
    changes, _ = plan_stack_removal(shop.view, "shop", volumes=True, scope=scope)

    (request,) = (change.object.spec for change in changes if isinstance(change.object, Volume))
    assert not parse_requested_slots(request, "node0")
    assert parse_requested_slots(request, "node1") == {f"{shop.db.id}.1"}
    (note,) = describe_kept_anonymous_volumes(shop.view, "shop", None, scope)
    assert "shop_db:/data" in note


def test_note_advises_a_rollback() -> None:
    shop = Shop()
    assert not [*describe_kept_anonymous_volumes(shop.view, "shop", None, VolumeScope(services=["shop_db"]))]

    (note,) = shop.deploy(None)
    assert "roll it back" in note


def test_repinned_slot_does_not_return_to_the_data_that_it_left() -> None:
    shop = Shop()
    (pin,) = shop.view.all(SlotPin)
    shop.commit(*move_pin(shop.view, pin, shop.node("node1")))
    shop.deploy(None)
    shop.deploy(DB)
    assert shop.db_nodes() == ["node1"]


def test_volume_survives_more_removals_than_are_remembered() -> None:
    shop = Shop()
    for _ in range(MAX_FORMER_SERVICES + 2):
        shop.deploy(None)
        shop.deploy(DB)
    assert (shop.inherits(), len(shop.db.former_services)) == (True, MAX_FORMER_SERVICES)


@pytest.mark.parametrize("keep", [[], ["web"]])
def test_down_forgets_removed_services(keep: list[str]) -> None:
    shop = Shop()
    shop.deploy(None)
    shop.commit(*plan_stack_removal(shop.view, "shop", keep=keep)[0])
    shop.advance(60)
    assert not shop.view.count(SlotPin)
    shop.deploy(DB)
    assert not shop.inherits()


def test_down_of_a_restored_service_abandons_its_volume() -> None:
    shop = Shop()
    shop.deploy(None)
    shop.deploy(DB)
    shop.commit(*plan_service_removal(shop.view, "shop", ["shop_db"])[0])
    shop.deploy(DB)
    assert not shop.inherits()


@pytest.mark.parametrize("renewing_step", [0, 2, 3])
def test_renewal_before_or_after_a_removal_abandons_the_volume(renewing_step: int) -> None:
    shop = Shop()
    for step, db in enumerate([DB | {"image": "db:2"}, None, DB, DB | {"image": "db:3"}]):
        shop.deploy(db, renew_volumes=step == renewing_step)
    assert not shop.inherits()


def test_renewal_applies_to_a_reverted_change() -> None:
    shop = Shop()
    shop.deploy(TMPFS)
    shop.deploy(DB, renew_volumes=True)
    assert not shop.inherits()
