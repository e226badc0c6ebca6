"""Provides a manager session that runs only tasks and service networks, for simulated workers and tests."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

from common.protocol.wire import LoadReport, LoadRequest
from common.settings import DaemonSettings
from worker.agent.base import SessionMembership, TaskContainerHost
from worker.agent.connection import CurrentConnection
from worker.agent.metrics import SessionMetrics
from worker.agent.networks.service_networks import ServiceNetworkProgrammer
from worker.agent.session.client import ManagerSession
from worker.storage.fencing.held_promises import HeldPromises
from worker.storage.fencing.offer_file import OfferFile


def _ignore(*_: object, **__: object) -> None:
    pass


async def _skip(*_: object) -> None:
    pass


async def _no_findings(repair: bool) -> tuple[()]:
    return ()


async def _report_no_load(request: LoadRequest) -> LoadReport:
    return LoadReport(id=request.id, at=time.monotonic())


def _stub(**attributes: object) -> Any:
    return SimpleNamespace(**attributes)


class BareSession(ManagerSession):
    """A session of a node that has no volumes, proxy, peer port or usage reports."""

    def __init__(
        self,
        settings: DaemonSettings,
        membership: SessionMembership,
        host: TaskContainerHost,
        services: ServiceNetworkProgrammer,
    ) -> None:
        super().__init__(
            settings,
            membership,
            host,
            services,
            consumers=(services,),
            reporters=(),
            wait_for_proxy=_skip,
            current=CurrentConnection(),
            metrics=SessionMetrics(),
            locator=_stub(report_blobs_to_manager=_skip, receive=_ignore),
            peer_server=_stub(address="", wait_for_address=_skip, apply_update=_ignore),
            checkup=_no_findings,
            usage=_stub(run=_skip, send_reports=_skip, measure_load=_report_no_load),
            announce_removal=lambda: False,
            require_working_disks=_ignore,
            lease=_stub(
                run=_skip,
                recover=_ignore,
                set_tasks=_ignore,
                set_desired=_ignore,
                confirmed_leases=[],
                record_leader_ack=_ignore,
                record_node_removal=_ignore,
                heartbeat_timestamp=lambda: 0.0,
                held_promises=HeldPromises(time.monotonic, OfferFile(settings.state, "boot")),
            ),
            volumes=_stub(
                hand_over_moving_volumes=_skip,
                stream_volume_states=_skip,
                request_report=_ignore,
                set_desired=lambda assignments: assignments,
                free_space=_stub(smoothed_free_bytes=_ignore),
                anonymous_volumes=_stub(refresh=_ignore),
            ),
        )
