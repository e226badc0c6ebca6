"""Expands the references between a stack's stored variables whenever one changes, so that every reader sees plain values.

All keys in this module are plain keys.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from graphlib import CycleError, TopologicalSorter

import msgspec
from msgspec.structs import replace

from common.compose.variables import MAX_TOTAL_SIZE
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.interpolate import interpolate
from common.errors import InvalidArgument
from common.model.variables import VariableExpression

Expressions = Mapping[str, VariableExpression]
_MAX_ENCODED_SIZE = 2 * MAX_TOTAL_SIZE


def expand_dependents(values: Mapping[str, str], expressions: Expressions, keys: Collection[str]) -> dict[str, str]:
    """Return `values` after expanding `keys` and whatever depends on them. Raises InvalidArgument."""
    expanded = {**values}
    changed = {*keys}
    budget = ComposeExpansionBudget()
    for key in _sort_by_dependency(expressions):
        expression = expressions[key]
        if key in changed or changed.intersection(expression.references.values()):
            env = expression.constants | _look_up(expression, expanded)
            expanded[key] = interpolate(expression.text, env, key, budget=budget)
            changed.add(key)
    return expanded


def without_variables(expressions: Expressions, removed: Mapping[str, str]) -> dict[str, VariableExpression]:
    """Drop the expressions of the removed variables. References to one keep its last value until it is set again."""
    return {
        key: replace(expression, constants=expression.constants | _look_up(expression, removed))
        for key, expression in expressions.items()
        if key not in removed
    }


def with_referenced_keys(keys: Collection[str], expressions: Expressions) -> set[str]:
    """Return `keys` and those that their values are built from."""
    found = {*keys}
    for key in reversed(_sort_by_dependency(expressions)):
        if key in found:
            found.update(expressions[key].references.values())
    return found


def check_expressions_size(expressions: Expressions) -> None:
    if len(msgspec.json.encode(expressions)) > _MAX_ENCODED_SIZE:
        raise InvalidArgument(
            f"a stack's values with references are limited to {_MAX_ENCODED_SIZE >> 10} KiB before expansion: "
            "use secrets or configs for large values"
        )


def _look_up(expression: VariableExpression, values: Mapping[str, str]) -> dict[str, str]:
    return {name: values[key] for name, key in expression.references.items() if key in values}


def _sort_by_dependency(expressions: Expressions) -> list[str]:
    sorter = TopologicalSorter({key: expression.references.values() for key, expression in expressions.items()})
    try:
        return [key for key in sorter.static_order() if key in expressions]
    except CycleError as error:
        cycle = " -> ".join(reversed(error.args[1]))
        raise InvalidArgument(f"variables refer to each other ({cycle}): give one of them a literal value") from None
