"""Runs a manager process: the real store, dispatcher and control loops, wired as in manager/daemon.py."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, cast

import msgspec

from common.errors import ShoalError, Unavailable
from common.responses.status import StatusJson
from manager.api.status.status import StatusApi
from manager.context import Context
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.failure_detection import LocalManager
from manager.dispatcher.remote.managers import LeaderHeartbeatAck, NoRemoteManagers
from manager.loops.all import create_control_loops
from manager.loops.driver import ControlLoopDriver
from manager.store.store import StateStore
from tests.simulation.disturbances.consensus import Consensus, MemberLog
from tests.simulation.disturbances.network import Network, WebSocket
from tests.simulation.disturbances.processes import Process, ProcessLoop

MANAGER_PORT = 2377


class Manager:
    """`managers` holds the current manager process of each host."""

    def __init__(
        self,
        loop: ProcessLoop,
        process: Process,
        network: Network,
        consensus: Consensus,
        managers: Mapping[str, Manager],
    ) -> None:
        self.process = process
        log = MemberLog(consensus, process)
        self.store = StateStore(cast(Any, log), log.machine, loop.wall_time)
        self.dispatcher = Dispatcher(
            self.store,
            other_managers=_OtherManagers(self.store, log, network, consensus, managers),
            clock=loop.time,
            probe_host=partial(network.probe, process.host),
            manager=LocalManager(process.host),
            is_address_missing=lambda: process.host in network.without_address,
        )
        loops = create_control_loops(
            heartbeat_age=self.dispatcher.heartbeat_age,
            leader_age=self.dispatcher.leader_age,
            has_reconnected=self.dispatcher.has_reconnected,
            contact_age=self.dispatcher.contact_age,
        )
        process.spawn(self.dispatcher.run())
        process.spawn(ControlLoopDriver(self.store, loops).run())

    async def request_status(self, stack: str) -> StatusJson:
        """Call the endpoint behind `shoal status`."""
        vault: Any = SimpleNamespace(unseal_secret=lambda secret: secret)
        group: Any = SimpleNamespace(votes=True)
        context = Context(self.store, self.dispatcher, vault, group, self.process.host, address_pools=())
        response: Any = await StatusApi(context).status(cast(Any, SimpleNamespace(query={"stack": stack})))
        return cast(StatusJson, msgspec.json.decode(response.body))

    def accept(self, socket: WebSocket, client_address: str) -> None:
        """`client_address` is empty for the local daemon."""
        self.process.spawn(self._serve(socket, client_address))

    async def _serve(self, socket: Any, client_address: str) -> None:
        try:
            await self.dispatcher._run_session(socket, client_address, None)
        except* ShoalError as failures:
            await self.dispatcher._refuse(socket, failures.exceptions[0], None)
        except* OSError:
            pass
        finally:
            await socket.close()


class _OtherManagers(NoRemoteManagers):
    def __init__(
        self, store: StateStore, log: MemberLog, network: Network, consensus: Consensus, managers: Mapping[str, Manager]
    ) -> None:
        super().__init__(store)
        self._log = log
        self._network = network
        self._consensus = consensus
        self._managers = managers

    def leader(self) -> str | None:
        leader = self._consensus.leader
        if leader is self._log:
            return ""
        return f"{leader.host}:{MANAGER_PORT}" if leader and self._consensus.knows_leader(self._log) else None

    async def forward_heartbeats(self, nodes: Sequence[str], timeout: float) -> LeaderHeartbeatAck:
        assert self._consensus.leader is not None
        leader = self._managers[self._consensus.leader.host]
        try:
            await self._network.reach(self._log.host, leader.process, timeout)
        except OSError:
            raise Unavailable("the leader is unreachable") from None

        receipt = leader.dispatcher.record_heartbeats(nodes)
        if receipt is None:
            raise Unavailable("the leader has changed")
        return receipt
