"""Adds to a plan the volume moves and restarts with which the control loops will react to its changes."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from common.model import Node, Service, Task, VolumePlacement
from manager.loops.tasks.socket_groups import find_misplaced_tasks
from manager.loops.volumes.volume_moves import choose_volume_move_target
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.plans.plan import PlannedMove
from manager.state.lookup import node_name
from manager.state.overlay_view import view_after_changes
from manager.state.services.dependencies import resolve_dependency
from manager.state.tasks.sidecars import list_other_members, list_owners, list_reachable_services, list_sharers
from manager.state.tasks.slots import current_generation, has_job_mode, should_task_run
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.volumes import find_volume_placement, mounted_volume_names, task_mounts_volume
from manager.store.base import StoreView


class _Restart(NamedTuple):
    task: Task
    cause: str


def with_side_effects(view: StoreView, deploy: PlannedDeploy) -> PlannedDeploy:
    plan = deploy.plan
    names = [step.name for step in plan.steps if step.kind == "service" and step.action in ("create", "update")]
    if not names:
        return deploy
    planned = view_after_changes(view, deploy.changes)
    changed = [service for name in names for service in planned.find(Service, "name", name)]

    moves = []
    restarts = [*_find_evicted_tasks(planned, changed), *_find_dependent_tasks(planned, changed)]
    restarts += (
        _Restart(task, "it joins the node of the Docker socket") for task in find_misplaced_tasks(planned, plan.name)
    )
    for placement, target in _find_volume_moves(planned, changed):
        moves.append(PlannedMove(volume=placement.spec.name, node=node_name(target)))
        restarts += _find_volume_users(planned, placement)

    notes = [
        f"volume {move.volume} moves to node {move.node}, where its services can run with all their volumes"
        for move in moves
    ]
    listed = {step.name for step in plan.steps if step.restarts or step.action == "remove"}
    restarts += _find_moved_members(planned, changed)
    restarted = {task.service_id for task, _ in restarts} | {each.id for each in changed if each.spec.name in listed}
    restarts += _find_sharer_tasks(planned, restarted)
    task_ids: dict[str, set[str]] = {}
    for task, cause in restarts:
        service = planned.get(Service, task.service_id)
        if service and service.spec.name not in listed:
            task_ids.setdefault(service.spec.name, set()).add(task.id)
            notes.append(f"service {service.spec.name} restarts, because {cause}")

    counts = {name: len(ids) for name, ids in task_ids.items()}
    return deploy._replace(
        plan=replace(plan, moves=moves, indirect_restarts=counts, notes=[*plan.notes, *dict.fromkeys(notes)])
    )


def _find_volume_moves(planned: StoreView, changed: list[Service]) -> Iterator[tuple[VolumePlacement, Node]]:
    """Yield each volume that starts to move, and its target."""
    visited: set[str] = set()
    members = [member for service in changed for member in (service, *list_other_members(planned, service))]
    for name in sorted({name for service in members for name in mounted_volume_names(planned, service)}):
        placement = find_volume_placement(planned, name)
        if placement is None or placement.retired or placement.id in visited:
            continue
        group = colocated_volumes(planned, placement)
        visited.update(member.id for member in group)
        if target := planned.get(Node, choose_volume_move_target(planned, group)):
            yield from ((member, target) for member in group if target.id not in (member.primary, member.move_target))


def _find_volume_users(planned: StoreView, placement: VolumePlacement) -> Iterator[_Restart]:
    for task in filter(should_task_run, planned.find(Task, "node", placement.primary)):
        if task_mounts_volume(planned, task, placement.spec.name):
            user = _Restart(task, f"volume {placement.spec.name} moves")
            yield user
            yield from _find_member_tasks(planned, user)


def _find_evicted_tasks(planned: StoreView, changed: list[Service]) -> Iterator[_Restart]:
    for service in changed:
        for task in _live_tasks(planned, service):
            node = planned.get(Node, task.node_id)
            if node and not node_satisfies_placement(node, service.spec.task_template):
                yield _Restart(task, "its placement excludes a node on which it runs")


def _find_member_tasks(planned: StoreView, moved: _Restart) -> Iterator[_Restart]:
    service = planned.get(Service, moved.task.service_id)
    for member in list_other_members(planned, service) if service else ():
        yield from (_Restart(task, moved.cause) for task in _live_tasks(planned, member))


def _find_moved_members(planned: StoreView, changed: list[Service]) -> Iterator[_Restart]:
    """Yield the tasks whose node a changed member of their sidecar group cannot use."""
    for service in changed:
        for member in list_other_members(planned, service):
            for task in _live_tasks(planned, member):
                node = planned.get(Node, task.node_id)
                if node and not node_satisfies_placement(node, service.spec.task_template):
                    yield _Restart(task, f"it moves to another node with {service.spec.name}")


def _find_sharer_tasks(planned: StoreView, restarted: Collection[str]) -> Iterator[_Restart]:
    """Yield the tasks that stop before these services do, directly or through other services."""
    owners = [owner for id in sorted(restarted) if (owner := planned.get(Service, id))]
    sharers = list_reachable_services(planned, owners, list_sharers)
    stopping = {service.id for service in (*owners, *sharers)}
    for sharer in sharers:
        names = (owner.spec.name for owner in list_owners(planned, sharer) if owner.id in stopping)
        cause = f"it shares a namespace with {next(names, 'a restarted service')}"
        yield from (_Restart(task, cause) for task in _live_tasks(planned, sharer))


def _find_dependent_tasks(planned: StoreView, changed: list[Service]) -> Iterator[_Restart]:
    """Yield the tasks that `depends_on` with `restart` replaces, directly or through other services."""
    restarted: set[str] = set()
    pending = [*changed]
    while pending:
        service = pending.pop()
        for dependent in planned.find(Service, "depends_on", service.spec.name.lower()):
            if dependent.id in restarted or has_job_mode(dependent):
                continue
            followed = _find_followed_generation(planned, dependent, service)
            if followed and (followed != current_generation(service) or service.id in restarted):
                restarted.add(dependent.id)
                pending.append(dependent)
                cause = f"it depends on {service.spec.name} with `restart: true`"
                yield from (_Restart(task, cause) for task in _live_tasks(planned, dependent))


def _find_followed_generation(planned: StoreView, dependent: Service, service: Service) -> tuple[int, int] | None:
    for dependency in dependent.spec.depends_on:
        target = resolve_dependency(planned, dependent, dependency) if dependency.restart else None
        if target and target.id == service.id:
            return dependent.dependency_generations.get(dependency.service)
    return None


def _live_tasks(planned: StoreView, service: Service) -> Iterator[Task]:
    return filter(should_task_run, planned.find(Task, "service", service.id))
