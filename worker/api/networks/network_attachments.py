"""Implements the network's `NetworkControlPlane` over the manager API, to attach standalone containers to cluster networks."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from common.protocol import attachment_api
from common.protocol.attachment_api import NetworkAttachRequest, NetworkAttachResponse, NetworkDetachRequest
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership
from worker.network.base import LocalNodeInfo


class NetworkAttachmentClient:
    def __init__(self, manager: LocalManagerClient, membership: NodeMembership) -> None:
        self._manager = manager
        self._membership = membership

    def local_node(self) -> LocalNodeInfo:
        return LocalNodeInfo(
            node_id=self._membership.node_id,
            data_path=self._membership.data_path_address(),
            blocks_outbound=self._membership.identity.blocks_outbound,
        )

    async def attach(
        self, container_id: str, network: str, addresses: Sequence[str], names: Sequence[str]
    ) -> NetworkAttachResponse:
        """Request an attachment, waiting briefly for a manager that is starting."""
        request = NetworkAttachRequest(
            node_id=self._membership.node_id,
            container_id=container_id,
            network=network,
            addresses=[*addresses],
            names=[*names],
        )
        response = await self._manager.call_any("POST", attachment_api.ATTACHMENTS_PATH, request)
        return msgspec.json.decode(response, type=NetworkAttachResponse)

    async def detach(self, container_id: str, network_id: str) -> None:
        """Release an attachment without waiting for a manager. On failure, the next manager session releases it."""
        request = NetworkDetachRequest(
            node_id=self._membership.node_id, container_id=container_id, network_id=network_id
        )
        await self._manager.call_any("DELETE", attachment_api.ATTACHMENTS_PATH, request, wait=False)
