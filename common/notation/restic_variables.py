"""Finds the variables in a backup target's credentials that conflict with the target's own settings."""

from __future__ import annotations

from collections.abc import Iterable


def describe_overridden_variables(variables: Iterable[str], repository: str) -> list[str]:
    """Return a warning for each conflicting NAME=VALUE entry."""
    warnings = []
    for variable in variables:
        name, _, value = variable.partition("=")
        if name == "RESTIC_REPOSITORY" and value != repository:
            warnings.append(f"{name} is ignored in favor of the REPOSITORY argument")
        elif name in ("RESTIC_PASSWORD_FILE", "RESTIC_PASSWORD_COMMAND"):
            warnings.append(f"{name} overrides the target's key and must work on every node: use --key-file instead")
    return warnings
