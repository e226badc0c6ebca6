"""Evaluates a template's syntax tree against a value."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from common.template.nodes import Block, Call, Expression, Literal, LoopControl, Node, Output, Path, Pipe, Text
from common.template.rules import Rules, TemplateError
from common.template.values import MissingField, format_value, is_truthy, lookup, type_name

_NO_VALUE = object()


class Scope:
    """Holds variables, which shadow those of the outer scope."""

    def __init__(self, names: dict[str, Any], rules: Rules, outer: Scope | None = None) -> None:
        self.names = names
        self.rules = rules
        self._outer = outer

    def child(self, names: dict[str, Any]) -> Scope:
        return Scope(names, self.rules, self)

    def get(self, name: str) -> Any:
        return self._owner(name).names[name]

    def set(self, name: str, value: Any) -> None:
        self._owner(name).names[name] = value

    def _owner(self, name: str) -> Scope:
        if name in self.names:
            return self
        if self._outer is None:
            raise TemplateError(f'undefined variable "{name}"')
        return self._outer._owner(name)


class _LoopExit(TemplateError):
    """Carries {{break}} or {{continue}} to the enclosing range."""

    def __init__(self, kind: str) -> None:
        super().__init__(f"{{{{{kind}}}}} outside {{{{range}}}}")
        self.kind = kind


def execute(nodes: tuple[Node, ...], dot: Any, scope: Scope, out: list[str]) -> None:
    """Append the output of `nodes` to `out`."""
    for node in nodes:
        if isinstance(node, Text):
            scope.rules.charge(node.text)
            out.append(node.text)
        elif isinstance(node, Output):
            value = _evaluate_pipe(node.pipe, dot, scope)
            if not node.pipe.declares:
                out.append(format_value(value))
                scope.rules.charge(value, out[-1])
        elif isinstance(node, LoopControl):
            raise _LoopExit(node.kind)
        else:
            _execute_block(node, dot, scope, out)


def _execute_block(node: Block, dot: Any, scope: Scope, out: list[str]) -> None:
    inner = scope.child({})
    if node.kind == "range":
        _execute_range(node, dot, inner, out)
        return
    value = _evaluate_pipe(node.pipe, dot, inner)
    branch = node.body if is_truthy(value) else node.otherwise
    execute(branch, value if node.kind == "with" and is_truthy(value) else dot, inner, out)


def _execute_range(node: Block, dot: Any, scope: Scope, out: list[str]) -> None:
    names, empty = node.pipe.declares, True
    values = _evaluate_pipe(node.pipe._replace(declares=()), dot, scope)
    scope.rules.charge(values)
    for key, value in _range_items(values):
        scope.rules.charge()
        empty = False
        bindings = {names[0]: value} if len(names) == 1 else dict(zip(names, (key, value), strict=False))
        try:
            execute(node.body, value, scope.child(bindings), out)
        except _LoopExit as loop_exit:
            if loop_exit.kind == "break":
                break
    if empty:
        execute(node.otherwise, dot, scope, out)


def _range_items(value: Any) -> Iterable[tuple[Any, Any]]:
    if value is None or isinstance(value, MissingField):
        return []
    if isinstance(value, Mapping):
        return sorted(value.items())
    if isinstance(value, (list, tuple)):
        return enumerate(value)
    if isinstance(value, int):
        return enumerate(range(value))
    raise TemplateError(f"range can't iterate over a {type_name(value)}")


def _evaluate_pipe(pipe: Pipe, dot: Any, scope: Scope) -> Any:
    value: Any = _NO_VALUE
    for step in pipe.steps:
        value = _evaluate(step, dot, scope, value)
    for name in pipe.declares:
        if pipe.assigns:
            scope.set(name, value)
        else:
            scope.names[name] = value
    return value


def _evaluate(node: Expression, dot: Any, scope: Scope, piped: Any = _NO_VALUE) -> Any:
    scope.rules.charge()
    if isinstance(node, Call):
        arguments = [_evaluate(argument, dot, scope) for argument in node.arguments]
        arguments += [] if piped is _NO_VALUE else [piped]
        if isinstance(node.function, str):
            return scope.rules.call(node.function, arguments)
        function = _evaluate_path(node.function, dot, scope)  # such as .Label "key"
        if not callable(function):
            raise TemplateError(f"{node.function.fields[-1]} is not a function but has arguments")
        return function(*arguments)
    if piped is not _NO_VALUE:
        raise TemplateError("only functions can follow '|'")
    if isinstance(node, Literal):
        return node.value
    return _evaluate_pipe(node, dot, scope) if isinstance(node, Pipe) else _evaluate_path(node, dot, scope)


def _evaluate_path(node: Path, dot: Any, scope: Scope) -> Any:
    value = _path_root(node, dot, scope)
    for name in node.fields:
        value = lookup(value, name)
    if scope.rules.strict and isinstance(value, MissingField):
        raise value.error()
    return value


def _path_root(node: Path, dot: Any, scope: Scope) -> Any:
    if isinstance(node.start, Pipe):
        return _evaluate_pipe(node.start, dot, scope)
    return dot if node.start == "." else scope.get(node.start)
