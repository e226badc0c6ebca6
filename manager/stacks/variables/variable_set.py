"""Holds a stack's variables in memory, and layers those of a preview over its group's."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from common.compose.variables import plain_key, with_plain_keys
from common.errors import InvalidArgument
from manager.stacks.variables.variable_references import Expressions, expand_dependents


class VariableSet(NamedTuple):
    """Holds a stack's expanded values by key, and by plain key the expressions of those that have references.

    The plain keys in `inherited_keys` and the empty files in `inherited_files` are not part of the stack's own record.
    """

    values: Mapping[str, str]
    expressions: Expressions = {}
    empty_files: Sequence[str] = ()
    inherited_keys: frozenset[str] = frozenset()
    inherited_files: frozenset[str] = frozenset()

    def without_inherited(self) -> VariableSet:
        return VariableSet(
            {key: value for key, value in self.values.items() if plain_key(key) not in self.inherited_keys},
            {key: expression for key, expression in self.expressions.items() if key not in self.inherited_keys},
            tuple(file for file in self.empty_files if file not in self.inherited_files),
        )

    def layer_over(self, base: VariableSet) -> VariableSet:
        """Add the variables of `base` that this set lacks. References in either set follow the combined values."""
        if not base.values:
            return self

        own = with_plain_keys(self.values)
        inherited = frozenset(with_plain_keys(base.values).keys() - own.keys())
        values = {key: own.get(plain_key(key), value) for key, value in {**base.values, **self.values}.items()}
        for key in [*values]:
            if key != plain_key(key):  # .env:NAME replaces NAME
                values.pop(plain_key(key), None)

        expressions = {key: expression for key, expression in base.expressions.items() if key in inherited}
        expressions.update(self.expressions)
        try:
            values = expand_values(values, expressions, expressions.keys())
        except InvalidArgument:  # a change to the group can close a cycle, and the preview must stay readable
            expressions = {**self.expressions}

        files = frozenset(base.empty_files).difference(self.empty_files)
        return VariableSet(values, expressions, (*self.empty_files, *sorted(files)), inherited, files)


def expand_values(values: Mapping[str, str], expressions: Expressions, keys: Collection[str]) -> dict[str, str]:
    """Like expand_dependents(), for values whose keys need not be plain."""
    expanded = expand_dependents(with_plain_keys(values), expressions, keys)
    return {key: expanded[plain_key(key)] for key in values}
