"""Ends the handover from a task on a silent node, the *original*, to its successor. Only one of them stays:

1. While the node is down, the successor stays once it is ready and listens, as do those of its whole sidecar group. One that fails
   for good may only lack something on that node, so the original remains. Only a job that has used up its attempts gives up
   on it after RUN_WAIT.
2. While the manager may be the one cut off, both keep running.
3. If the node returns first, the original stays, and the successor is withdrawn. The successor stays instead if the original is
   unhealthy, is stateless and did not start first, or has lost a member of its sidecar group to the successor's node.
4. Of a service that shares a namespace, the task next to the owner's stays.

A node that returns from a power failure needs a moment to report its dead tasks. A successor that has started therefore keeps
running for STATUS_REPORT_PERIOD. One with a writable mount is withdrawn immediately, because it may write to the original's data.
The same period applies if a member's only task is assigned next to the successor, because it may have started since its last report.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.clock import pending_deadline
from common.model import Node, Service, Task, TaskState
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.loops.tasks.silence_decision import RUN_WAIT, find_wait_start
from manager.state.services.boot_order import STATUS_REPORT_PERIOD
from manager.state.services.holds import published_tcp_targets, reported_ports
from manager.state.services.kinds import runs_to_completion
from manager.state.services.stateless import is_stateless, writes_to_no_mount
from manager.state.tasks.runs import has_task_started
from manager.state.tasks.sidecars import find_current_node, list_live_tasks, list_other_members, list_owners
from manager.state.tasks.slots import has_job_mode, is_slot_finished, remove_task, should_task_run, shut_down_task
from manager.store.base import Change, PutObject, StoreView
from manager.store.indices import slot_key

OWNER_POLL_INTERVAL = timedelta(seconds=0.5)  # while the handover of a namespace's owner is undecided


def has_successor_taken_over(view: StoreView, service: Service, original: Task, node: Node) -> bool:
    """Return whether the original, whose node is silent, is no longer needed."""
    if node.status.is_cut_off:
        return False
    others = ((member, task) for member in list_other_members(view, service) for task in list_live_tasks(view, member))
    originals = [(service, original), *((member, task) for member, task in others if task.awaits_successor)]
    return all(_is_replaceable(view, member, task) for member, task in originals)


def _is_replaceable(view: StoreView, service: Service, original: Task) -> bool:
    successors = _list_successors(view, original)
    if any(_is_ready(service, successor, original) for successor in successors):
        return True
    if not successors or not runs_to_completion(view, service):
        return False

    last = max(successors, key=lambda task: task.created_at)
    if last.status.state is TaskState.COMPLETE:
        return True
    return is_slot_finished(service, [last]) and view.now >= find_wait_start(view, original) + RUN_WAIT


def settle_handover(view: StoreView, service: Service, original: Task, key: str) -> Iterator[Change | Requeue]:
    """Yield the changes for an original whose node has returned. `key` is requeued while its status may be outdated."""
    owners = list_owners(view, service)
    if any(task.awaits_successor for owner in owners for task in list_live_tasks(view, owner)):
        yield Requeue(key, view.now + OWNER_POLL_INTERVAL)
        return
    if owners:
        is_next_to_owners = all(find_current_node(view, owner) == original.node_id for owner in owners)
        yield from _end_handover(view, original, keeps_original=is_next_to_owners)
        return

    successors = _list_successors(view, original)
    live = [task for task in successors if should_task_run(task)]
    report_deadline = pending_deadline(original.updated_at, STATUS_REPORT_PERIOD, view.now)
    can_overlap = writes_to_no_mount(view, service, original)
    moved = [task for successor in live for task in _list_moved_member_tasks(view, service, successor, original)]
    if report_deadline and can_overlap and (moved or any(map(has_task_started, live))):
        yield Requeue(key, report_deadline)
        return

    is_behind = is_stateless(view, service, original) and any(
        _has_head_start(successor, original) for successor in live
    )
    is_behind = is_behind or any(map(has_task_started, moved))
    is_superseded = any(_supersedes(service, successor, original) for successor in live)
    yield from _end_handover(view, original, keeps_original=not (is_behind or is_superseded))


def _end_handover(view: StoreView, original: Task, *, keeps_original: bool) -> Iterator[Change]:
    if not keeps_original:
        yield shut_down_task(original, StopReason.NODE_DOWN)
        return
    yield PutObject(replace(original, awaits_successor=False))
    yield from withdraw_successors(view, original)


def withdraw_successors(view: StoreView, original: Task) -> Iterator[Change]:
    """Remove the successors, including those that have failed, so that the original is its slot's newest task again."""
    for successor in _list_successors(view, original):
        yield remove_task(successor, StopReason.NODE_RETURNED)


def has_completed_job(service: Service, original: Task) -> bool:
    """Return whether the original has done its work while its node was silent, so that a successor would repeat it."""
    return has_job_mode(service) and original.status.state is TaskState.COMPLETE


def _list_successors(view: StoreView, original: Task) -> list[Task]:
    tasks = view.find(Task, "slot", slot_key(original))
    return [task for task in tasks if task.replaces == original.id and task.desired_state is not TaskState.REMOVE]


def _is_ready(service: Service, successor: Task, original: Task) -> bool:
    """A failing health check that the original had too is no reason to wait."""
    if not should_task_run(successor) or successor.status.state is not TaskState.RUNNING:
        return False
    return _is_unhealthy(original) or (successor.status.healthy and _listens_like(service, successor, original))


def _listens_like(service: Service, successor: Task, original: Task) -> bool:
    """Return whether the successor listens, if the original may serve. That one may have opened its ports after its last report."""
    published = set(published_tcp_targets(service))
    served = set(reported_ports(original))
    opened = set(reported_ports(successor))
    if not served:
        has_address = any(attachment.addresses for attachment in successor.networks_attachments)
        return bool(opened) or not (
            published and has_address
        )  # a worker reports the ports only of a task with an address
    return bool(opened) and opened >= served & published  # other ports may differ with each start


def _supersedes(service: Service, successor: Task, original: Task) -> bool:
    """Return whether the successor is the better task, although the original's node has returned."""
    if _is_unhealthy(original) or successor.spec_version != original.spec_version:
        return True
    if successor.desired_state is TaskState.COMPLETE and successor.status.state is TaskState.COMPLETE:
        return True
    return original.status.state is not TaskState.RUNNING and _is_ready(service, successor, original)


def _list_moved_member_tasks(view: StoreView, service: Service, successor: Task, original: Task) -> Iterator[Task]:
    """Yield the other members' tasks on the successor's node, for each member that has no live task on the original's node."""
    for member in list_other_members(view, service):
        tasks = [*list_live_tasks(view, member)]
        if not any(task.node_id == original.node_id for task in tasks):
            yield from (task for task in tasks if task.node_id and task.node_id == successor.node_id)


def _has_head_start(successor: Task, original: Task) -> bool:
    """Return whether the successor is starting, and will be ready first. The original may have been assigned to a node that was off."""
    if successor.status.state is not TaskState.STARTING:
        return False
    if original.status.state is TaskState.STARTING:
        return successor.status.timestamp < original.status.timestamp
    return not has_task_started(original)


def _is_unhealthy(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and not task.status.healthy
