"""Declares the arguments that name a stack, together with -p, which `up` and Docker Compose use for that."""

from __future__ import annotations

from functools import wraps
from typing import Any

import click

from cli.api.errors import StackNotDeployed
from cli.flags.field import Decorator, Function
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession

_TARGETS = "CONTAINER|SERVICE|STACK"


def _reject_empty(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    if value == "":  # probably an unset variable, which must not select another stack
        raise click.BadParameter("the stack name must not be empty")
    return value


stack_name_option = click.option(
    "-p", "--project-name", "project", metavar="NAME", callback=_reject_empty, help="Stack name"
)


def choose_stack_or_current(name: str | None, project: str | None) -> str:
    """Return the stack that the argument or -p names, or else the current project. Raises UsageError if they differ."""
    if name is not None and project not in (None, name):
        raise click.UsageError("STACK and -p name different stacks: pass only one of them")
    chosen = project or name
    if chosen is not None:
        return chosen

    from cli.stack.current import require_current_project  # loading compose files is slow

    return require_current_project(click.get_current_context().obj, "STACK")


def stack_argument(*, required: bool = False) -> Decorator:
    """Declare STACK and -p, passed as the parameter `name`. Unless `required`, it defaults to the current project."""

    def decorate(function: Function) -> Function:
        @wraps(function)
        def command(name: str | None, project: str | None, **given: Any) -> Any:
            if required and name is None and project is None:
                raise click.UsageError("Missing argument 'STACK'.")
            return function(name=choose_stack_or_current(name, project), **given)

        return stack_name_option(name_argument("STACK", required=False)(command))

    return decorate


def targets_argument(*, required: bool = True) -> Decorator:
    """Declare containers, services or stacks, passed as the parameter `names`. With -p, they are services of that stack."""

    def decorate(function: Function) -> Function:
        @wraps(function)
        def command(names: tuple[str, ...], project: str | None, **given: Any) -> Any:
            if project:
                names = _find_service_names(click.get_current_context().obj, project, names)
            if required and not names:
                raise click.UsageError(f"Missing argument '{_TARGETS} [{_TARGETS}...]'.")
            return function(names=names, **given)

        return stack_name_option(names_argument(_TARGETS, required=False)(command))

    return decorate


def project_targets_argument(function: Function) -> Function:
    """Like `targets_argument`, for a command that acts on the current project, in dependency order, if it gets no names."""

    @wraps(function)
    def command(names: tuple[str, ...], project: str | None, **given: Any) -> Any:
        session: CliSession = click.get_current_context().obj
        if project and names:
            names = _find_service_names(session, project, names)
        elif project:
            session.project_flags = session.project_flags._replace(project=project)
        return function(names=names, **given)

    return stack_name_option(names_argument(_TARGETS, required=False)(command))


def _find_service_names(session: CliSession, stack: str, keys: tuple[str, ...]) -> tuple[str, ...]:
    from cli.compose.find import ComposeProjectOptions
    from cli.stack.current import select_stack_services

    services = select_stack_services(session, ComposeProjectOptions(name=stack), keys, skip_undeployed=False)
    if not services:
        raise StackNotDeployed(stack)
    return tuple(service["Spec"]["Name"] for service in services)
