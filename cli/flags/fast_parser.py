"""Parses valid command lines without click. Anything else is left to cli/click_parser.py, which reports the error.

The rules are click's, plus Docker's boolean flags with a value (--detach=false).
"""

from __future__ import annotations

from cli.flags.grammar import BadParameter, Context

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from cli.flags.grammar import Command, Parameter
    from cli.session import Session

BOOLEAN_VALUES = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


class FallbackToClick(Exception):
    """The command line is invalid, or needs a feature that only click provides."""


def parse_command(command: Command, args: list[str], session: Session | None, path: str) -> Context:
    """Parse a command's arguments into a context. Raises FallbackToClick."""
    given, rest = split_options(command, args)
    _assign_arguments(command, given, rest)
    context = Context(command, {}, session, path)
    fill_params(command, given, context)
    return context


def split_options(command: Command, args: list[str]) -> tuple[dict[Parameter, list[Any]], list[str]]:
    """Return (the raw values of each option, in order; the positional arguments). Raises FallbackToClick."""
    options = {name: parameter for parameter in command.parameters for name in parameter.names}
    given: dict[Parameter, list[Any]] = {}
    rest: list[str] = []
    left = list(reversed(args))
    while left:
        arg = left.pop()
        if arg == "--":
            return given, [*rest, *reversed(left)]
        if arg.startswith("-") and arg != "-":
            for parameter, value in _parse_option(arg, left, options):
                given.setdefault(parameter, []).append(value)
        elif command.interspersed:
            rest.append(arg)
        else:
            return given, [arg, *reversed(left)]
    return given, rest


def _parse_option(arg: str, left: list[str], options: dict[str, Parameter]) -> list[tuple[Parameter, Any]]:
    """Parse one of --name VALUE, --name=VALUE, --flag[=false], -n VALUE, -nVALUE and -abc."""
    name, equals, text = arg.partition("=")
    found = options.get(name)
    if found is not None and found.is_flag:
        if equals and text.lower() not in BOOLEAN_VALUES:
            raise FallbackToClick
        return [(found, BOOLEAN_VALUES[text.lower()] if equals else True)]
    if arg.startswith("--"):
        if found is None or not (equals or left):
            raise FallbackToClick
        return [(found, text if equals else left.pop())]
    switches: list[tuple[Parameter, Any]] = []
    for position, letter in enumerate(arg[1:], 2):
        found = options.get(f"-{letter}")
        if found is None:
            raise FallbackToClick
        if not found.is_flag:
            if position == len(arg) and not left:
                raise FallbackToClick
            return [*switches, (found, arg[position:] or left.pop())]
        switches.append((found, True))
    return switches


def _assign_arguments(command: Command, given: dict[Parameter, list[Any]], rest: list[str]) -> None:
    """Assign the positional arguments to their parameters, one of which may be variadic."""
    arguments = [parameter for parameter in command.parameters if not parameter.names]
    for number, parameter in enumerate(arguments):
        behind = len(arguments) - number - 1
        count = max(len(rest) - behind, 0) if parameter.is_multiple else min(len(rest), 1)
        if count:
            given[parameter] = rest[:count]
            del rest[:count]
        elif parameter.required:
            raise FallbackToClick
    if rest:
        raise FallbackToClick


def fill_params(command: Command, given: dict[Parameter, list[Any]], context: Context) -> None:
    """Set the context's params: first the defaults, then the given values in order. Raises FallbackToClick."""
    for parameter in (*(p for p in command.parameters if p not in given), *given):
        if parameter.required and parameter not in given:
            raise FallbackToClick
        value = _convert_value(parameter, given[parameter]) if parameter in given else _default_value(parameter)
        if callback := parameter.attrs.get("callback"):
            try:
                value = callback(context, parameter, value)
            except BadParameter:
                raise FallbackToClick from None
        if parameter.attrs.get("expose_value", True):
            context.params[parameter.name] = value


def _default_value(parameter: Parameter) -> Any:
    """Return the default value. A string default is parsed like user input if the parameter has a type."""
    default = parameter.default
    return _convert_value(parameter, [default]) if isinstance(default, str) and "type" in parameter.attrs else default


def _convert_value(parameter: Parameter, texts: list[Any]) -> Any:
    if parameter.is_flag:
        return texts[-1]
    kind = parameter.attrs.get("type", type(parameter.default) if isinstance(parameter.default, int) else str)
    read = kind if isinstance(kind, type) else kind.read
    try:
        found = [read(text) for text in texts]
    except ValueError:
        raise FallbackToClick from None
    return tuple(found) if parameter.is_multiple else found[-1]
