"""Defines the syntax tree of a template."""

from __future__ import annotations

from typing import Any, NamedTuple


class Literal(NamedTuple):
    value: Any


class Path(NamedTuple):
    """Accesses fields, starting from the dot, a variable or a parenthesized expression."""

    start: str | Pipe
    fields: tuple[str, ...]


class Call(NamedTuple):
    """Calls a function. If `function` is a Path, it is a method call such as `.Label "x"`."""

    function: str | Path
    arguments: tuple[Expression, ...]


class Pipe(NamedTuple):
    """Passes the result of each step as the last argument of the next. The variables in `declares` receive the final result."""

    steps: tuple[Expression, ...]
    declares: tuple[str, ...] = ()
    assigns: bool = False


Expression = Literal | Path | Call | Pipe


class Text(NamedTuple):
    text: str


class Output(NamedTuple):
    pipe: Pipe


class Block(NamedTuple):
    """Represents an if, with or range block. `otherwise` is its else branch."""

    kind: str
    pipe: Pipe
    body: tuple[Node, ...]
    otherwise: tuple[Node, ...]


class LoopControl(NamedTuple):
    """Represents break or continue."""

    kind: str


Node = Text | Output | Block | LoopControl
