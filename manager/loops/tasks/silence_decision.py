"""Decides what happens to a live task whose node is silent or removed. This module changes nothing.

A silent node may only be unreachable. Starting another task is cheap, but stopping this one needs a reason. The first rule that
matches applies:

1. While the manager may be the one cut off, it leaves everything alone but stateless tasks that can run elsewhere. It leaves
   those alone too if it has lost its own address.
2. A sole writer of shared storage (manager/state/services/exclusive.py) waits, unless its node was removed.
3. A task that runs to completion without a restart policy waits for RUN_WAIT. It never gets a successor, and fails instead of stopping.
4. A task stops if a user has drained or removed its node.
5. A global service's task waits, unless it would block an update.
6. A task that can run nowhere else waits, likewise. A failover stops it in the commit that promotes a replica. So does the
   sidecar group of an exclusive task.
7. A task of the current version gets a successor, and keeps running meanwhile. manager/loops/tasks/handovers.py decides which stays.
   If a member of a sidecar group is bound to data, no member gets one.
8. Any other task stops, and is replaced. A manager that may be cut off stops only a successor that is not ready, and
   leaves any other task to the update that it is part of.

A deploy or a command can stop an exclusive task, but its node does not learn of that. Unless the node returns or is removed, its
volume fails over, or a user runs `service repin`, such a task counts as running:

9. With a lease that the node has confirmed, for LEASE_TIMEOUT after the node's last heartbeat.
10. Otherwise forever if it writes to shared storage, and else for RUN_WAIT.

manager/loops/tasks/node_waits.py records the waits, and the restart loop creates the successors.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from enum import Enum, auto
from typing import NamedTuple

from common.model import Node, Service, Task, TaskState
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.scheduling.scheduler.eligibility import TaskGroup, explain_missing_item, has_other_node
from manager.scheduling.scheduler.pins import find_node_affinity
from manager.state.lookup import node_name
from manager.state.services.exclusive import (
    LEASE_TIMEOUT,
    describe_exclusive_wait,
    has_confirmed_lease,
    is_sole_writer,
    list_shared_storage,
    may_still_run,
    runs_without_retries,
)
from manager.state.services.policy import service_policy
from manager.state.services.stateless import is_presumed_lost
from manager.state.services.update_order import overlapping_version, starts_replacement_first
from manager.state.tasks.sidecars import list_live_tasks, list_other_members, list_owners
from manager.state.tasks.slots import (
    desired_replicas,
    has_job_mode,
    is_handing_over,
    must_not_restart_elsewhere,
    restart_policy,
    runs_at_most_once,
    service_mode_name,
    should_task_run,
    stable_spec_version,
)
from manager.state.tasks.specs import task_spec
from manager.state.volumes.sidecar_volumes import locate_member_volumes
from manager.state.volumes.slot_pins import has_task_started, is_pinnable
from manager.state.volumes.volumes import describe_nodes, explain_volume_pinning, pinned_volume_names
from manager.store.base import StoreView
from manager.store.indices import slot_key

RUN_WAIT = timedelta(minutes=5)  # from when the node was marked as down


class Action(Enum):
    IGNORE = auto()  # the task keeps its last reported state
    WAIT = auto()  # it is reported as pending until its node returns
    HAND_OVER = auto()  # likewise, and a successor starts
    STOP = auto()
    FAIL = auto()  # it is recorded as failed, so that its slot is not filled again


class SilenceDecision(NamedTuple):
    action: Action
    reason: str = ""  # why the task stays, for its status


_IGNORE = SilenceDecision(Action.IGNORE)
_STOP = SilenceDecision(Action.STOP)


def decide_on_silence(view: StoreView, service: Service, task: Task) -> SilenceDecision:
    """Decide for a task that is assigned to a silent or removed node, should run, and has not ended."""
    node = view.get(Node, task.node_id)
    if node is None:
        return _STOP
    if node.status.is_cut_off and not _is_replaced_despite_cut_off(view, service, task, node):
        return _IGNORE

    if _may_have_started(task) and is_sole_writer(view, service, task):
        return SilenceDecision(
            Action.WAIT, _describe_tie(view, service, task, node) or describe_exclusive_wait(view, task)
        )
    if not _is_unrepeatable(view, service, task):
        return _decide_by_placement(view, service, task, node)

    if view.now < find_wait_start(view, task) + RUN_WAIT:
        minutes = RUN_WAIT.total_seconds() / 60
        reason = f"the run is not retried, so it waits {minutes:.0f} minutes for {describe_nodes(view, (node.id,))}"
        return SilenceDecision(Action.WAIT, reason)
    decision = _decide_by_placement(view, service, task, node)
    if decision.action is Action.STOP and not runs_at_most_once(
        service
    ):  # stopping a scheduled or one-off run fails it
        return SilenceDecision(Action.FAIL)
    return decision


def find_remaining_exclusion(view: StoreView, task: Task, node: Node, heartbeat_age: float) -> timedelta | None:
    """Return for how much longer an exclusive task on a down node counts as running, or None if no timeout ends that."""
    if has_confirmed_lease(task, node):
        return timedelta(seconds=LEASE_TIMEOUT - heartbeat_age)
    if should_task_run(task) or list_shared_storage(view, task_spec(view, task)):
        return None
    return (task.node_wait_started_at or node.updated_at) + RUN_WAIT - view.now


def can_run_elsewhere(view: StoreView, service: Service, task: Task, node: Node) -> bool:
    return not _is_bound_to_data(view, service, task) and not _describe_tie(view, service, task, node)


def _may_have_started(task: Task) -> bool:
    """Its worker may not have reported the start yet. A handover that an earlier release began continues."""
    is_assigned = task.status.state.order >= TaskState.ASSIGNED.order
    return is_assigned and not is_task_start_held(task) and not task.awaits_successor


def _is_unrepeatable(view: StoreView, service: Service, task: Task) -> bool:
    return _may_have_started(task) and runs_without_retries(view, service)


def _decide_by_placement(view: StoreView, service: Service, task: Task, node: Node) -> SilenceDecision:
    if node.spec.availability == "drain":
        return _STOP
    if service_mode_name(service) == "global":
        return _decide_for_global_task(service, task, node)

    # Once a successor has started, the slot's pin describes that one.
    if not task.awaits_successor:
        if _can_wait(service, task) and (tie := _describe_tie(view, service, task, node)):
            return SilenceDecision(Action.WAIT, tie)
        if member := _find_exclusive_member(view, service, task):
            return SilenceDecision(Action.WAIT, f"it runs next to service {member.spec.name}, which waits for its node")
        if _is_bound_to_data(view, service, task):
            return _STOP
    if _is_worth_keeping(view, service, task, node):
        reason = f"node {node_name(node)} does not respond, so a successor takes over unless the node returns"
        return SilenceDecision(Action.HAND_OVER, reason)
    if node.status.is_cut_off and not _is_unready_successor(view, task):
        return _IGNORE
    return _STOP


def find_wait_start(view: StoreView, task: Task) -> datetime:
    """Return since when the task has waited for its silent node, which is now if the wait is not recorded yet."""
    if task.node_wait_reason and task.node_wait_started_at:
        return task.node_wait_started_at
    return view.now


def _is_unready_successor(view: StoreView, task: Task) -> bool:
    """Return whether the task keeps a silent original from getting a reachable successor. Nodes are not all marked in one check."""
    original = view.get(Task, task.replaces)
    if original is None or original.spec_version != task.spec_version:
        return False
    return is_handing_over(original) and task.status.state is not TaskState.RUNNING


def _is_replaced_despite_cut_off(view: StoreView, service: Service, task: Task, node: Node) -> bool:
    if task.awaits_successor:
        return True
    if not task.slot or not all(is_presumed_lost(view, *member) for member in _list_group_tasks(view, service, task)):
        return False
    return can_run_elsewhere(view, service, task, node)


def _list_group_tasks(view: StoreView, service: Service, task: Task) -> Iterator[tuple[Service, Task]]:
    """Yield the task, and those of the other members of its sidecar group on the same node."""
    yield service, task
    for member in list_other_members(view, service):
        yield from ((member, other) for other in list_live_tasks(view, member) if other.node_id == task.node_id)


def _find_exclusive_member(view: StoreView, service: Service, task: Task) -> Service | None:
    others = ((member, other) for member, other in _list_group_tasks(view, service, task) if other is not task)
    return next((member for member, other in others if may_still_run(view, other)), None)


def _decide_for_global_task(service: Service, task: Task, node: Node) -> SilenceDecision:
    """Without a restart policy, only a recorded wait brings the task back if it does not survive (`Task.waited_for_node`)."""
    is_blocking = _is_updating(service) and service.canary_state is None
    if is_blocking or task.spec_version != stable_spec_version(service):
        return _STOP
    if restart_policy(service).condition == "none":
        return SilenceDecision(Action.WAIT, f"node {node_name(node)} is down")
    return _IGNORE


def _describe_tie(view: StoreView, service: Service, task: Task, node: Node) -> str:
    """Return why only this node can run the task, or ""."""
    if _follows_movable_owner(view, service, node):
        return ""
    group = TaskGroup(view, task, service.spec.task_template)
    locations = {name: ids for name, ids in group.locality.volume_nodes.items() if ids}
    locations |= locate_member_volumes(view, service)  # a sharer has only the node of its owner
    if any(ids != {node.id} for ids in locations.values()):
        return ""

    if pin := group.affinity.required:
        return pin.reason if pin.node_id == node.id else ""
    if locations:
        return explain_volume_pinning(view, min(locations), (node.id,))
    if address := _find_static_address(service, task):
        return f"its static address {address} stays with {describe_nodes(view, (node.id,))}, until you remove that node"
    if not is_pinnable(service.spec):
        return ""  # as in Swarm, its successor waits instead

    if reason := explain_missing_item(group, node):
        return reason
    return "" if has_other_node(group, node) else f"its placement allows only {describe_nodes(view, (node.id,))}"


def _follows_movable_owner(view: StoreView, service: Service, node: Node) -> bool:
    """A sharer requires its owner's node, but the owner's ties are those of the whole group."""
    for owner in list_owners(view, service):
        tasks = (task for task in list_live_tasks(view, owner) if task.node_id == node.id)
        if any(not _describe_tie(view, owner, task, node) for task in tasks):
            return True
    return False


def _find_static_address(service: Service, task: Task) -> str:
    """Return an address that the service requests on an overlay network. No successor can have it while this task may be running."""
    overlays = {attachment.network_id for attachment in task.networks_attachments if attachment.addresses}
    networks = (network for network in service.spec.task_template.networks if network.target in overlays)
    return next(filter(None, (network.ipv4_address or network.ipv6_address for network in networks)), "")


def _is_bound_to_data(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a volume or a pin decides the group's node. The task could then not stay once that is another one."""
    if locate_member_volumes(view, service):
        return True
    return any(_has_volume_or_pin(view, *member) for member in _list_group_tasks(view, service, task))


