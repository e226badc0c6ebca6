"""Parses valid command lines without click. Anything else is left to cli/click_parser.py, which reports the error.

The rules are click's, plus Docker's boolean flags with a value (--detach=false).
"""

from __future__ import annotations

from cli.flags.grammar import BadParameter, CommandContext

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from cli.flags.grammar import CliCommand, CliParameter
    from cli.session import CliSession

BOOLEAN_VALUES = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


class FallbackToClick(Exception):
    """The command line is invalid, or needs a feature that only click provides."""


def parse_command(command: CliCommand, args: list[str], session: CliSession | None, path: str) -> CommandContext:
    """Parse a command's arguments into a context. Raises FallbackToClick."""
    values, rest = split_options_and_arguments(command, args)
    _assign_arguments(command, values, rest)
    context = CommandContext(command, {}, session, path)
    fill_params(command, values, context)
    return context


def split_options_and_arguments(
    command: CliCommand, args: list[str]
) -> tuple[dict[CliParameter, list[Any]], list[str]]:
    """Return (the raw values of each option, in order; the positional arguments). Raises FallbackToClick."""
    options = {name: parameter for parameter in command.parameters for name in parameter.names}
    values: dict[CliParameter, list[Any]] = {}
    rest: list[str] = []
    remaining = list(reversed(args))
    while remaining:
        arg = remaining.pop()
        if arg == "--":
            return values, [*rest, *reversed(remaining)]
        if arg.startswith("-") and arg != "-":
            for parameter, value in _parse_option(arg, remaining, options):
                values.setdefault(parameter, []).append(value)
        elif command.interspersed:
            rest.append(arg)
        else:
            return values, [arg, *reversed(remaining)]
    return values, rest


def _parse_option(arg: str, remaining: list[str], options: dict[str, CliParameter]) -> list[tuple[CliParameter, Any]]:
    """Parse one of --name VALUE, --name=VALUE, --flag[=false], -n VALUE, -nVALUE and -abc."""
    name, equals, text = arg.partition("=")
    option = options.get(name)
    if option is not None and option.is_flag:
        if equals and text.lower() not in BOOLEAN_VALUES:
            raise FallbackToClick
        return [(option, BOOLEAN_VALUES[text.lower()] if equals else True)]
    if arg.startswith("--"):
        if option is None or not (equals or remaining):
            raise FallbackToClick
        return [(option, text if equals else remaining.pop())]
    switches: list[tuple[CliParameter, Any]] = []
    for position, letter in enumerate(arg[1:], 2):
        option = options.get(f"-{letter}")
        if option is None:
            raise FallbackToClick
        if not option.is_flag:
            if position == len(arg) and not remaining:
                raise FallbackToClick
            return [*switches, (option, arg[position:] or remaining.pop())]
        switches.append((option, True))
    return switches


def _assign_arguments(command: CliCommand, values: dict[CliParameter, list[Any]], rest: list[str]) -> None:
    """Assign the positional arguments to their parameters, one of which may be variadic."""
    arguments = [parameter for parameter in command.parameters if not parameter.names]
    for index, parameter in enumerate(arguments):
        following = len(arguments) - index - 1
        count = max(len(rest) - following, 0) if parameter.is_multiple else min(len(rest), 1)
        if count:
            values[parameter] = rest[:count]
            del rest[:count]
        elif parameter.required:
            raise FallbackToClick
    if rest:
        raise FallbackToClick


def fill_params(command: CliCommand, values: dict[CliParameter, list[Any]], context: CommandContext) -> None:
    """Set the context's params: first the defaults, then the given values in order. Raises FallbackToClick."""
    for parameter in (*(p for p in command.parameters if p not in values), *values):
        if parameter.required and parameter not in values:
            raise FallbackToClick
        value = _convert_value(parameter, values[parameter]) if parameter in values else _default_value(parameter)
        if callback := parameter.attrs.get("callback"):
            try:
                value = callback(context, parameter, value)
            except BadParameter:
                raise FallbackToClick from None
        if parameter.attrs.get("expose_value", True):
            context.params[parameter.name] = value


def _default_value(parameter: CliParameter) -> Any:
    """Return the default value. A string default is parsed like user input if the parameter has a type."""
    default = parameter.default
    return _convert_value(parameter, [default]) if isinstance(default, str) and "type" in parameter.attrs else default


def _convert_value(parameter: CliParameter, texts: list[Any]) -> Any:
    if parameter.is_flag:
        return texts[-1]
    kind = parameter.attrs.get("type", type(parameter.default) if isinstance(parameter.default, int) else str)
    read = kind if isinstance(kind, type) else kind.read
    try:
        values = [read(text) for text in texts]
    except ValueError:
        raise FallbackToClick from None
    return tuple(values) if parameter.is_multiple else values[-1]
