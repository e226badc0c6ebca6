"""Builds a manager session for tests that run without a daemon."""

from unittest.mock import AsyncMock, Mock

from common.settings import Settings
from worker.agent.base import SessionMembership, TaskHost
from worker.agent.client import ManagerSession
from worker.agent.metrics import SessionMetrics
from worker.agent.service_networks import ServiceNetworks
from worker.agent.task_volumes import TaskVolumes
from worker.agent.usage import UsageReporter
from worker.images.p2p.locator import BlobLocator
from worker.peers.server import PeerServer
from worker.storage.fencing.lease import VolumeLease


def create_session(
    settings: Settings, membership: SessionMembership, host: TaskHost, services: ServiceNetworks
) -> ManagerSession:
    """Return a session for a node that has no volumes, proxy or peer port."""
    free_space = Mock(report=lambda: None)
    return ManagerSession(
        settings,
        membership,
        host,
        services,
        consumers=(),
        reporters=(),
        wait_for_proxy=AsyncMock(),
        metrics=SessionMetrics(),
        locator=Mock(BlobLocator),
        peer_server=Mock(PeerServer, address=""),
        checkup=AsyncMock(return_value=()),
        usage=Mock(UsageReporter),
        lease=Mock(VolumeLease, heartbeat_timestamp=lambda: 0.0),
        volumes=Mock(TaskVolumes, set_desired=lambda assignments: assignments, free_space=free_space),
    )
