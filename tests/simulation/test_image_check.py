"""Runs the daily image check for days in virtual time, through changes of the leader, and up to a receiver's notifications."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from common.api.parse import encode_base64_json_header
from common.compose.names import STACK_LABEL
from common.model import (
    Cluster,
    ClusterCredentials,
    ContainerSpec,
    Node,
    NodeDescription,
    NodeSpec,
    PinnedImage,
    Receiver,
    ReceiverSpec,
    Service,
    ServiceSpec,
    TaskSpec,
)
from common.model.account import ClusterCredentialsSpec
from common.model.preview import PreviewGroup, PreviewGroupSpec
from common.protocol.tag_lookup_api import TagLookup, TagLookupResult
from manager.context import Context
from manager.controllers.image_check import ImageCheckController
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.formatting import Notification
from manager.controllers.notifications.notifier import AlertNotifier, AlertRecorder
from manager.controllers.runner import ControllerRunner
from manager.dispatcher.dispatcher import Dispatcher
from manager.findings.outdated_images import outdated_image_notices
from manager.state.images.cluster_credentials import RegistryLogin, seal_registry_login
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks
from tests.harness.virtual_time import VirtualTimeLoop, run

START = datetime(2027, 1, 4, tzinfo=UTC)
REGISTRY = "registry.test"


def _digest(release: int) -> str:
    return f"sha256:{release:064}"


class ImageWorld:
    """`releases` has the current release of each repository that is not at 1. A new leader serves each call of `lead`."""

    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.context = Context(store, Dispatcher(store), Vault(bytes(32)), StandaloneConsensusGroup("one"), "one", [])
        self.releases: dict[str, int] = {}
        self.lookups: list[TagLookup] = []
        self.notifications: list[Notification] = []

    async def put(self, *objects: Any) -> None:
        await self.store.commit([*map(PutObject, objects)])

    async def deploy(self, name: str, repository: str, release: int = 1, **fields: Any) -> None:
        template = TaskSpec(container_spec=ContainerSpec(image=f"{REGISTRY}/{repository}:1@{_digest(release)}"))
        spec = ServiceSpec(name=name, labels={STACK_LABEL: name.partition("_")[0]}, task_template=template, **fields)
        await self.put(replace(self.store.view().get(Service, name) or Service(id=name, spec=spec), spec=spec))

    async def lead(self, hours: float) -> None:
        controller = ImageCheckController(self.store, self.context.vault, self._look_up)
        async with background_tasks(ControllerRunner(self.store, controller, lambda *_: None).run()):
            await asyncio.sleep(hours * 3600)

        recorder = AlertRecorder(self.context)
        notifier = AlertNotifier(self.context, self._send)
        for _ in range(3):
            await recorder.sync("alerts")
            await notifier.sync("ops")
            await asyncio.sleep(61)

    @property
    def outdated(self) -> set[str]:
        view = self.store.view()
        return {notice.subject for notice in outdated_image_notices(view, view.all(Service))}

    @property
    def summaries(self) -> list[list[str]]:
        return [[alert.subject.split()[0] for alert in each.faults] for each in self.notifications]

    async def _look_up(self, lookup: TagLookup) -> TagLookupResult:
        self.lookups.append(lookup)
        repository = lookup.name.removeprefix(f"{REGISTRY}/").removesuffix(":1")
        return TagLookupResult(image=PinnedImage(digest=_digest(self.releases.get(repository, 1))))

    async def _send(self, form: str, destination: NotificationDestination, notification: Notification) -> str:
        self.notifications.append(notification)
        return "ok"


def simulate(scenario: Callable[[ImageWorld], Awaitable[None]]) -> None:
    async def run_world(loop: VirtualTimeLoop) -> None:
        async with open_store(InMemoryConsensusLog(), lambda: START + timedelta(seconds=loop.time())) as store:
            world = ImageWorld(store)
            destination = msgpack.encode(NotificationDestination(address="https://hooks.internal/"))
            spec = ReceiverSpec(name="ops", form="webhook", topics=["images"])
            receiver = Receiver(id="ops", spec=spec, sealed=world.context.vault.seal("ops", destination))
            await world.put(Cluster(id="cluster"), receiver)
            await world.deploy("shop_db", "postgres")
            await scenario(world)

    run(run_world)


def test_check_runs_once_a_day_whoever_leads() -> None:
    async def scenario(world: ImageWorld) -> None:
        world.releases["postgres"] = 2
        await world.lead(hours=23)
        assert not world.lookups

        for _ in range(12):
            await world.lead(hours=2)
            assert world.outdated == {"shop_db"}
        assert len(world.lookups) == 1
        await world.lead(hours=49)
        assert len(world.lookups) == 4

    simulate(scenario)


def test_old_cluster_contacts_no_registry_in_its_first_hour() -> None:
    async def scenario(world: ImageWorld) -> None:
        await asyncio.sleep(30 * 24 * 3600)
        await world.lead(hours=0.9)
        assert not world.lookups
        await world.lead(hours=1.1)
        assert len(world.lookups) == 1

    simulate(scenario)


def test_one_summary_is_sent_only_when_the_list_grows() -> None:
    async def scenario(world: ImageWorld) -> None:
        await world.deploy("wiki_db", "postgres")
        await world.deploy("wiki_cache", "redis")
        world.releases["postgres"] = 2
        await world.lead(hours=25)
        assert world.summaries == [["shop_db", "wiki_db"]]
        assert len(world.lookups) == 2

        world.releases["postgres"] = 3
        await world.deploy("shop_db", "postgres", 3)
        assert world.outdated == {"wiki_db"}
        await world.lead(hours=24)
        world.releases["redis"] = 2
        await world.lead(hours=24)
        world.releases["postgres"] = 4
        await world.lead(hours=24)
        assert world.summaries == [["shop_db", "wiki_db"], ["wiki_cache"], ["shop_db"]]

    simulate(scenario)


def test_no_registry_is_contacted_while_the_check_is_off() -> None:
    async def scenario(world: ImageWorld) -> None:
        await world.put(replace(world.store.view().get(Cluster, "cluster"), skips_image_checks=True))
        await world.lead(hours=72)
        assert not world.lookups

    simulate(scenario)


def test_check_waits_until_all_managers_are_upgraded() -> None:
    async def scenario(world: ImageWorld) -> None:
        description = NodeDescription()
        description = replace(description, engine=replace(description.engine, engine_version="28.0.0+shoal.0.8.0"))
        await world.put(Node(id="old", spec=NodeSpec(role="manager"), description=description))
        await world.lead(hours=72)
        assert not world.lookups

    simulate(scenario)


def test_previews_are_skipped_and_deploy_users_get_no_withheld_credentials() -> None:
    async def scenario(world: ImageWorld) -> None:
        header = encode_base64_json_header({"username": "me", "password": "secret", "serveraddress": REGISTRY})
        sealed = seal_registry_login(world.context.vault, "login", RegistryLogin(header=header))
        await world.put(
            ClusterCredentials(id="login", spec=ClusterCredentialsSpec(name=REGISTRY), sealed=sealed),
            PreviewGroup(id="pr", spec=PreviewGroupSpec(name="pr")),
        )
        await world.deploy("pr-7_db", "mysql")
        await world.deploy("team_db", "mariadb", confined=True)
        await world.lead(hours=25)
        assert {*world.lookups} == {
            TagLookup(name=f"{REGISTRY}/postgres:1", credentials=(header,)),
            TagLookup(name=f"{REGISTRY}/mariadb:1", is_confined=True),
        }

    simulate(scenario)