def _has_volume_or_pin(view: StoreView, service: Service, task: Task) -> bool:
    template = service.spec.task_template
    if pinned_volume_names(view, service, task, template):
        return True
    return find_node_affinity(view, service, task.slot, template).required is not None


def _can_wait(service: Service, task: Task) -> bool:
    """Return whether the task can stay for as long as its node is down. An update would take its last state for current."""
    mode = service_mode_name(service)
    if mode == "replicated-job":
        blocks_next_runs = service.spec.schedule is not None and must_not_restart_elsewhere(service, task)
        return has_task_started(task) and not blocks_next_runs
    if mode != "replicated":
        return False

    if _is_updating(service) and not _is_starting_in_update(service, task):
        return False
    return has_task_started(task) and task.spec_version == service.spec_version


def _is_updating(service: Service) -> bool:
    return service.update_status is not None and service.update_status.completed_at is None


def _is_starting_in_update(service: Service, task: Task) -> bool:
    """Return whether an update has nothing to do but wait for this task, which may be migrating data."""
    if not service_policy(service).tracks_stable_version or service.canary_state:
        return False
    return task.settled_at is None and desired_replicas(service.spec.mode) == 1


def _is_worth_keeping(view: StoreView, service: Service, task: Task, node: Node) -> bool:
    """Return whether the task may be running, and nothing but its successor would replace it."""
    if not task.slot or is_task_start_held(task) or _is_unrepeatable(view, service, task):
        return False
    if node.status.shutdown:
        return False  # the node has announced that it stops its tasks
    if not has_job_mode(service) and overlapping_version(service, task) != task.spec_version:
        return False

    others = (other for other in view.find(Task, "slot", slot_key(task)) if other.id != task.id)
    return all(_may_overlap(view, service, task, other) for other in others if should_task_run(other))


def _may_overlap(view: StoreView, service: Service, task: Task, other: Task) -> bool:
    """Return whether `other` is the task's successor, or the replacement of a start-first update."""
    if other.created_at < task.created_at:
        return False
    if other.spec_version == task.spec_version:
        return other.replaces == task.id
    return task.status.state is TaskState.RUNNING and starts_replacement_first(view, service, task)
