"""Provides the declarations for commands, options and arguments, and the usage errors.

This module is deliberately light: importing click, `typing` or `re` takes longer than a typical command. cli/flags/fast_parser.py
parses valid command lines from these declarations. For help, errors and completion, cli/click_parser.py converts them to click commands.
"""

from __future__ import annotations

import sys

from cli.escape import escape_controls_keep_newlines
from common.notation.renamed import NO_RENAMES, RenamedKeys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from typing import Any

    from cli.session import CliSession

    Function = Callable[..., Any]
    Decorator = Callable[[Function], Function]


class UsageError(Exception):
    """The command was used incorrectly. A pointer to --help is printed after the message."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class BadParameter(UsageError):
    """An option has an invalid value."""


class CliParameter:
    """Declares an option, which has names such as "-a" and "--all", or a positional argument, which has none.

    `attrs` are click's keyword arguments, and `name` is the parameter of the command function. `to` is the value's dotted path in
    the request body, such as "HostConfig.Memory", and `shape` converts the value before it is stored there.
    """

    def __init__(
        self, words: Sequence[str], attrs: dict[str, Any], to: str = "", shape: Callable[[Any], Any] | None = None
    ) -> None:
        self.declarations, self.attrs, self.to, self.shape = words, attrs, to, shape
        self.names = [word for word in words if word.startswith("-")]
        explicit = [word for word in words if not word.startswith("-")]
        first = next((name for name in self.names if name.startswith("--")), self.names[0] if self.names else "")
        self.name = explicit[0] if explicit else first.lstrip("-").replace("-", "_").lower()
        self.is_flag = bool(attrs.get("is_flag"))
        self.is_multiple = bool(attrs.get("multiple")) or attrs.get("nargs") == -1
        self.required = bool(attrs.get("required", not self.names and not self.is_multiple and "default" not in attrs))

    @property
    def default(self) -> Any:
        if "default" in self.attrs:
            return self.attrs["default"]
        return () if self.is_multiple else False if self.is_flag else None


class ChoiceType:
    """Accepts one of a fixed set of strings, or an old spelling from `renames`. The value is returned as typed."""

    def __init__(self, choices: Iterable[str], renames: RenamedKeys = NO_RENAMES) -> None:
        self.choices, self.renames = tuple(choices), renames

    def read(self, text: str) -> str:
        if self.renames.current_name(text) not in self.choices:
            raise ValueError(f"{text!r} is not one of {', '.join(self.choices)}")
        return text


class FloatRange:
    """Accepts a decimal number within an inclusive range."""

    def __init__(self, low: float, high: float) -> None:
        self.low, self.high = low, high

    def read(self, text: str) -> float:
        number = float(text)
        if not self.low <= number <= self.high:
            raise ValueError(f"{text} is not in the range {self.low} to {self.high}")
        return number


class CommandContext:
    """Represents one invocation of a command, with its parsed `params` and the client's `session`."""

    def __init__(self, command: CliCommand, params: dict[str, Any], session: CliSession | None, path: str) -> None:
        self.command, self.params, self.path = command, params, path
        self._session = session

    @property
    def session(self) -> CliSession:
        assert self._session is not None
        return self._session


class CliCommand:
    """Pairs a command function with its declared parameters.

    `usage` is the tail of the usage line. If `interspersed`, options may also follow positional arguments.
    """

    def __init__(self, function: Function, usage: str, examples: Sequence[str], interspersed: bool) -> None:
        self.function, self.usage, self.examples, self.interspersed = function, usage, examples, interspersed
        self.parameters: list[CliParameter] = list(reversed(function.__dict__.pop("parameters", [])))
        if "__click_params__" in function.__dict__:
            raise TypeError(f"{function.__module__}: declare options with cli.flags.grammar, not click")
        self.summary = ""

    def run(self, context: CommandContext) -> None:
        global _context
        _context = context
        first = self.function.__dict__.get("first")
        args = () if first is None else (context if first == "context" else context.session,)
        self.function(*args, **context.params)


_context: CommandContext | None = None


def current_invocation() -> CommandContext:
    assert _context is not None
    return _context


def command(
    usage: str = "", *, examples: Sequence[str] = (), interspersed: bool = True
) -> Callable[[Function], CliCommand]:
    """Turn a function into a command. Its docstring appears in the help, after the summary from the catalog."""
    return lambda function: CliCommand(function, usage, examples, interspersed)


def option(*words: str, **attrs: Any) -> Decorator:
    """Declare an option. `words` are its flags and, optionally, the function parameter's name. `attrs` go to click."""
    return declare_parameter(CliParameter(words, attrs))


def argument(name: str, **attrs: Any) -> Decorator:
    return declare_parameter(CliParameter((name,), attrs))


def declare_parameter(parameter: CliParameter) -> Decorator:
    def decorate(function: Function) -> Function:
        function.__dict__.setdefault("parameters", []).append(parameter)
        return function

    return decorate


def pass_session(function: Function) -> Function:
    """Pass the client's session as the command's first argument."""
    function.__dict__["first"] = "session"
    return function


def pass_context(function: Function) -> Function:
    function.__dict__["first"] = "context"
    return function


def trailing_args(name: str = "words") -> Decorator:
    """Declare an argument that takes the rest of the command line, such as a command and its arguments."""
    return argument(name, nargs=-1)


def echo(text: str, *, err: bool = False) -> None:
    """Print and flush a line, escaping control characters. Stdout is flushed first to keep both streams in order."""
    sys.stdout.flush()
    print(escape_controls_keep_newlines(text), file=sys.stderr if err else sys.stdout, flush=True)


def warn_ignored(flags: Mapping[str, object], reason: str) -> None:
    """Print "FLAG is ignored REASON" as a warning for each of `flags` that has a value."""
    for flag, value in flags.items():
        if value:
            echo(f"WARNING: {flag} is ignored {reason}", err=True)


class as_usage_error:  # noqa: N801 (a context manager reads as a verb)
    """Converts a ValueError raised in the block, typically by a value parser, into a UsageError."""

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        if isinstance(error, ValueError):
            raise UsageError(str(error)) from None
