"""Defines the record of an in-place restore, for which the managers stop and restart a volume's services."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Spec

STOPPING, RESTORING, RESTORED, RESTORE_FAILED = "stopping", "restoring", "restored", "failed"


class VolumeRestore(Spec, frozen=True, kw_only=True):
    """Records the restore of `volume` from `snapshot` on one node (manager/stacks/volumes/volume_restore.py).

    - `taken_at`: the time of the snapshot, or EPOCH if a node of an earlier release began the restore.
    - `sealed_target`: the backup target with its credentials, encrypted by the Vault. It is dropped when the restore ends.
    - `services`: the IDs of the services that must have stopped. `restarted` lists those that were started at the end.
    - `percent`: the progress, in steps of 10.
    - `canceled`: a user wants it to end without replacing the data.
    - `use_reserve`: it may use the disk space that is reserved for applications.
    - `error`: why the last attempt failed, or why a service could not be started.
    """

    id: str
    volume: str
    node_id: str
    snapshot: str
    state: str
    taken_at: datetime = EPOCH
    sealed_target: bytes = b""
    services: list[str] = []
    restarted: list[str] = []
    percent: int = 0
    canceled: bool = False
    error: str = ""
    use_reserve: bool = False

    @property
    def is_active(self) -> bool:
        return self.state in (STOPPING, RESTORING)
