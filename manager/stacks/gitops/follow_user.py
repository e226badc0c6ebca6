"""Finds the user that a followed stack's commits depend on, and explains what to do if that user is removed or loses the stack."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import count

from common.auth.caller import DEPLOY, Caller
from common.errors import InvalidArgument, NotFound
from common.model import GitOpsSource, Service, Stack, User, UserSpec
from common.web.service_routes import explicit_web_routes, route_hostnames
from manager.state.access.commit_inputs import find_restricting_user
from manager.store.base import StoreView
from manager.validation.hostname_grants import is_hostname_granted, private_hostname_patterns

_MAX_PREFIX_LENGTH = 50  # leaves space for a suffix in a user name


def require_follow_user(view: StoreView, stack: Stack) -> Caller:
    """Return the user of a stack that already follows. An admin has ended that user's access on purpose, if it is missing."""
    assert stack.follow is not None
    user = stack.follow.user
    try:
        return require_deploy_user(view, stack.spec.name, stack.follow)
    except NotFound:
        raise NotFound(f"user {user} does not exist: {_advise_other_user(view, stack)}") from None
    except InvalidArgument:
        cause = f"user {user} does not have the deploy role for stack {stack.spec.name}"
        raise InvalidArgument(f"{cause}: {_advise_other_user(view, stack)}") from None


def _advise_other_user(view: StoreView, stack: Stack) -> str:
    return f"switch to another user with `{' && '.join(list_replacement_commands(view, stack))}`"


def require_deploy_user(view: StoreView, stack: str, source: GitOpsSource) -> Caller:
    user = next((user.spec for user in view.find(User, "name", source.user)), None)
    if user is None:
        command = f"shoal user create --role deploy --stack {stack} --token {source.user}"
        raise NotFound(f"user {source.user} does not exist: create it with `{command}`")
    if user.role != DEPLOY or stack not in user.stacks:
        raise InvalidArgument(
            f"user {user.name} does not have the deploy role for stack {stack}: grant it with `shoal user update`"
        )
    return Caller(user.name, user.role, tuple(user.stacks))


def has_lost_user(view: StoreView, stack: Stack) -> bool:
    """Return whether the stack follows as a user who can no longer deploy it."""
    if stack.follow is None or not stack.follow.user:
        return False
    return not any(stack.spec.name in user.spec.stacks for user in view.find(User, "name", stack.follow.user))


def describe_dependent_stacks(view: StoreView, user: UserSpec) -> list[str]:
    """Return a warning for each followed stack whose commits would fail without the user, with the commands that fix it."""
    warnings = []
    for stack in sorted(view.all(Stack), key=lambda stack: stack.spec.name):
        name = stack.spec.name
        if stack.follow and stack.follow.user == user.name:
            commands = "".join(f"\n  {command}" for command in list_replacement_commands(view, stack, user))
            warnings.append(
                f"stack {name} follows its repository as user {user.name}, so its commits now fail. "
                f"To give it a user of its own, run:{commands}"
            )
        elif find_restricting_user(view, stack) == user.name and _list_granted_hostnames(view, name):
            warnings.append(
                f"commits of stack {name} are restricted to the domains of user {user.name}, who changed the stack, so they "
                f"now fail. Review the changes, and run:\n  shoal stack sync --approve {name}"
            )
    return warnings


def list_replacement_commands(view: StoreView, stack: Stack, former: UserSpec | None = None) -> list[str]:
    """Return the commands that create a user for the stack's commits, and switch to that user.

    The user gets the grants of `former`, or else those that the deployed services need.
    """
    assert stack.follow is not None
    name = stack.spec.name
    if former is None or name not in former.stacks:
        former = UserSpec(stacks=[name], web=_list_granted_hostnames(view, name))

    user = next(each for each in _suggest_user_names(name) if not view.find(User, "name", each))
    grants = [word for each in former.stacks for word in ("--stack", each)]
    grants += [word for each in former.web for word in ("--web", each)]
    return [
        shlex.join(["shoal", "user", "create", user, "--role", DEPLOY, *grants, "--token"]),
        shlex.join(["shoal", "stack", "follow", "--user", user, "-p", name, stack.follow.url]),
    ]


def _suggest_user_names(stack: str) -> Iterator[str]:
    prefix = f"git-{stack.lower()[:_MAX_PREFIX_LENGTH]}"
    yield prefix
    yield from (f"{prefix}-{number}" for number in count(2))


def _list_granted_hostnames(view: StoreView, stack: str) -> list[str]:
    """Return the stack's hostnames that a deploy user can only use with a grant."""
    services = view.find(Service, "stack", stack)
    names = {name for service in services for name in route_hostnames(explicit_web_routes(service.spec))}
    private = private_hostname_patterns([stack])
    return sorted(name for name in names if not is_hostname_granted(name, private))
