"""Reports replicated volumes whose syncs are too expensive for their interval."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Node, VolumePlacement, VolumeState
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
        remedy = (
            f"drain {name}, and run `shoald setup --volume-pool file --yes` there; repeat this on the replicas' nodes"
        )
    else:
        remedy = f"check the disk, CPU and network load on {name}, or use the database's own replication"
    yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=remedy)
