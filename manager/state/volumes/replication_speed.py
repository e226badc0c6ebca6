"""Reports replicated volumes whose syncs are too expensive for their interval, or cannot be combined."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Node, VolumePlacement, VolumeState
from common.model.volume_placement import SEPARATE_FOR_PAUSE, SEPARATE_FOR_VERSION
from common.protocol.checkup import WARNING, DoctorFinding
from manager.state.lookup import node_name
from manager.store.base import StoreView

MAX_EXPECTED_INTERVAL = 10  # seconds


def slow_sync_findings(view: StoreView, placement: VolumePlacement) -> Iterator[DoctorFinding]:
    """Yield the measured interval and its remedy. A volume with hooks is expected to be slow."""
    spec = placement.spec
    if not spec.copies or spec.pre_copy or spec.post_copy or placement.pending_removal:
        return
    state = placement.states.get(placement.primary, VolumeState())
    node = view.get(Node, placement.primary)
    if node is None or state.sync_seconds <= MAX_EXPECTED_INTERVAL:
        return

    name = node_name(node)
    text = (
        f"volume {spec.name} syncs only every {state.sync_seconds}s, so a failover would lose that much of its writes"
    )
    if state.slow_path:
        text += f": the file system on {name} has no reflinks, and changed files are read in full"
    yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=_suggest_cheaper_syncs(state, name))


def separate_sync_findings(view: StoreView, placement: VolumePlacement) -> Iterator[DoctorFinding]:
    """Yield why the volume is not synced together with the other volumes of its writer."""
    state = placement.states.get(placement.primary, VolumeState())
    node = view.get(Node, placement.primary)
    if node is None or not state.separate_sync_reason or placement.pending_removal:
        return

    remedy = _suggest_cheaper_syncs(state, node_name(node))
    if state.separate_sync_reason == SEPARATE_FOR_VERSION:
        cause = "a replica's node runs an older version of Shoal"
        remedy = "`shoal cluster upgrade`"
    elif state.separate_sync_reason == SEPARATE_FOR_PAUSE:
        cause = "a joint sync would pause the task for too long"
    else:
        cause = "joint syncs are too expensive"
    text = (
        f"volume {placement.spec.name} syncs separately from its task's other volumes, so a failover can restore them to "
        f"different moments: {cause}"
    )
    yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=remedy)


def _suggest_cheaper_syncs(state: VolumeState, node: str) -> str:
    if state.slow_path:
        return (
            f"drain {node}, and run `shoald setup --volume-pool file --yes` there; repeat this on the replicas' nodes"
        )
    return f"check the disk, CPU and network load on {node}, or use the database's own replication"
