"""Admits a service to its sidecar group (manager/state/tasks/sidecars.py). A change to either side is checked against the other."""

from __future__ import annotations

from collections.abc import Iterator

from common.auth.caller import DEPLOY, Caller
from common.compose.runtime_policy import runtime_policy
from common.compose.sidecars import list_group_owner_names, list_owner_names
from common.errors import Conflict, InvalidArgument, NotFound
from common.model import Node, Service, ServiceSpec
from common.specs.graph import shortest_path
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.previews.previews import find_group_of_stack
from manager.state.tasks.sidecars import (
    find_owner,
    list_connected_services,
    list_live_tasks,
    list_other_members,
    list_sharers,
)
from manager.state.tasks.slots import desired_replicas, service_mode_name
from manager.store.base import StoreView
from manager.validation.commit_policy import create_policy
from manager.validation.confinement_policy import ConfinementPolicy
from manager.validation.shared_middlewares import stack_of

_MAX_CYCLE_SEARCH = 1000  # services


def check_sidecar_group(
    view: StoreView, spec: ServiceSpec, old: ServiceSpec, identity: Caller, *, is_stack_deploy: bool
) -> None:
    """Raise ShoalError if the spec would break the rules of a group that it belongs to."""
    service = Service(id="", spec=spec)
    for sharer in list_sharers(view, service):
        _check_owner(spec, sharer.spec)
    if list_group_owner_names(spec):
        _check_sharer(view, spec, old)
    if identity.role != DEPLOY and spec.task_template != old.task_template:
        _check_users_gain_nothing(view, service, old, is_stack_deploy=is_stack_deploy)


def _check_sharer(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    names = list_group_owner_names(spec)
    if desired_replicas(spec.mode) is None:
        raise InvalidArgument(
            f"service {spec.name} cannot be global: it shares a namespace with {names[0]}, which runs on one node"
        )

    def list_owners_of(name: str) -> list[str]:
        owner = find_owner(view, name)
        return list_owner_names(owner.spec.task_template) if owner else []

    if shortest_path(names, spec.name, list_owners_of, _MAX_CYCLE_SEARCH):
        raise InvalidArgument(f"service {spec.name} would wait for itself: its shared namespaces form a cycle")

    for name in names:
        owner = find_owner(view, name)
        if owner and owner.spec.name == name and stack_of(owner.spec) == stack_of(spec):
            _check_owner(owner.spec, spec)
        elif name not in list_owner_names(old.task_template) or stack_of(old) != stack_of(spec):
            raise NotFound(
                f"service {spec.name} shares a namespace with {name}, which is not a service of its stack: deploy that first",
                ("service", name),
            )


def _check_owner(owner: ServiceSpec, sharer: ServiceSpec) -> None:
    if requirement := _find_unmet_requirement(owner, sharer):
        raise InvalidArgument(f"service {owner.name} must {requirement}, because {sharer.name} shares its namespace")


def can_own_namespaces(spec: ServiceSpec) -> bool:
    """Return whether another service of the same stack could share this one's namespaces."""
    return not _find_unmet_requirement(spec, spec)


def _find_unmet_requirement(owner: ServiceSpec, sharer: ServiceSpec) -> str:
    if not stack_of(owner) or stack_of(owner) != stack_of(sharer):
        return f"be in the same stack as {sharer.name}"
    if not runtime_policy(owner.labels).is_deployed_with_project:
        return "be deployed with `shoal up`"
    if service_mode_name(Service(id="", spec=owner)) != "replicated":
        return "have the mode replicated"
    if owner.autoscale and owner.autoscale.max > 1:
        return "not be autoscaled to more than one replica"
    if (desired_replicas(owner.mode) or 0) > 1:
        return "not have more than one replica"
    if any(config and config.order == "start-first" for config in (owner.update_config, owner.rollback_config)):
        return "use the stop-first order"
    return ""


def _check_users_gain_nothing(view: StoreView, service: Service, old: ServiceSpec, *, is_stack_deploy: bool) -> None:
    """Raise Conflict if an admin's change would put a deploy user's code next to a setting that the role forbids.

    A stack deploy stops the earlier versions instead (manager/stacks/services/confined_versions.py).
    """
    spec = service.spec
    has_same_owners = list_owner_names(old.task_template) == list_owner_names(spec.task_template)
    if not has_same_owners:
        check_confined_version(view, spec)

    policy = _create_policy(view, spec)
    known = [*policy.struct_violations(old.task_template)] if has_same_owners else []
    reasons = [each.reason for each in policy.struct_violations(spec.task_template) if each not in known]
    if has_same_owners and not reasons:
        return

    members = list_connected_services(view, service)
    if is_stack_deploy:
        confined = [member.spec for member in members if member.spec.confined]
    else:
        confined = [version for member in members for version in list_confined_versions(view, member)]
    if not confined or find_group_of_stack(view, stack_of(spec)):
        return

    if not has_same_owners:  # it may connect two groups
        reachable = find_group_violations(view, spec)
        reasons += [each for user in confined for each in reachable if each not in find_group_violations(view, user)]
    if reasons:
        raise Conflict(
            f"service {spec.name} shares namespaces with {confined[0].name}, which a user with the deploy "
            f"role has configured, and that role {reasons[0]}: deploy both with `shoal up` as an admin",
            ("service", spec.name),
        )


def check_confined_version(view: StoreView, spec: ServiceSpec) -> None:
    """Raise Conflict if `spec` is a deploy user's, and would share namespaces with a setting that the role forbids."""
    if spec.confined and (reasons := find_group_violations(view, spec)):
        raise Conflict(
            f"a user with the deploy role has configured this version of service {spec.name}, and that role "
            f"{reasons[0]}: deploy it with `shoal up` as an admin",
            ("service", spec.name),
        )


def find_group_violations(view: StoreView, spec: ServiceSpec) -> list[str]:
    """Describe the settings that the spec's tasks could reach in other services, and that the deploy role forbids."""
    if find_group_of_stack(view, stack_of(spec)):
        return []  # an admin cannot give a preview more than its users can
    return [*_create_policy(view, spec).group_violations(Service(id="", spec=spec), spec.task_template)]


def list_confined_versions(view: StoreView, service: Service) -> list[ServiceSpec]:
    """Return the specs of deploy users that the service runs, or could start without being admitted again."""
    specs = [service.spec]
    has_earlier_task = any(task.spec_version != service.spec_version for task in list_live_tasks(view, service))
    if service.previous_spec and (service.fallback or service.canary_state or has_earlier_task):
        specs.append(service.previous_spec)
    return [spec for spec in specs if spec.confined]


def _create_policy(view: StoreView, spec: ServiceSpec) -> ConfinementPolicy:
    return create_policy(view, Caller(role=DEPLOY, stacks=(stack_of(spec),), is_repository=spec.from_commit))


def sidecar_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Warn if a sharer has nodes of its own, but none that its whole group can use."""
    if not list_group_owner_names(spec):
        return
    others = [member.spec for member in list_other_members(view, Service(id="", spec=spec))]
    own_nodes = [node for node in view.all(Node) if node_satisfies_placement(node, spec.task_template)]
    shared = (node for node in own_nodes if all(node_satisfies_placement(node, each.task_template) for each in others))
    if own_nodes and not any(shared):
        names = ", ".join(sorted(each.name for each in others))
        yield f"it must run on one node with {names}, but no node satisfies the placement of all of them"
