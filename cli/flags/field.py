"""Declares options that map directly to fields of a JSON request body."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import click

Body = dict[str, Any]
Function = Callable[..., Any]
Decorator = Callable[[Function], Function]


class RequestFieldOption(click.Option):
    """Records where `build_request_body` stores the option's value."""

    def __init__(self, names: Sequence[str], *, to: str, shape: Callable[[Any], Any] | None, **attrs: Any) -> None:
        super().__init__(names, **attrs)
        self.to = to
        self.shape = shape


def request_field_option(to: str, *names: str, shape: Callable[[Any], Any] | None = None, **attrs: Any) -> Decorator:
    """Declare an option whose value is stored at the dotted path `to`, such as "HostConfig.Memory". `shape` converts the value first."""
    if attrs.get("is_flag"):
        attrs.setdefault("default", None)
    return click.option(*names, cls=RequestFieldOption, to=to, shape=shape, **attrs)


def request_field_flag(to: str, *names: str, **attrs: Any) -> Decorator:
    return request_field_option(to, *names, is_flag=True, **attrs)


def request_field_list_option(to: str, *names: str, shape: Callable[[Any], Any] = list, **attrs: Any) -> Decorator:
    return request_field_option(to, *names, multiple=True, shape=shape, **attrs)


def option_group(*decorators: Decorator) -> Decorator:
    """Combine decorators into one. The help lists their options in the given order."""

    def decorate(function: Function) -> Function:
        for decorator in reversed(decorators):
            function = decorator(function)
        return function

    return decorate


def build_request_body(ctx: click.Context) -> Body:
    """Build the request body from the field options given on the command line."""
    result: Body = {}
    for parameter in ctx.command.params:
        if not isinstance(parameter, RequestFieldOption) or not parameter.to:
            continue
        value = ctx.params.get(parameter.name)
        if value is not None and value != ():
            set_dotted_path(result, parameter.to, parameter.shape(value) if parameter.shape else value)
    return result


def set_dotted_path(body: Body, path: str, value: Any) -> None:
    """Set the value at a dotted path, creating missing parents. A dict is merged into an existing dict."""
    *parents, last = path.split(".")
    for name in parents:
        if body.get(name) is None:
            body[name] = {}
        body = body[name]
    if isinstance(value, dict) and isinstance(body.get(last), dict):
        body[last].update(value)
    else:
        body[last] = value


def pairs_to_dict(values: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    return dict(values)
