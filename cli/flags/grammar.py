"""What a command line may hold, as the commands declare it: options and arguments, and errors in what was given.

Light on purpose, as all that an ordinary command needs: loading click, `typing` or `re` takes longer than the command itself.
quick.py reads lines that are as they should be by these declarations. For all else, help, slips and completion, full.py makes click's
commands of them.
"""

from __future__ import annotations

import sys

from cli.visible import escape_multiline

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from typing import Any

    from cli.session import Session

    Function = Callable[..., Any]
    Decorator = Callable[[Function], Function]


class UsageError(Exception):
    """Wrong usage, in a sentence; how to get help is said behind it."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class BadParameter(UsageError):
    """The value of one option is wrong."""


class Parameter:
    """An option by its names ("-a", "--all"), or an argument without any; `attrs` as click has them. `name`: the function's parameter.

    `to` is the place of its value in a request's body, "HostConfig.Memory", and `shape` changes the value on its way there.
    """

    def __init__(
        self, words: Sequence[str], attrs: dict[str, Any], to: str = "", shape: Callable[[Any], Any] | None = None
    ) -> None:
        self.declarations, self.attrs, self.to, self.shape = words, attrs, to, shape
        self.names = [word for word in words if word.startswith("-")]
        chosen = [word for word in words if not word.startswith("-")]
        first = next((name for name in self.names if name.startswith("--")), self.names[0] if self.names else "")
        self.name = chosen[0] if chosen else first.lstrip("-").replace("-", "_").lower()
        self.is_flag = bool(attrs.get("is_flag"))
        self.is_multiple = bool(attrs.get("multiple")) or attrs.get("nargs") == -1
        self.required = bool(attrs.get("required", not self.names and not self.is_multiple and "default" not in attrs))

    @property
    def default(self) -> Any:
        """The value where nothing was given."""
        if "default" in self.attrs:
            return self.attrs["default"]
        return () if self.is_multiple else False if self.is_flag else None


class Choice:
    """One of some words."""

    def __init__(self, choices: Iterable[str]) -> None:
        self.choices = tuple(choices)

    def read(self, text: str) -> str:
        if text not in self.choices:
            raise ValueError(f"{text!r} is not one of {', '.join(self.choices)}")
        return text


class FloatRange:
    """A decimal number, both ends included."""

    def __init__(self, low: float, high: float) -> None:
        self.low, self.high = low, high

    def read(self, text: str) -> float:
        number = float(text)
        if not self.low <= number <= self.high:
            raise ValueError(f"{text} is not in the range {self.low} to {self.high}")
        return number


class Context:
    """One command as it was called: `params` by name, the client's `session`."""

    def __init__(self, command: Command, params: dict[str, Any], session: Session | None, path: str) -> None:
        self.command, self.params, self.path = command, params, path
        self._session = session

    @property
    def session(self) -> Session:
        assert self._session is not None
        return self._session


class Command:
    """A function with what its line may hold. `usage` is the tail of its usage line; options after the first argument belong to it if
    `interspersed`."""

    def __init__(self, function: Function, usage: str, examples: Sequence[str], interspersed: bool) -> None:
        self.function, self.usage, self.examples, self.interspersed = function, usage, examples, interspersed
        self.parameters: list[Parameter] = list(reversed(function.__dict__.pop("parameters", [])))
        if "__click_params__" in function.__dict__:
            raise TypeError(f"{function.__module__}: declare options by cli.flags.grammar, not by click")
        self.summary = ""

    def run(self, context: Context) -> None:
        global _context
        _context = context
        first = self.function.__dict__.get("first")
        found = () if first is None else (context if first == "context" else context.session,)
        self.function(*found, **context.params)


_context: Context | None = None


def current_invocation() -> Context:
    """The command that runs."""
    assert _context is not None
    return _context


def command(
    usage: str = "", *, examples: Sequence[str] = (), interspersed: bool = True
) -> Callable[[Function], Command]:
    """Make a function a command; its docstring is the help beyond the catalog's line."""
    return lambda function: Command(function, usage, examples, interspersed)


def option(*words: str, **attrs: Any) -> Decorator:
    """Declare an option: its names, another name for the function's parameter where that is needed, and click's attributes."""
    return declare_parameter(Parameter(words, attrs))


def argument(name: str, **attrs: Any) -> Decorator:
    return declare_parameter(Parameter((name,), attrs))


def declare_parameter(parameter: Parameter) -> Decorator:
    def decorate(function: Function) -> Function:
        function.__dict__.setdefault("parameters", []).append(parameter)
        return function

    return decorate


def pass_session(function: Function) -> Function:
    """Give the command the client's session first."""
    function.__dict__["first"] = "session"
    return function


def pass_context(function: Function) -> Function:
    function.__dict__["first"] = "context"
    return function


def trailing_args(name: str = "words") -> Decorator:
    """The rest of the line, untouched: a command and its arguments."""
    return argument(name, nargs=-1)


def echo(text: str, *, err: bool = False) -> None:
    """Print a line at once, on stderr behind what stdout has so far."""
    sys.stdout.flush()
    print(escape_multiline(text), file=sys.stderr if err else sys.stdout, flush=True)


class as_usage_error:  # noqa: N801 (a context manager reads as a verb)
    """Within the block a ValueError, as the parsers raise it, is wrong usage."""

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        if isinstance(error, ValueError):
            raise UsageError(str(error)) from None
