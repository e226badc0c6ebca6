"""Reads and changes the cluster during an upgrade, through whichever manager is up."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, ConnectError
from cli.provision.nodes import SSH_ADDRESS_LABEL, ClusterNode, list_nodes, update_node
from common.protocol import cluster_backup

Result = TypeVar("Result")
HEARTBEAT_LABEL = "shoal.upgrade.heartbeat-period"  # on the cluster: the period to restore, in nanoseconds


class UpgradingCluster:
    """Sends each request to the first manager that can serve it. Methods raise the last manager's ApiError or ConnectError."""

    def __init__(self, managers: Sequence[DaemonClient]) -> None:
        self._managers = managers

    def list_nodes(self) -> list[ClusterNode]:
        return self._call(list_nodes)

    def record_address(self, node_id: str, ssh_address: str) -> None:
        self._call(lambda client: update_node(client, node_id, labels={SSH_ADDRESS_LABEL: ssh_address}))

    def fetch_unlock_key(self) -> str:
        """Return the key that restarted managers need, or "" if autolock is off."""
        return str(self._call(lambda client: client.get("/swarm/unlockkey"))["UnlockKey"] or "")

    def take_backup(self, passphrase: str) -> bytes:
        """Return a backup, which is encrypted unless `passphrase` is empty."""

        def download(client: DaemonClient) -> bytes:
            with client.stream("GET", cluster_backup.BACKUP_PATH) as response:
                return response.read()

        data = self._call(download)
        return cluster_backup.encrypt_backup(data, passphrase.encode()) if passphrase else data

    def extend_heartbeat_period(self, seconds: float) -> None:
        """Keep restarting nodes from being marked down, which would reschedule their tasks."""

        def extend(labels: dict[str, str], period: int) -> int:
            labels.setdefault(HEARTBEAT_LABEL, str(period))
            return max(period, int(seconds * 1e9))

        self._update_heartbeat_period(extend)

    def restore_heartbeat_period(self) -> None:
        """Undo `extend_heartbeat_period`, also if an earlier run called it."""
        self._update_heartbeat_period(lambda labels, period: int(labels.pop(HEARTBEAT_LABEL, period)))

    def _update_heartbeat_period(self, compute: Callable[[dict[str, str], int], int]) -> None:
        """Set the period that `compute` returns, together with its changes to the labels."""

        def update(client: DaemonClient) -> None:
            swarm = client.get("/swarm")
            spec: dict[str, Any] = {**swarm["Spec"], "Labels": swarm["Spec"].get("Labels") or {}}
            labels = {**spec["Labels"]}
            period = compute(labels, spec["Dispatcher"]["HeartbeatPeriod"])
            changed = {**spec, "Labels": labels, "Dispatcher": {**spec["Dispatcher"], "HeartbeatPeriod": period}}
            if changed != spec:
                client.post("/swarm/update", changed, version=swarm["Version"]["Index"])

        self._call(update)

    def _call(self, request: Callable[[DaemonClient], Result]) -> Result:
        *first, last = self._managers
        for client in first:
            try:
                return request(client)
            except (ApiError, ConnectError):
                continue
        return request(last)
