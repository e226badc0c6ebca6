"""Supports Docker's boolean flags with a value, such as --detach=false and -i=true.

Flags in click take no value, so these arguments are extracted before click parses the rest. The same pass translates the old names of
renamed flags, because neither click nor the fast parser knows them.
"""

from __future__ import annotations

from collections.abc import Sequence

import click

from common.notation.renamed import flag_renames

_BOOLEAN_VALUES = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


def extract_bool_flags(
    args: Sequence[str], params: Sequence[click.Parameter], interspersed: bool
) -> tuple[list[str], dict[str, bool]]:
    """Split `args` into the arguments for click and the boolean flags given with a value, keyed by parameter name."""
    options = {name: p for p in params if isinstance(p, click.Option) for name in (*p.opts, *p.secondary_opts)}
    rest: list[str] = []
    flags: dict[str, bool] = {}
    renames, typed_names = flag_renames(options), list[str]()
    remaining = list(args)
    while remaining:
        arg = remaining.pop(0)
        if arg == "--" or not (arg.startswith("-") or interspersed):
            rest += [arg, *remaining]
            break
        name, equals, value = arg.partition("=")
        typed_names.append(name)
        arg, option = f"{renames.current_name(name)}{equals}{value}", options.get(renames.current_name(name))
        if option is not None and option.is_flag and "=" in arg:
            flags[option.name or ""] = _parse_bool_value(arg, option)
            continue
        rest.append(arg)
        if remaining and _consumes_next_arg(arg, option, options):
            rest.append(remaining.pop(0))
    try:
        renames.check_unambiguous(typed_names)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    return rest, flags


def _parse_bool_value(arg: str, option: click.Option) -> bool:
    name, _, text = arg.partition("=")
    value = _BOOLEAN_VALUES.get(text.lower())
    if value is None:
        raise click.BadOptionUsage(name, f"invalid value {text!r} for {name}: must be true or false")
    return value


def _consumes_next_arg(arg: str, option: click.Option | None, options: dict[str, click.Option]) -> bool:
    """Return whether the next argument is this option's value, as after --name, -n or the last letter of -itn."""
    if arg.startswith("--") or option is not None:
        return option is not None and "=" not in arg and not option.is_flag and not option.count
    for position, letter in enumerate(arg[1:], 2):
        short = options.get("-" + letter)
        if short is None or not short.is_flag:
            return short is not None and position == len(arg)
    return False
