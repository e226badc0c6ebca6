"""The network's ControlPlane over the manager's API: places of users' containers on the cluster's networks."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from common import places
from common.places import AttachRequest, AttachResponse, DetachRequest
from worker.membership.manager import ManagerApi
from worker.membership.membership import Membership
from worker.network.base import LocalNodeInfo


class AttachmentClient:
    """For the containers of one node."""

    def __init__(self, manager: ManagerApi, membership: Membership) -> None:
        self._manager = manager
        self._membership = membership

    def local_node(self) -> LocalNodeInfo:
        return LocalNodeInfo(node_id=self._membership.node_id, data_path=self._membership.data_path())

    async def attach(
        self, container_id: str, network: str, addresses: Sequence[str], names: Sequence[str]
    ) -> AttachResponse:
        """Waits a while for a manager that is starting; see ControlPlane."""
        wish = AttachRequest(
            node_id=self._membership.node_id,
            container_id=container_id,
            network=network,
            addresses=[*addresses],
            names=[*names],
        )
        answer = await self._manager.call_any("POST", places.ATTACHMENTS_PATH, wish)
        return msgspec.json.decode(answer, type=AttachResponse)

    async def detach(self, container_id: str, network_id: str) -> None:
        """Does not wait: a place that is not given back now is given back with the next session."""
        gone = DetachRequest(node_id=self._membership.node_id, container_id=container_id, network_id=network_id)
        await self._manager.call_any("DELETE", places.ATTACHMENTS_PATH, gone, wait=False)
