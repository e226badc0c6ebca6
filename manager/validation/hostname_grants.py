"""Decides which hostnames a deploy user's stacks may serve. This matters because a route's owner gets all its traffic."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from common.compose.names import STACK_LABEL
from common.errors import Conflict, Forbidden
from common.model import Service, ServiceSpec, User, UserSpec
from common.web.hostname_lists import HOSTNAME_LIST_GRANT, find_listing_route
from common.web.service_routes import PRIVATE_TLDS, explicit_web_routes, route_hostnames
from manager.state.grants import is_stack_granted
from manager.store.base import StoreView
from manager.validation.hostname_claims import find_taken_hostname


def private_hostname_patterns(stacks: Iterable[str]) -> list[str]:
    """Return the patterns that the users of these stacks can use without a grant."""
    return [f"*.{stack.lower().replace('_', '-')}.{tld}" for stack in stacks for tld in PRIVATE_TLDS]


def is_hostname_granted(name: str, patterns: Collection[str]) -> bool:
    """Return whether `patterns` contains the name, or a wildcard for any of its parent domains."""
    labels = name.split(".")
    return name in patterns or any(".".join(("*", *labels[start:])) in patterns for start in range(1, len(labels)))


def is_granted_by_name(name: str, patterns: Collection[str]) -> bool:
    return name in patterns and not name.startswith("*")


def find_unshared_hostname(view: StoreView, users: Collection[UserSpec], stack: str, name: str) -> str:
    """Return the hostname that a route of the stack shares with a stack outside its `users`, unless they were granted it by name."""
    if any(is_granted_by_name(name, user.web) for user in users):
        return ""
    own = {stack, *(other for user in users for other in user.stacks)}
    return find_taken_hostname(view, name, lambda other: is_stack_granted(view, other, own))


def grant_command(user: str, granted: Iterable[str], name: str) -> str:
    """Return the command that grants `name`. It repeats the other grants, because `--web` replaces them."""
    flags = (f"--web '{pattern}'" if "*" in pattern else f"--web {pattern}" for pattern in (*granted, name))
    return f"shoal user update {user} {' '.join(flags)}"


def check_added_hostnames_granted(view: StoreView, old: ServiceSpec, spec: ServiceSpec) -> None:
    """Raise Forbidden if `spec` adds a hostname that the stack was not granted.

    This applies only if a deploy user could have written the labels that claim the hostname.
    """
    stack = spec.labels.get(STACK_LABEL, "")
    users = [user.spec for user in view.all(User) if stack in user.spec.stacks]
    if not (users or spec.confined):
        return
    granted = _granted_patterns(users, stack)
    for name in sorted(route_hostnames(explicit_web_routes(spec)) - route_hostnames(explicit_web_routes(old))):
        if not is_hostname_granted(name, granted):
            grant = f", or run `{grant_command(users[0].name, users[0].web, name)}`" if users else ""
            raise Forbidden(f"no user of stack {stack} is allowed to use the hostname {name}: remove the label{grant}")
        if find_unshared_hostname(view, users, stack, name):
            raise Forbidden(
                f"stack {stack} is not allowed to use the hostname {name}, which another stack serves: remove the label"
            )


def check_revoked_hostnames_unused(view: StoreView, before: UserSpec, after: UserSpec) -> None:
    """Raise Conflict if the update revokes the last grant of a hostname that one of the user's stacks still serves."""
    revoked = {*before.web} - {*after.web}
    users = [after if user.spec.name == after.name else user.spec for user in view.all(User)]
    for stack in sorted({*before.stacks} & {*after.stacks}) if revoked else ():
        granted = _granted_patterns(users, stack)
        for service in view.find(Service, "stack", stack):
            for name in _served_hostnames(service):
                if is_hostname_granted(name, revoked) and not is_hostname_granted(name, granted):
                    raise Conflict(
                        f"cannot revoke the hostname {name} from user {after.name}: service {service.spec.name} uses "
                        f"it. Remove the route first, or keep the hostname by adding --web {name}",
                        ("service", service.id),
                    )


def _granted_patterns(users: Iterable[UserSpec], stack: str) -> set[str]:
    return {*private_hostname_patterns([stack]), *(name for user in users if stack in user.stacks for name in user.web)}


def _served_hostnames(service: Service) -> Iterator[str]:
    """Yield the service's hostnames. During an update, include the previous spec's, which a rollback would restore."""
    yield from _required_grants(service.spec)
    is_updating = service.canary_state or (service.update_status and service.update_status.state == "updating")
    if is_updating and service.previous_spec:
        yield from _required_grants(service.previous_spec)


def _required_grants(spec: ServiceSpec) -> Iterator[str]:
    yield from sorted(route_hostnames(explicit_web_routes(spec)))
    if find_listing_route(spec):
        yield HOSTNAME_LIST_GRANT
