"""Confines users with the deploy role to objects of their own stacks, with no access to the hosts or to other stacks.

Admission passes each of their service specs to `authorize_spec`. `authorize_changes` checks who owns the objects in a transaction.
The rules are in confinement_policy.py. preview_policy.py extends them for previews, which are confined whoever the caller is.
commit_policy.py adapts them to the commits of a followed repository.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.errors import Forbidden
from common.model import (
    Service,
    ServiceSpec,
    SlotPin,
    TaskSpec,
    VolumePlacement,
)
from common.model.kinds import kind_noun
from common.project_paths import stack_of_project_volume
from manager.state.previews.previews import find_group_of_stack
from manager.state.scoped_view import (
    StackOwnership,
    caller_owns_name,
    view_for_caller,
)
from manager.state.services.network_names import SpecOrigin, list_new_private_names
from manager.state.services.taken_names import has_other_stacks_prefix
from manager.store.base import Change, DeleteObject, PutObject, StoredObject, StoreView
from manager.validation.commit_policy import CommitPolicy, create_policy
from manager.validation.confinement_policy import ConfinementPolicy, PolicyViolation, describe_role
from manager.validation.preview_policy import check_preview_objects
from manager.validation.traefik import PlannedMiddlewares

_NAME_PREFIX_ERROR = "must be named STACK_NAME, where STACK is one of your stacks"


def authorize_spec(
    view: StoreView,
    current: Service | None,
    spec: ServiceSpec,
    identity: Caller,
    *,
    requested: ServiceSpec,
    origin: SpecOrigin,
    planned: PlannedMiddlewares | None,
) -> None:
    """Raise PolicyViolation with all reasons why a caller with the deploy role cannot store `spec` in `current`, or in a new service.

    `requested` is the spec before the scopes of its names were assigned.
    """
    policy = create_policy(view, identity)
    service = Service(id=current.id if current else "", spec=spec)
    policy.check_owner(service)

    reasons = [*_alias_violations(view, requested, spec, current.spec if current else ServiceSpec(), identity)]
    reasons += policy.service_violations(current, service)
    reasons += policy.claim_violations(spec, is_from_history=origin in (SpecOrigin.HISTORY, SpecOrigin.DEPLOYED))
    if isinstance(policy, CommitPolicy) and origin is SpecOrigin.FILES:
        reasons += policy.file_violations(current, spec, planned)
    if reasons:
        raise policy.violation_error(service, "; ".join(dict.fromkeys(reasons)))


def authorize_run_arguments(view: StoreView, service: Service, identity: Caller) -> None:
    """Raise PolicyViolation if a deploy user overrides the arguments of a job that only an admin could have created."""
    if reason := confinement_violation(view, service.spec, service.spec.task_template, identity):
        policy = ConfinementPolicy(view, identity)
        raise policy.violation_error(service, f"{reason}, so only an admin can override its arguments")


def authorize_changes(view: StoreView, changes: Sequence[Change], identity: Caller) -> None:
    """Raise PolicyViolation if the changes touch another stack's objects, or store a restricted network or volume."""
    if identity.role == DEPLOY:
        _authorize_deploy_user(view, changes, identity)
    check_preview_objects(view, changes, identity)


def authorize_stack_changes(view: StoreView, stack: str, changes: Sequence[Change], identity: Caller) -> None:
    """Authorize a deploy of one stack. That of a preview changes no other stack's objects, even if its caller is allowed to."""
    authorize_changes(view, changes, identity)
    if find_group_of_stack(view, stack):
        _authorize_deploy_user(view, changes, Caller(identity.name, DEPLOY, (stack,)))


def _authorize_deploy_user(view: StoreView, changes: Sequence[Change], identity: Caller) -> None:
    policy = ConfinementPolicy(view, identity)
    for change in changes:
        kind: type[Any] = type(change.object)
        before = view.get(kind, change.object.id)
        if _records_own_former_mounts(before, change, identity) or _deletes_own_pin(change, identity):
            continue
        if before is not None:
            policy.check_owner(before)
        if isinstance(change, PutObject):
            policy.check_owner(change.object)
            policy.check_settings(change.object)


def _deletes_own_pin(change: Change, identity: Caller) -> bool:
    """Return whether the change deletes a pin that `down --volumes` of the caller's stack makes obsolete."""
    match change:
        case DeleteObject(object=SlotPin() as pin):
            return identity.has_stack(pin.stack) and not pin.local_paths
    return False


def _records_own_former_mounts(before: StoredObject | None, change: Change, identity: Caller) -> bool:
    """Return whether the change only notes where the caller's stack mounted a volume. The rest of a placement is for admins."""
    if not isinstance(before, VolumePlacement) or not identity.has_stack(stack_of_project_volume(before.spec.name)):
        return False
    match change:
        case PutObject(object=VolumePlacement() as after):
            return after == replace(
                before,
                former_mounts=after.former_mounts,
                path_history=after.path_history,
                path_services=after.path_services,
            )
    return False


def check_stack_prefix(view: StoreView, kind: type[Any], name: str) -> None:
    """Raise Forbidden unless a deploy user's new object is named STACK_NAME, where STACK is one of the user's stacks.

    This prevents users from taking other stacks' names or probing whether those names exist. A commit can take any free name.
    """
    identity = caller.current_caller()
    if caller_owns_name(view, identity, name):
        return
    if view_for_caller(view, identity).find(kind, "name", name):
        return

    kind_name = kind_noun(kind)
    if identity.is_repository:
        if view.find(kind, "name", name.lower()) or has_other_stacks_prefix(view, identity.stacks[0], name):
            reason = f"has a name that is used or reserved outside the stack: the repository {describe_role(identity)}"
            raise PolicyViolation(f"{kind_name} {name} {reason}", (kind_name, name))
    else:
        raise Forbidden(
            f"{kind_name} {name} {_NAME_PREFIX_ERROR}: user {identity.name} {describe_role(identity)}",
            (kind_name, name),
        )


def _alias_violations(
    view: StoreView, requested: ServiceSpec, spec: ServiceSpec, old: ServiceSpec, user: Caller
) -> Iterator[str]:
    """Describe each new alias that is of no use as a private name: a domain name, or one of another stack."""
    owners = StackOwnership(view, user.stacks)
    key = compose_service_key(spec.name, spec.labels)
    aliases = {
        (each.target, alias.lower()): alias for each in requested.task_template.networks for alias in each.aliases
    }
    for network, names in list_new_private_names(view, spec, old):
        for name in names:
            alias = aliases.get((network.id, name), key)
            if alias != key and ("." in alias or owners.owner_of_name(alias)):
                yield (
                    f"is not allowed to use the alias {alias} on shared network {network.spec.name} (expected "
                    "STACK_NAME, where STACK is one of your stacks)"
                )


def check_stack_access(name: str, identity: Caller) -> None:
    if identity.role == DEPLOY and not identity.has_stack(name):
        raise Forbidden(
            f"access to stack {name} is denied: user {identity.name} {describe_role(identity)}", ("stack", name)
        )


def confinement_violation(view: StoreView, spec: ServiceSpec, template: TaskSpec | None, identity: Caller) -> str:
    """Describe the first setting in `template`, a version of `spec`, that the caller is not allowed to use, or return ""."""
    if identity.role != DEPLOY or template is None:
        return ""
    if find_group_of_stack(view, spec.labels.get(STACK_LABEL, "")):
        return ""  # an admin cannot give a preview more than its users can
    policy = ConfinementPolicy(view, identity)
    for violation in policy.struct_violations(template):
        return violation.reason
    return next(policy.group_violations(Service(id="", spec=spec), template), "")
