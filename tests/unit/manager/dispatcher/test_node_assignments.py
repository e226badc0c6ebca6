"""A node receives each object that it needs once, and a removal when it no longer needs it.

The incremental updates always add up to the full assignments that a new session would receive.
"""

from collections.abc import AsyncIterator
from random import Random
from typing import Any

import msgspec
import pytest

from common.model import (
    AttachedContainer,
    BackupSchedule,
    BackupTarget,
    BackupTargetSpec,
    Config,
    ConfigSpec,
    ContainerSpec,
    Network,
    Node,
    NodeDescription,
    Secret,
    Service,
    ServiceSpec,
    Target,
    Task,
    TaskState,
    TaskStatus,
    VolumePlacement,
    VolumePlacementSpec,
    VolumeState,
)
from common.model.shared import Mount, VolumeOptions
from common.model.target import NODES_PREFIX
from common.protocol.wire import Assignments, assignments_digest
from manager.dispatcher import subscriptions
from manager.dispatcher.node_assignments import ASSIGNMENT_KINDS, NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.store.base import Change, DeleteObject, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.unit.manager.dispatcher.objects import CLUSTER, FRONT, KEY, WEB, make_web_task

replace = msgspec.structs.replace


class FakeWorker:
    """Tracks the assignments of a worker that applies every update."""

    def __init__(self, node_id: str, directory: SubscriptionIndex, store: StateStore) -> None:
        self.dirty_count = 0
        self.close_reason = ""
        self._store = store
        self.set = NodeAssignments(node_id, directory, self._mark, self._close)
        directory.register(self.set)
        first = self.set.take_snapshot(store.view())
        self.by_kind: dict[str, dict[str, Any]] = {kind: dict(getattr(first, kind)) for kind in ASSIGNMENT_KINDS}

    def _mark(self) -> None:
        self.dirty_count += 1

    def _close(self, reason: str) -> None:
        self.close_reason = reason

    def receive_update(self) -> tuple[Assignments, dict[str, list[str]]]:
        changed, removed = self.set.take_changes(self._store.view())
        for kind in ASSIGNMENT_KINDS:
            self.by_kind[kind].update(getattr(changed, kind))
            for id in removed.get(kind, ()):
                del self.by_kind[kind][id]
        return changed, removed

    @property
    def assignments(self) -> Assignments:
        return Assignments(**self.by_kind)


class AssignmentsHarness:
    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.subscriptions = SubscriptionIndex()
        self._events = store.watch()

    async def commit(self, *changes: Change) -> None:
        """Commit the changes and pass the resulting event to the subscription index."""
        await self.store.commit(changes)
        event = await anext(self._events)
        for changed in event.changes:
            self.subscriptions.apply_change(self.store.view(), changed)

    def worker(self, node_id: str = "n1") -> FakeWorker:
        return FakeWorker(node_id, self.subscriptions, self.store)

    async def attach_container(self, *networks: str) -> None:
        """Attach one standalone container on node n1 to the given networks."""
        node = self.store.view().get(Node, "n1")
        assert node is not None
        await self.commit(
            PutObject(
                replace(
                    node, attached_containers=[AttachedContainer(container_id="own", network_id=id) for id in networks]
                )
            )
        )

    async def put_task(self, task: Task) -> None:
        old = self.store.view().get(Task, task.id)
        await self.commit(PutObject(replace(task, version=old.version) if old else task))


@pytest.fixture
async def harness() -> AsyncIterator[AssignmentsHarness]:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit(CLUSTER)
        yield AssignmentsHarness(store)


