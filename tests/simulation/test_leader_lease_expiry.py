"""Tests that no leader-only component spins and starves a busy event loop, whenever the leader's lease expires."""

import asyncio
import re
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec import msgpack

import manager
from common.aio.duties import DutyLedger
from common.errors import Unavailable
from common.model import (
    ClusterCredentials,
    ClusterCredentialsSpec,
    GitOpsSource,
    Receiver,
    ReceiverSpec,
    Stack,
    StackSpec,
)
from manager.context import Context
from manager.controllers.all import all_controllers
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.overdue_duties import publish_overdue_duties
from manager.controllers.runner import run_controllers
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.heartbeat_acks import HeartbeatAcks
from manager.loops.all import create_control_loops
from manager.loops.driver import ControlLoopDriver
from manager.state.bootstrap import bootstrap_changes
from manager.state.images.cluster_credentials import RegistryLogin
from manager.state.images.cluster_credentials import seal_registry_login as sealed_login
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.etcd.applier import EtcdLogApplier as Replica
from manager.store.etcd.compactor import EtcdLogCompactor
from manager.store.etcd.election import EtcdLeaderElection
from manager.store.etcd.keys import EtcdKeyLayout
from manager.store.log import not_leader_error
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.virtual_time import VirtualTimeLoop, run

NODE = "node0"
KEYS = EtcdKeyLayout("/shoal/x")
VAULT = Vault(bytes(32))
LEADERSHIP_LOOP_PATTERN = re.compile(r"while True:\n(?:(?!.*\bdef ).*\n)*?.*leadership\(True\)|run_while_leader\(")
LEASE_COUNT, LEASE_DURATION = 30, 10.0  # number of leases, and seconds per lease


class LeasedLog(InMemoryConsensusLog):
    """Models lease-based leadership, as with etcd, where the lease can expire by the clock before its timer fires."""

    def __init__(self) -> None:
        super().__init__()
        self.election: Any = EtcdLeaderElection(None, KEYS, NODE, "10.0.0.1:2377", 4)  # type: ignore[arg-type]

    def become_leader(self, seconds: float) -> None:
        """Become leader as the election does, with a lease that is never renewed."""
        loop, election = asyncio.get_running_loop(), self.election
        election._lease_deadline = loop.time() + seconds
        election._timer = loop.call_at(election._lease_deadline, election._step_down)
        election._fencing_token = 1
        election._is_following.clear()
        election._is_leading.set()

    def is_leader(self) -> bool:
        return bool(self.election.fencing_token())

    async def wait_for_leadership(self, wanted: bool) -> None:
        await self.election.wait_for_leadership(wanted)

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        if leading and not self.is_leader():
            raise not_leader_error()
        return await super().propose(data, leading=leading)


class UnavailableRemote:
    """Stands in for every remote dependency. Each call increments `calls` and raises Unavailable."""

    def __init__(self) -> None:
        self.calls = 0

    async def __call__(self, *_: object, **__: object) -> Any:
        self.calls += 1
        raise Unavailable("timed out")

    txn = poll_repository = deploy_commit = log_in = save_cluster_backup = __call__
    kill_container = restore_volume = advance_import = look_up_tag = __call__


def leader_components(
    store: StateStore, log: LeasedLog, loop: VirtualTimeLoop, remote: UnavailableRemote
) -> dict[str, Callable[[], Coroutine[Any, Any, None]]]:
    """Return the entry point of each leader-only component, keyed by its module path."""
    client: Any = remote
    context = Context(store, Dispatcher(store, clock=loop.time), VAULT, StandaloneConsensusGroup(NODE), NODE, [])
    replica = Replica(client, KEYS, store._machine, lambda *_: None)  # type: ignore[arg-type]
    replica.index = 1  # a snapshot is due
    return {
        "controllers/runner.py": partial(
            run_controllers, store, partial(all_controllers, context, client, client, client, 30.0)
        ),
        "dispatcher/heartbeat_acks.py": HeartbeatAcks(store, loop.time).run,
        "dispatcher/liveness.py": context.dispatcher.run,
        "store/etcd/compactor.py": partial(
            EtcdLogCompactor(client, KEYS, log.election, store._machine, 1, 1).run, replica
        ),  # type: ignore[arg-type]
        "loops/driver.py": ControlLoopDriver(store, create_control_loops(vault=VAULT)).run,
        "controllers/overdue_duties.py": lambda: publish_overdue_duties(store, NODE, DutyLedger()),
    }


def modules_awaiting_leadership() -> set[str]:
    """Return the manager modules that wait for leadership in a loop."""
    directory = Path(manager.__file__).parent
    files = {str(file.relative_to(directory)): file.read_text() for file in directory.rglob("*.py")}
    return {name for name, text in files.items() if LEADERSHIP_LOOP_PATTERN.search(text)} - {"store/leadership.py"}


@pytest.mark.parametrize("seed_", range(3))
def test_lease_expiry_at_any_time_does_not_starve_event_loop(seed_: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.controllers.all.send_notification", UnavailableRemote())
    random = Random(seed_)

    async def run_leases(loop: VirtualTimeLoop) -> None:
        log, remote = LeasedLog(), UnavailableRemote()
        async with open_store(log) as store, asyncio.TaskGroup() as group:
            await store.commit(bootstrap_changes(store.view(), NODE, []))
            sealed = VAULT.seal("r", msgpack.encode(NotificationDestination(address="https://192.0.2.1/")))
            receiver = Receiver(id="r", spec=ReceiverSpec(name="ops", form="webhook", after=0), sealed=sealed)
            stack = Stack(id="s", spec=StackSpec(name="shop"), follow=GitOpsSource(url="https://192.0.2.1/shop.git"))
            credentials = ClusterCredentials(
                id="a", spec=ClusterCredentialsSpec(name="192.0.2.1"), sealed=sealed_login(VAULT, "a", RegistryLogin())
            )
            await store.commit([PutObject(receiver), PutObject(stack), PutObject(credentials)])
            components = leader_components(store, log, loop, remote)
            assert components.keys() == modules_awaiting_leadership(), (
                "every leader-only component must be covered by this test"
            )
            tasks = [group.create_task(entry_point(), name=name) for name, entry_point in components.items()]
            for _ in range(LEASE_COUNT):
                log.become_leader(LEASE_DURATION)
                await log.wait_for_leadership(False)
                await asyncio.sleep(1.0)
            assert remote.calls > LEASE_COUNT, "the components must do work while this manager is the leader"
            for task in tasks:
                task.cancel()

    run(run_leases, late=lambda: random.uniform(0.0, LEASE_DURATION) if random.random() < 0.01 else 0.0)
