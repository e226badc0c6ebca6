"""Runs mypy as pyproject.toml configures it, and also rejects the reads of API responses that can raise KeyError.

mypy has no error code for subscripting a `NotRequired` key, and its plugins have no hook for it. This module therefore uses mypy as
a library, and inspects the type that it inferred for each expression.
"""

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from mypy import build
from mypy.argmap import map_actuals_to_formals
from mypy.main import process_options
from mypy.modulefinder import BuildSource
from mypy.nodes import CallExpr, Expression, IndexExpr, MemberExpr, RefExpr, StrExpr
from mypy.options import Options
from mypy.server.subexpr import get_subexpressions
from mypy.types import AnyType, CallableType, Instance, Type, TypedDictType, TypeOfAny, UnionType, get_proper_type

RESPONSES = "common.responses."
Types = Mapping[Expression, Type]


def check_types(sources: list[BuildSource], options: Options) -> list[str]:
    """Return mypy's errors, and the unsafe reads in the sources that have a text. mypy's cache has no expressions."""
    options.export_types = options.preserve_asts = True
    result = build.build(sources, options)

    problems = set()
    for source in sources:
        for expression in get_subexpressions(result.files[source.module]) if source.text else ():
            found = _check_expression(expression, result.types)
            problems |= {f"{source.path}:{expression.line}: {problem}" for problem in found}
    return [*result.errors, *sorted(problems)]


def main() -> int:
    sources, options = process_options([])
    for source in sources:
        if source.path and Path(source.path).is_file() and source.module.startswith(("cli.", "common.")):
            text = Path(source.path).read_text()
            if source.module.startswith("cli.") or RESPONSES in text:
                source.text = text
    problems = check_types(sources, options)
    sys.stdout.writelines(f"{problem}\n" for problem in problems)
    return 1 if problems else 0


def _check_expression(expression: Expression, types: Types) -> Iterator[str]:
    if isinstance(expression, IndexExpr) and expression in types:  # the target of an assignment has no type
        yield from _check_subscript(expression, types)
    elif isinstance(expression, CallExpr):
        yield from _check_get(expression, types)
        yield from _check_arguments(expression, types)


def _check_subscript(subscript: IndexExpr, types: Types) -> Iterator[str]:
    for response in _as_typed_dicts(types.get(subscript.base)):
        for key in _literal_keys(subscript.index, types):
            if key in response.items and key not in response.required_keys:
                yield f'key "{key}" may be missing: read it with get()'


def _check_get(call: CallExpr, types: Types) -> Iterator[str]:
    if not (isinstance(call.callee, MemberExpr) and call.callee.name == "get" and call.args):
        return
    responses = _as_typed_dicts(types.get(call.callee.expr))
    for key in _literal_keys(call.args[0], types):
        if responses and not any(key in response.items for response in responses):
            yield f'key "{key}" is not declared'


def _check_arguments(call: CallExpr, types: Types) -> Iterator[str]:
    """Report a response that is passed to one of the client's own functions as Any, which would end all checking."""
    callee = get_proper_type(types.get(call.callee))
    if not isinstance(callee, CallableType) or not _is_client_function(call.callee, types):
        return
    unknown = AnyType(TypeOfAny.special_form)
    actuals = map_actuals_to_formals(
        call.arg_kinds, call.arg_names, callee.arg_kinds, callee.arg_names, lambda _: unknown
    )
    for name, parameter, indexes in zip(callee.arg_names, callee.arg_types, actuals, strict=True):
        has_response = any(_contains_response(types.get(call.args[index])) for index in indexes)
        if has_response and _contains_any(parameter):
            yield f'a response is passed to parameter "{name}" as Any'


def _is_client_function(callee: Expression, types: Types) -> bool:
    name = callee.fullname if isinstance(callee, RefExpr) else ""
    if isinstance(callee, MemberExpr) and isinstance(owner := get_proper_type(types.get(callee.expr)), Instance):
        name = owner.type.fullname
    return name.startswith(("cli.", "common."))


def _alternatives(type_: Type | None) -> list[Type | None]:
    proper = get_proper_type(type_)
    return [get_proper_type(item) for item in proper.items] if isinstance(proper, UnionType) else [proper]


def _as_typed_dicts(type_: Type | None) -> list[TypedDictType]:
    return [each for each in _alternatives(type_) if isinstance(each, TypedDictType)]


def _literal_keys(key: Expression, types: Types) -> list[str]:
    if isinstance(key, StrExpr):
        return [key.value]
    literals = (getattr(each, "last_known_value", None) or each for each in _alternatives(types.get(key)))
    return [each.value for each in literals if hasattr(each, "value")]


def _walk(type_: Type | None) -> Iterator[Type | None]:
    """Yield a type, its alternatives and the types of its items."""
    for each in _alternatives(type_):
        yield each
        for argument in each.args if isinstance(each, Instance) else ():
            yield from _walk(argument)


def _contains_response(type_: Type | None) -> bool:
    return any(
        isinstance(each, TypedDictType) and each.fallback.type.fullname.startswith(RESPONSES) for each in _walk(type_)
    )


def _contains_any(type_: Type) -> bool:
    return any(isinstance(each, AnyType) for each in _walk(type_))


if __name__ == "__main__":
    sys.exit(main())
