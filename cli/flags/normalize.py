"""Rewrites the option spellings that click does not know: `--detach=false` and `-p=80:80`."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import click

from common.text.booleans import parse_bool


class NormalizedArgs(NamedTuple):
    args: list[str]
    disabled_flags: set[str]  # the parameter names of the flags that were set to false, which `args` omits


class _Token(NamedTuple):
    """Holds an option as typed, with its value if it has one. Any other argument has only `text`."""

    text: str
    option: click.Option | None = None
    value: str | None = None


def normalize_args(args: Sequence[str], params: Sequence[click.Parameter], interspersed: bool) -> NormalizedArgs:
    """Return `args` in click's syntax. Unless `interspersed`, options end at the first positional argument."""
    options = {name: param for param in params if isinstance(param, click.Option) for name in param.opts}
    tokens = list(_tokenize(args, options, interspersed))

    # The last occurrence of a flag decides.
    enabled = {token.option: _flag_value(token) for token in tokens if token.option and token.option.is_flag}

    normalized = NormalizedArgs([], set())
    for text, option, value in tokens:
        if option is None:
            normalized.args.append(text)
        elif option.is_flag and not enabled[option]:
            if option.is_bool_flag:
                normalized.disabled_flags.add(option.name)
        elif option.is_flag:
            normalized.args.append(_long_name(option, text))
        elif value is None:
            normalized.args.append(text)  # click reports the missing value
        else:
            normalized.args.extend([_long_name(option, text), value])
    return normalized


def _long_name(option: click.Option, typed: str) -> str:
    """For each short option, click first searches the long ones for a suggestion, which loads difflib."""
    return next((name for name in (typed, *option.opts) if name.startswith("--")), typed)


def _tokenize(args: Sequence[str], options: Mapping[str, click.Option], interspersed: bool) -> Iterator[_Token]:
    remaining = deque(args)
    while remaining:
        arg = remaining.popleft()
        is_positional = arg == "-" or not arg.startswith("-")
        if arg == "--" or (is_positional and not interspersed):
            yield from map(_Token, [arg, *remaining])
            return

        if is_positional:
            tokens = [_Token(arg)]
        elif arg.startswith("--"):
            tokens = [_split_long_option(arg, options)]
        else:
            tokens = _split_short_options(arg, options)

        last = tokens[-1]
        if last.option and not last.option.is_flag and last.value is None and remaining:
            tokens[-1] = last._replace(value=remaining.popleft())
        yield from tokens


def _split_long_option(arg: str, options: Mapping[str, click.Option]) -> _Token:
    name, equals, value = arg.partition("=")
    if name not in options:
        return _Token(arg)
    return _Token(name, options[name], value if equals else None)


def _split_short_options(arg: str, options: Mapping[str, click.Option]) -> list[_Token]:
    """Split an argument such as -it, -p80, -p=80 or -dp80. One with an unknown letter is left for click to report."""
    tokens: list[_Token] = []
    for end, letter in enumerate(arg[1:], 2):
        name = f"-{letter}"
        option = options.get(name)
        if option is None:
            return [_Token(arg)]

        rest = arg[end:]
        if rest.startswith("=") or (rest and not option.is_flag):
            return [*tokens, _Token(name, option, rest.removeprefix("="))]
        tokens.append(_Token(name, option))
    return tokens


def _flag_value(flag: _Token) -> bool:
    if flag.value is None:
        return True
    value = parse_bool(flag.value)
    if value is None:
        raise click.BadOptionUsage(flag.text, f"invalid value {flag.value!r} for {flag.text}: must be true or false")
    return value
