"""Doctor checks for service volumes, based on the cluster state."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.model import Service, VolumeHome
from common.protocol.checkup import WARNING, Finding
from manager.scheduling.scheduler.replicas import has_current_replica, replica_shortage_reason
from manager.state.lookup import node_name
from manager.state.volumes import find_stranded_volumes
from manager.store.base import View

INITIAL_REPLICATION_GRACE = timedelta(minutes=15)  # time a new volume has to create its replicas
MAX_REPLICA_AGE = timedelta(minutes=30)  # replicas older than this are stale


def check_replicas(view: View) -> Iterator[Finding]:
    """Report volumes whose replicas are too few or stale."""
    for home in view.all(VolumeHome):
        if (
            home.spec.copies
            and not home.leaving
            and home.created_at + INITIAL_REPLICATION_GRACE < view.now
            and (text := _describe_shortfall(view, home))
        ):
            trouble = next((state.trouble for state in home.states.values() if state.trouble), "")
            if without := replica_shortage_reason(view, home):
                trouble, step = without, "bring nodes back, free space there, or add some"
            else:
                step = "`shoal volume ls --cluster`"
            text = f"volume {home.spec.name} has {text}{f': {trouble}' if trouble else ''}"
            yield Finding(level=WARNING, topic="volumes", text=text, next=step)


def _describe_shortfall(view: View, home: VolumeHome) -> str:
    taken = [home.states[id].taken for id in home.copies if has_current_replica(home, id)]
    if len(taken) < home.spec.copies:
        return f"{len(taken) or 'none'} of {home.spec.copies} copies"
    old = view.now - max(taken)
    return f"no copy that is younger than {int(old.total_seconds() // 60)} minutes" if old > MAX_REPLICA_AGE else ""


def check_stranded_volumes(view: View) -> Iterator[Finding]:
    """Report tasks of Docker-style services that moved to another node without their volume data."""
    for service in view.all(Service):
        for task, name, node in find_stranded_volumes(view, service):
            text = (
                f"{service.spec.name}.{task.slot} runs without its data: volume {name} stayed on node {node_name(node)}"
            )
            step = (
                f"`docker service update --constraint-add node.id=={node.id} {service.spec.name}` brings it back; with "
                "`shoal swarm update --volumes home`, tasks stay with their data"
            )
            yield Finding(level=WARNING, topic="volumes", text=text, next=step)
