"""Options that name the place of their value in the request's body, so that a command line becomes JSON by one walk."""

from __future__ import annotations

from cli.flags.grammar import Parameter, declare_parameter

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

    from cli.flags.grammar import Context, Decorator, Function

    Body = dict[str, Any]


def field_option(to: str, *names: str, shape: Callable[[Any], Any] | None = None, **attrs: Any) -> Decorator:
    """An option whose value goes to `to`, a dotted path as "HostConfig.Memory"; `shape` changes it on its way."""
    if attrs.get("is_flag"):
        attrs.setdefault("default", None)
    return declare_parameter(Parameter(names, attrs, to, shape))


def field_flag(to: str, *names: str, **attrs: Any) -> Decorator:
    return field_option(to, *names, is_flag=True, **attrs)


def field_list(to: str, *names: str, shape: Callable[[Any], Any] = list, **attrs: Any) -> Decorator:
    return field_option(to, *names, multiple=True, shape=shape, **attrs)


def option_group(*decorators: Decorator) -> Decorator:
    """One decorator of many, in the order in which the help shows them."""

    def decorate(function: Function) -> Function:
        for decorator in reversed(decorators):
            function = decorator(function)
        return function

    return decorate


def build_request_body(ctx: Context) -> Body:
    """The request's body that the fields given on this command line make up."""
    result: Body = {}
    for parameter in ctx.command.parameters:
        value = ctx.params.get(parameter.name) if parameter.to else None
        if value is not None and value != ():
            set_path(result, parameter.to, parameter.shape(value) if parameter.shape else value)
    return result


def set_path(into: Body, path: str, value: Any) -> None:
    """Set the value at a dotted path, making the objects on the way; a map is merged into one that is there."""
    *parents, last = path.split(".")
    for name in parents:
        if into.get(name) is None:
            into[name] = {}
        into = into[name]
    if isinstance(value, dict) and isinstance(into.get(last), dict):
        into[last].update(value)
    else:
        into[last] = value


def pairs_to_dict(values: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    return dict(values)
