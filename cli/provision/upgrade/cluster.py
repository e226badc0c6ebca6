"""Reads and changes the cluster during an upgrade, through whichever manager is up."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, TypeVar

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, ConnectError
from cli.api.ssh import parse_ssh_destination
from cli.node_addresses import login_labels
from cli.provision.nodes import ClusterNode, list_nodes, update_node
from cli.provision.upgrade.affected import WEB_SETTINGS_PATH, ClusterState, fetch_cluster_state
from common.protocol import cluster_backup
from common.reasons import ErrorCode

Result = TypeVar("Result")
# Maps the cluster's labels, its heartbeat period in nanoseconds and a manager's time to the new labels and period.
SpecChange = Callable[[dict[str, str], int, datetime], tuple[dict[str, str], int]]
_MAX_UPDATE_ATTEMPTS = 5


class UpgradingCluster:
    """Sends each request to the first manager that can serve it. Methods raise the last manager's ApiError or ConnectError."""

    def __init__(self, managers: Sequence[DaemonClient]) -> None:
        self._managers = managers

    def has_leader(self) -> bool:
        for client in self._managers:
            with suppress(ApiError, ConnectError):
                swarm = client.get("/info")["Swarm"]
                if swarm.get("ControlAvailable") and not swarm.get("Error"):
                    return True
        return False

    def list_nodes(self) -> list[ClusterNode]:
        return self._call(list_nodes)

    def fetch_state(self) -> ClusterState:
        return self._call(fetch_cluster_state)

    def record_address(self, node_id: str, ssh_address: str) -> None:
        self._call(lambda client: update_node(client, node_id, labels=login_labels(parse_ssh_destination(ssh_address))))

    def fetch_unlock_key(self) -> str:
        """Return the key that restarted managers need, or "" if autolock is off."""
        return str(self._call(lambda client: client.get("/swarm/unlockkey"))["UnlockKey"] or "")

    def fetch_dns_provider(self) -> str:
        """Return the provider for DNS-01 challenges, or "" if there is none."""
        return str(self._call(lambda client: client.get(WEB_SETTINGS_PATH))["DNS"])

    def take_backup(self, passphrase: str) -> bytes:
        """Return a backup, which is encrypted unless `passphrase` is empty."""

        def download(client: DaemonClient) -> bytes:
            with client.stream("GET", cluster_backup.BACKUP_PATH) as response:
                return response.read()

        data = self._call(download)
        return cluster_backup.encrypt_backup(data, passphrase.encode()) if passphrase else data

    def update_labels_and_heartbeat(self, compute: SpecChange) -> None:
        """Apply a change atomically. It is computed again if the cluster changes concurrently."""

        def update(client: DaemonClient) -> None:
            now = datetime.fromisoformat(client.get("/info")["SystemTime"])
            swarm = client.get("/swarm")
            spec: dict[str, Any] = {**swarm["Spec"], "Labels": swarm["Spec"].get("Labels") or {}}
            labels, period = compute(spec["Labels"], spec["Dispatcher"]["HeartbeatPeriod"], now)
            changed = {**spec, "Labels": labels, "Dispatcher": {**spec["Dispatcher"], "HeartbeatPeriod": period}}
            if changed != spec:
                client.post("/swarm/update", changed, version=swarm["Version"]["Index"])

        for _ in range(_MAX_UPDATE_ATTEMPTS - 1):
            try:
                return self._call(update)
            except ApiError as error:
                if error.code != ErrorCode.VERSION_CONFLICT:
                    raise
        return self._call(update)

    def _call(self, request: Callable[[DaemonClient], Result]) -> Result:
        *first, last = self._managers
        for client in first:
            try:
                return request(client)
            except (ApiError, ConnectError):
                continue
        return request(last)
