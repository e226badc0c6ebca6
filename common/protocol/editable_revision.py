"""Defines what the dashboard's editor needs to deploy a revision again without its checkout."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.model.base import Spec
from common.model.stack import Project, VariableTemplate


class EditableRevision(Spec, frozen=True, kw_only=True):
    """Holds a revision's `project` before interpolation, and what stands in for the checkout that deployed it.

    - `defaults`: the values from that checkout or its shell, which stored variables outrank.
    - `overrides`: the values that outranked a stored one, or that cannot change without the project's files.
    - `env_files`: by service and name, the variables that were read from each env file, or None if it was not read.
    - `templates`: the revision's. Their `fixed` covers every use that `project` has no reference for.
    """

    project: Project = {}
    defaults: dict[str, str] = {}
    overrides: dict[str, str] = {}
    env_files: dict[str, dict[str, dict[str, str] | None]] = {}
    templates: dict[str, VariableTemplate] = {}


def with_fixed_uses(
    edited: VariableTemplate, original: VariableTemplate, stored: Mapping[str, str]
) -> VariableTemplate:
    """Add the uses that the edited text cannot express, so that `env apply` refuses those variables instead of missing a use."""
    return replace(
        edited,
        fixed=original.fixed | edited.fixed,
        values={name: original.values.get(name) for name in original.fixed} | edited.values,
        stored={name: stored[name] for name in original.fixed if name in stored} | edited.stored,
    )
