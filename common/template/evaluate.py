"""Evaluates a template's syntax tree against a value."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from common.template.nodes import (
    Expression,
    Node,
    TemplateBlock,
    TemplateCall,
    TemplateFieldPath,
    TemplateLiteral,
    TemplateLoopControl,
    TemplateOutput,
    TemplatePipeline,
    TemplateText,
)
from common.template.rules import TemplateError, TemplateRules
from common.template.values import MissingTemplateField, format_value, is_truthy, lookup_template_field, type_name

_NO_VALUE = object()


class TemplateScope:
    """Holds variables, which shadow those of the outer scope."""

    def __init__(self, names: dict[str, Any], rules: TemplateRules, outer: TemplateScope | None = None) -> None:
        self.names = names
        self.rules = rules
        self._outer = outer

    def child(self, names: dict[str, Any]) -> TemplateScope:
        return TemplateScope(names, self.rules, self)

    def get(self, name: str) -> Any:
        return self._owner(name).names[name]

    def set(self, name: str, value: Any) -> None:
        self._owner(name).names[name] = value

    def _owner(self, name: str) -> TemplateScope:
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


def render_template_nodes(nodes: tuple[Node, ...], dot: Any, scope: TemplateScope, out: list[str]) -> None:
    """Append the output of `nodes` to `out`."""
    for node in nodes:
        if isinstance(node, TemplateText):
            scope.rules.charge_budget(node.text)
            out.append(node.text)
        elif isinstance(node, TemplateOutput):
            value = _evaluate_pipe(node.pipe, dot, scope)
            if not node.pipe.declares:
                out.append(format_value(value))
                scope.rules.charge_budget(value, out[-1])
        elif isinstance(node, TemplateLoopControl):
            raise _LoopExit(node.kind)
        else:
            _execute_block(node, dot, scope, out)


def _execute_block(node: TemplateBlock, dot: Any, scope: TemplateScope, out: list[str]) -> None:
    inner = scope.child({})
    if node.kind == "range":
        _execute_range(node, dot, inner, out)
        return
    value = _evaluate_pipe(node.pipe, dot, inner)
    branch = node.body if is_truthy(value) else node.otherwise
    render_template_nodes(branch, value if node.kind == "with" and is_truthy(value) else dot, inner, out)


def _execute_range(node: TemplateBlock, dot: Any, scope: TemplateScope, out: list[str]) -> None:
    names, empty = node.pipe.declares, True
    values = _evaluate_pipe(node.pipe._replace(declares=()), dot, scope)
    scope.rules.charge_budget(values)
    for key, value in _range_items(values):
        scope.rules.charge_budget()
        empty = False
        bindings = {names[0]: value} if len(names) == 1 else dict(zip(names, (key, value), strict=False))
        try:
            render_template_nodes(node.body, value, scope.child(bindings), out)
        except _LoopExit as loop_exit:
            if loop_exit.kind == "break":
                break
    if empty:
        render_template_nodes(node.otherwise, dot, scope, out)


def _range_items(value: Any) -> Iterable[tuple[Any, Any]]:
    if value is None or isinstance(value, MissingTemplateField):
        return []
    if isinstance(value, Mapping):
        return sorted(value.items())
    if isinstance(value, (list, tuple)):
        return enumerate(value)
    if isinstance(value, int):
        return enumerate(range(value))
    raise TemplateError(f"range can't iterate over a {type_name(value)}")


def _evaluate_pipe(pipe: TemplatePipeline, dot: Any, scope: TemplateScope) -> Any:
    value: Any = _NO_VALUE
    for step in pipe.steps:
        value = _evaluate(step, dot, scope, value)
    for name in pipe.declares:
        if pipe.assigns:
            scope.set(name, value)
        else:
            scope.names[name] = value
    return value


def _evaluate(node: Expression, dot: Any, scope: TemplateScope, piped: Any = _NO_VALUE) -> Any:
    scope.rules.charge_budget()
    if isinstance(node, TemplateCall):
        arguments = [_evaluate(argument, dot, scope) for argument in node.arguments]
        arguments += [] if piped is _NO_VALUE else [piped]
        if isinstance(node.function, str):
            return scope.rules.call_function(node.function, arguments)
        function = _evaluate_path(node.function, dot, scope)  # such as .Label "key"
        if not callable(function):
            raise TemplateError(f"{node.function.fields[-1]} is not a function but has arguments")
        return function(*arguments)
    if piped is not _NO_VALUE:
        raise TemplateError("only functions can follow '|'")
    if isinstance(node, TemplateLiteral):
        return node.value
    return _evaluate_pipe(node, dot, scope) if isinstance(node, TemplatePipeline) else _evaluate_path(node, dot, scope)


def _evaluate_path(node: TemplateFieldPath, dot: Any, scope: TemplateScope) -> Any:
    value = _path_root(node, dot, scope)
    for name in node.fields:
        value = lookup_template_field(value, name)
    if scope.rules.strict and isinstance(value, MissingTemplateField):
        raise value.error()
    return value


def _path_root(node: TemplateFieldPath, dot: Any, scope: TemplateScope) -> Any:
    if isinstance(node.start, TemplatePipeline):
        return _evaluate_pipe(node.start, dot, scope)
    return dot if node.start == "." else scope.get(node.start)