async def test_node_without_tasks_receives_only_ingress(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    assert {kind: list(objects) for kind, objects in worker.by_kind.items() if objects} == {
        "networks": ["ing"],
        "endpoints": ["web/ing"],
    }


async def test_task_is_sent_with_its_dependencies(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task())
    changed, removed = worker.receive_update()
    assert changed.tasks["t1"].spec == WEB.spec.task_template
    assert [a.network.spec.name for a in changed.tasks["t1"].networks_attachments if a.network] == ["front", "ingress"]
    assert (list(changed.networks), list(changed.secrets)) == (["front"], ["key"])
    assert set(changed.endpoints) == {"web/front", "web/ing"}
    assert removed == {}


async def test_unassigned_tasks_and_tasks_of_other_nodes_are_not_sent(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task(2, "n2"))
    await harness.put_task(make_web_task(3, "n1", TaskState.PENDING))
    changed, _ = worker.receive_update()
    assert (changed.tasks, changed.secrets) == ({}, {})
    assert list(changed.endpoints) == ["web/ing"]


async def test_a_status_is_not_sent_back(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task())
    worker.receive_update()
    await harness.put_task(make_web_task(state=TaskState.PREPARING))
    assert worker.receive_update() == (Assignments(), {})
    await harness.put_task(make_web_task(desired_state=TaskState.SHUTDOWN))
    assert list(worker.receive_update()[0].tasks) == ["t1"]


async def test_task_shutdown_and_backend_withdrawal_share_one_message(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task(state=TaskState.RUNNING))
    changed, _ = worker.receive_update()
    assert changed.endpoints["web/ing"].backends[0].ready
    running = harness.store.view().get(Task, "t1")
    assert running is not None
    await harness.store.commit([PutObject(replace(running, desired_state=TaskState.SHUTDOWN))])
    worker.set.mark_dirty("tasks", "t1")  # marked by an earlier change; this one is not processed yet
    changed, _ = worker.receive_update()
    assert list(changed.tasks) == ["t1"]
    assert [changed.endpoints[f"web/{id}"].backends[0].ready for id in ("ing", "front")] == [False, False]


async def test_networks_of_attached_containers_are_sent_with_endpoints(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.attach_container("front")
    changed, _ = worker.receive_update()
    assert (list(changed.networks), list(changed.endpoints)) == (["front"], ["web/front"])
    await harness.attach_container()
    assert worker.receive_update()[1] == {"networks": ["front"], "endpoints": ["web/front"]}
    await harness.attach_container("front")
    assert "front" in harness.worker().by_kind["networks"]


async def test_terminal_task_releases_dependencies_but_stays_until_deleted(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task())
    worker.receive_update()
    await harness.put_task(make_web_task(state=TaskState.FAILED))
    assert worker.receive_update()[1] == {"networks": ["front"], "secrets": ["key"], "endpoints": ["web/front"]}
    await harness.commit(DeleteObject(harness.store.view().find(Task, "node", "n1")[0]))
    assert worker.receive_update()[1] == {"tasks": ["t1"]}


async def test_shared_dependency_is_removed_with_its_last_task(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task(1))
    await harness.put_task(make_web_task(2))
    worker.receive_update()
    await harness.put_task(make_web_task(1, state=TaskState.COMPLETE))
    assert worker.receive_update()[1] == {}
    await harness.put_task(make_web_task(2, state=TaskState.COMPLETE))
    assert worker.receive_update()[1]["secrets"] == ["key"]


async def test_endpoint_update_is_sent_only_to_nodes_on_the_network(harness: AssignmentsHarness) -> None:
    worker, other = harness.worker("n1"), harness.worker("n2")
    await harness.put_task(make_web_task(1, "n1"))
    worker.receive_update()
    other.receive_update()
    await harness.put_task(make_web_task(1, "n1", TaskState.RUNNING))
    assert worker.receive_update()[0].endpoints["web/front"].backends[0].ready
    assert list(other.receive_update()[0].endpoints) == ["web/ing"]


async def test_tasks_keep_their_spec_after_service_is_deleted(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task())
    worker.receive_update()
    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.commit(DeleteObject(service))
    assert worker.receive_update()[1] == {"endpoints": ["web/front", "web/ing"]}
    await harness.put_task(make_web_task(desired_state=TaskState.REMOVE))
    assert worker.receive_update()[0].tasks["t1"].spec == WEB.spec.task_template


async def test_a_changed_secret_or_network_is_sent_again(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task())
    worker.receive_update()
    secret, network = harness.store.view().get(Secret, "key"), harness.store.view().get(Network, "front")
    assert secret is not None
    assert network is not None
    await harness.commit(PutObject(replace(secret, spec=replace(secret.spec, labels={"a": "b"}))))
    await harness.commit(PutObject(replace(network, vni=9999)))
    changed, _ = worker.receive_update()
    assert list(changed.secrets) == ["key"]
    assert changed.networks["front"].vni == 9999
    assert [a.network.vni for a in changed.tasks["t1"].networks_attachments if a.network] == [9999, 4096]


async def test_an_unrelated_change_marks_nothing(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.commit(PutObject(Config(id="other", spec=ConfigSpec(name="other"))))
    await harness.commit(PutObject(Secret(id="other", spec=KEY.spec.__class__(name="other"))))
    await harness.commit(PutObject(Network(id="other", spec=FRONT.spec.__class__(name="other", driver="overlay"))))
    assert worker.dirty_count == 0


async def test_new_session_closes_the_old_one(harness: AssignmentsHarness) -> None:
    old, new = harness.worker(), harness.worker()
    assert old.close_reason == "the node opened a new session"
    harness.subscriptions.unregister(old.set)
    old.set.unsubscribe_all()
    await harness.put_task(make_web_task())
    assert (old.dirty_count, list(new.receive_update()[0].tasks)) == (0, ["t1"])


@pytest.mark.parametrize("seed", range(20))
async def test_incremental_updates_equal_full_assignments(harness: AssignmentsHarness, seed: int) -> None:
    rng = Random(seed)
    worker = harness.worker()
    for _ in range(60):
        await change_random_task(harness, rng)
        if rng.random() < 0.5:
            worker.receive_update()
    worker.receive_update()
    fresh = harness.worker()
    assert assignments_digest(worker.assignments) == assignments_digest(fresh.assignments)
    assert worker.set.take_changes(harness.store.view()) == (Assignments(), {})


async def change_random_task(harness: AssignmentsHarness, rng: Random) -> None:
    number = rng.randrange(5)
    old = harness.store.view().get(Task, f"t{number}")
    if old is None:
        await harness.put_task(make_web_task(number, rng.choice(("n1", "n2")), TaskState.PENDING))
    elif old.status.state.terminal and rng.random() < 0.5:
        await harness.commit(DeleteObject(old))
    else:
        states = [state for state in TaskState if state.order >= old.status.state.order]
        status = TaskStatus(state=rng.choice(states[:4]), healthy=rng.random() < 0.8)
        desired = rng.choice((TaskState.RUNNING, TaskState.RUNNING, TaskState.SHUTDOWN))
        await harness.commit(PutObject(replace(old, status=status, desired_state=desired)))


async def test_status_report_does_not_wake_the_reporting_session(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    await harness.put_task(make_web_task())
    worker.receive_update()
    dirty_count = worker.dirty_count
    await harness.put_task(make_web_task(state=TaskState.PREPARING))
    assert worker.dirty_count == dirty_count
    await harness.put_task(make_web_task(state=TaskState.PREPARING, desired_state=TaskState.SHUTDOWN))
    assert worker.dirty_count > dirty_count


async def test_registry_credentials_go_only_to_nodes_running_the_service(harness: AssignmentsHarness) -> None:
    worker, other = harness.worker(), harness.worker("n2")
    await harness.put_task(make_web_task())
    worker.receive_update()
    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.commit(PutObject(replace(service, credentials=b"one")))
    changed, _ = worker.receive_update()
    assert changed.tasks["t1"].has_credentials
    assert {id: credentials.header for id, credentials in changed.accounts.items()} == {"web": "one"}
    assert other.receive_update()[0].accounts == {}
    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.commit(PutObject(replace(service, credentials=b"two")))
    assert worker.receive_update()[0].accounts["web"].header == "two"
    await harness.put_task(make_web_task(state=TaskState.FAILED))
    assert worker.receive_update()[1]["accounts"] == ["web"]
    assert assignments_digest(worker.assignments) == assignments_digest(harness.worker().assignments)


async def test_volume_primary_and_replicas_receive_peer_addresses(harness: AssignmentsHarness) -> None:
    await harness.commit(
        *(PutObject(Node(id=id, description=NodeDescription(peer_address=f"{id}:2378"))) for id in ("a", "b"))
    )
    placement = VolumePlacement(
        id="v", spec=VolumePlacementSpec(name="data"), primary="a", replicas=["b"], states={"a": VolumeState()}
    )
    await harness.commit(PutObject(placement))
    worker, replica, other = harness.worker("a"), harness.worker("b"), harness.worker("c")
    assert (worker.assignments.homes["v"].addresses, worker.assignments.homes["v"].states) == ({"b": "b:2378"}, {})
    assert (replica.assignments.homes["v"].addresses, other.assignments.homes) == ({"a": "a:2378"}, {})

    node = harness.store.view().get(Node, "b")
    assert node is not None
    await harness.commit(PutObject(replace(node, description=NodeDescription(peer_address="b:9"))))
    for member in (worker, replica):
        member.receive_update()
    assert worker.assignments.homes["v"].addresses == {"b": "b:9"}
    assert replica.assignments.homes["v"].addresses == {"a": "a:2378"}


async def test_backup_target_nodes_get_peer_addresses_and_the_key_only_if_needed(harness: AssignmentsHarness) -> None:
    def node(id: str, address: str) -> Node:
        return Node(id=id, description=NodeDescription(hostname=id, peer_address=address))

    unsealed = Target(name="spare", repository=f"{NODES_PREFIX}a,b", key="k", environment={"A": "b"})
    target = BackupTarget(
        id="t",
        spec=BackupTargetSpec(name="spare", repository=unsealed.repository),
        sealed=msgspec.msgpack.encode(unsealed),
    )
    await harness.commit(
        PutObject(node("a", "a:7946")),
        PutObject(node("b", "b:7946")),
        PutObject(node("c", "c:7946")),
        PutObject(target),
    )
    first, second, primary = (FakeWorker(id, harness.subscriptions, harness.store) for id in "abc")
    assert ("spare" in primary.by_kind["targets"], second.by_kind["targets"]["spare"].key) == (False, "")

    schedule = BackupSchedule(to="spare", keep={"last": 1})
    spec = VolumePlacementSpec(name="data", backup=schedule)
    await harness.commit(PutObject(VolumePlacement(id="v", spec=spec, primary="c", replicas=["b"])))
    for worker in (first, second, primary):
        worker.receive_update()
    assert second.by_kind["targets"]["spare"].key == "k", "a replica node needs the key to back up its replica"
    assert first.by_kind["targets"]["spare"].keep == {"data": {"last": 1}}
    assert primary.by_kind["targets"]["spare"].key == "k"

    await harness.commit(PutObject(replace(node("b", "b:1"), version=harness.store.view().get(Node, "b").version)))  # type: ignore[union-attr]
    primary.receive_update()
    assert [target_node.address for target_node in primary.by_kind["targets"]["spare"].nodes] == ["a:7946", "b:1"]
    await harness.commit(DeleteObject(harness.store.view().get(Node, "a")))  # type: ignore[arg-type]
    second.receive_update()
    assert (second.by_kind["targets"]["spare"].key, len(second.by_kind["targets"]["spare"].nodes)) == ("k", 1)


async def test_running_task_is_sent_again_when_a_volume_command_changes(harness: AssignmentsHarness) -> None:
    async def set_command(command: str) -> None:
        service = harness.store.view().get(Service, "web")
        assert service is not None
        options = VolumeOptions(labels={"shoal.before": command})
        mounts = [Mount(type="volume", source="data", target="/data", volume_options=options)]
        template = replace(service.spec.task_template, container_spec=ContainerSpec(image="hello", mounts=mounts))
        await harness.commit(PutObject(replace(service, spec=replace(service.spec, task_template=template))))

    await set_command("sync")
    await harness.put_task(make_web_task())
    worker = harness.worker()
    await set_command("dump")
    worker.receive_update()
    (mount,) = worker.by_kind["tasks"]["t1"].spec.container_spec.mounts
    assert mount.volume_options.labels == {"shoal.before": "dump"}


async def test_route_ports_are_computed_once_per_service_version(
    harness: AssignmentsHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    versions: list[int] = []
    monkeypatch.setattr(
        subscriptions, "task_route_ports", lambda service, _: versions.append(service.version.index) or ()
    )
    await harness.commit(*(PutObject(make_web_task(number)) for number in range(1, 6)))
    harness.worker()
    assert len(versions) == 1
    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.store.commit([PutObject(service)])  # the view is now ahead of the subscription index
    harness.worker()
    assert len(versions) == len({*versions}) == 2


async def test_every_node_receives_the_read_only_host_paths_while_a_service_mounts_them(
    harness: AssignmentsHarness,
) -> None:
    worker = harness.worker()
    mounts = [Mount(type="bind", source=path, target=path, read_only=True) for path in ("/etc/site", "/etc/localtime")]
    template = replace(WEB.spec.task_template, container_spec=ContainerSpec(image="hello", mounts=mounts))
    spec = replace(WEB.spec, name="site", labels={"shoal.as-project": ""}, task_template=template)
    await harness.commit(PutObject(Service(id="site", spec=spec)))
    assert worker.receive_update()[0].host_paths == {"/etc/site": True}

    await harness.commit(DeleteObject(harness.store.view().get(Service, "site")))
    assert worker.receive_update()[1] == {"host_paths": ["/etc/site"], "standby": ["site"]}


async def test_node_is_asked_for_writable_paths_and_local_images(harness: AssignmentsHarness) -> None:
    worker = harness.worker()
    mounts = [Mount(type="bind", source="/srv/data", target="/data")]
    container = ContainerSpec(image="hello", pull_policy="never", mounts=mounts)
    template = replace(WEB.spec.task_template, container_spec=container)
    spec = ServiceSpec(name="site", labels={"shoal.as-project": ""}, task_template=template)
    await harness.commit(PutObject(Service(id="site", spec=spec)))
    assert worker.receive_update()[0].host_paths == {"/srv/data": False, "image:hello": False}
