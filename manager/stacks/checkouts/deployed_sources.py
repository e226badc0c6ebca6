"""Describes where the settings of a deployed object came from, for the checks before the next deploy (cli/stack/checks/guard)."""

from __future__ import annotations

from typing import Any

import msgspec

from common.compose.file_names import OVERRIDE_FILE_NAMES
from common.compose.variables import COMMIT_VARIABLE, LOCAL_ONLY_VARIABLES, digest_text, variable_key
from common.model.stack import VariableTemplate


def describe_sources(template: VariableTemplate) -> dict[str, Any]:
    """Return the object's entry in `StoredVariables.deployed`.

    - `Sources`: the files that the client recorded.
    - `Stored`: the variables that have their stored value, which `env apply` or a rollback may have supplied since.
    - `Supplied`: the variables with a value that neither the cluster nor .env had, so it came from the shell or an --env-file.
    - `SuppliedDigests`: the digests of those values, unless they were committed.
    - `Checkout`: the ID of the checkout that deployed the object, or "" if it is unknown.
    - `OverrideFiles`: those among the sources.
    - `Unstorable`: by env file, the variables that a service got from it and that an import skips.
    """
    stored = [name for name, value in template.stored.items() if template.values.get(name) == value]
    unstorable = {}
    for file in template.files:
        stored += [variable_key(file.name, name) for name in file.stored]
        local = file.local or {}
        unstorable[file.name] = {name: local[name] for name in LOCAL_ONLY_VARIABLES if name in local}
    return {
        "Sources": msgspec.to_builtins(template.sources),
        "Stored": stored,
        "Supplied": _list_supplied_names(template),
        "SuppliedDigests": _digest_supplied_values(template),
        "Checkout": template.sources[0].checkout if template.sources else "",
        "OverrideFiles": [source.file for source in template.sources if source.file in OVERRIDE_FILE_NAMES],
        "Unstorable": unstorable,
    }


def _digest_supplied_values(template: VariableTemplate) -> dict[str, str]:
    committed = {
        name
        for source in template.sources
        if source.kind == "interpolation" and source.tracked
        for name in source.digests
        if name not in source.edits
    }
    names = (name for name in _list_supplied_names(template) if name not in committed)
    return {name: digest_text(template.values[name] or "") for name in names}


def _list_supplied_names(template: VariableTemplate) -> list[str]:
    return [
        name
        for name, value in template.values.items()
        if value not in (None, "", template.stored.get(name), template.defaults.get(name))
        and name not in (COMMIT_VARIABLE, *LOCAL_ONLY_VARIABLES)
    ]
