"""Serves `GET /shoal/v1/cluster/backup` for users, and the endpoints through which the local daemon starts a restore."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import msgspec
from aiohttp import web

from common.api import http
from common.development import describe_cluster_refusal
from common.errors import Conflict, InvalidArgument
from common.identity.identity import KEY_SIZE
from common.identity.requests import CertificateResponse
from common.identity.tls import PeerIdentity
from common.model import Service
from common.protocol import cluster_backup
from common.protocol.cluster_recovery import INVENTORY_PATH, BackupInventory
from common.settings import DaemonSettings
from manager.auth.ca.authority import issue_certificate
from manager.recovery.backup.inventory import list_backup_inventory
from manager.recovery.backup.restoring import (
    RestoredClusterState,
    build_restored_state,
    capture_backup,
    load_backup_state,
)
from manager.state.vault import Vault
from manager.store.store import StateStore
from manager.store.view import LiveStoreView


class ClusterBackupEndpoints:
    def __init__(self, store: StateStore, vault: Vault, settings: DaemonSettings, node_id: str) -> None:
        self._store = store
        self._vault = vault
        self._settings = settings
        self._node_id = node_id

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(cluster_backup.BACKUP_PATH, self.download),
            web.post(cluster_backup.RESTORE_PATH, self.restore),
            web.post(INVENTORY_PATH, self.list_inventory),
        ]

    async def download(self, _: web.Request) -> web.Response:
        """Respond with an unencrypted backup. Any caller of this endpoint already has root-equivalent access to the node.

        `GET /shoal/v1/cluster/backup`: Returns the cluster's state and keys, **unencrypted**.
        """
        captured = await capture_backup(self._store, self._vault)
        return web.Response(body=captured.data, content_type="application/octet-stream")

    async def list_inventory(self, request: web.Request) -> web.Response:
        """Respond with the inventory of the unencrypted backup in the body, provided that this manager could restore it."""
        self._check_can_restore()
        return http.json_response(await asyncio.to_thread(_read_inventory, await http.read_large_body(request)))

    async def restore(self, request: web.Request) -> web.Response:
        """Stage the restored Raft log, and respond with this node's certificate for the restored cluster.

        The log becomes active once the node adopts the identity that holds the request's log key.
        """
        body = _parse_restore_request(await http.read_large_body(request))
        self._check_can_restore()
        content = await asyncio.to_thread(cluster_backup.unpack_backup, body.backup)
        restored = await asyncio.to_thread(build_restored_state, content, self._node_id, body.address, body.recovered)
        if self._settings.dev and restored.node_count > 1:
            raise Conflict(f"the backup has other nodes, and {describe_cluster_refusal('this node')}")
        vault = Vault(content.cluster_key, content.other_keys)
        peer = PeerIdentity(self._node_id, "manager", restored.cluster.id)
        chain = await issue_certificate(restored.cluster, vault, body.csr, peer)
        await asyncio.to_thread(self._stage_log, restored, body)
        response = CertificateResponse(
            node_id=self._node_id,
            cluster_id=restored.cluster.id,
            backup_id=restored.cluster.backup_id,
            is_rehearsal=restored.cluster.is_rehearsal,
            blocks_outbound=restored.cluster.blocks_outbound,
            role=peer.role,
            certificate=chain,
            roots=restored.cluster.tls_info.trust_root,
            managers=[body.address],
            cluster_key=vault.active_cluster_key,
            other_keys=vault.inactive_cluster_keys,
            unlock_key=vault.get_unlock_key(restored.cluster),
        )
        return http.json_response(response)

    def _check_can_restore(self) -> None:
        if self._store.view().count(Service):
            raise Conflict("cannot restore a backup while this cluster has services: use a node without services")

    def _stage_log(self, restored: RestoredClusterState, request: cluster_backup.PrepareRestoreRequest) -> None:
        from manager.store.raft.seeding import remove_staged_raft_logs, seed_raft_log, staged_raft_log_path

        directory = self._settings.root / "raft"
        remove_staged_raft_logs(directory)
        staged, members = staged_raft_log_path(directory, request.log_key), {self._node_id: request.address}
        seed_raft_log(staged, self._node_id, members, "restored", restored.index, restored.state, [request.log_key])


def _read_inventory(backup: bytes) -> BackupInventory:
    content = cluster_backup.unpack_backup(backup)
    view = LiveStoreView(load_backup_state(content).tables, datetime.now(UTC))
    return list_backup_inventory(view, Vault(content.cluster_key, content.other_keys))


def _parse_restore_request(data: bytes) -> cluster_backup.PrepareRestoreRequest:
    try:
        request = msgspec.msgpack.decode(data, type=cluster_backup.PrepareRestoreRequest)
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"invalid restore request: {error}") from None
    if len(request.log_key) != KEY_SIZE:
        raise InvalidArgument(f"invalid log key: expected {KEY_SIZE} bytes, got {len(request.log_key)}")
    return request
