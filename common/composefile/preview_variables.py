"""Reports the variables that a preview lacks, because it would otherwise go online with an empty password or the wrong image."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from common.compose.variables import COMMIT_VARIABLE, LOCAL_ONLY_VARIABLES, UNTRACED_USE
from common.composefile.contents import SECTIONS, skippable_secrets_or_configs
from common.composefile.dotenv import find_dotenv_references, find_required_inputs
from common.composefile.env_files import read_env_files
from common.composefile.load import MergedComposeFiles
from common.composefile.variable_uses import find_variable_uses
from common.errors import InvalidArgument
from common.previews import PREVIEW_HOST_VARIABLE

_PREDEFINED_VARIABLES = (*LOCAL_ONLY_VARIABLES, COMMIT_VARIABLE, PREVIEW_HOST_VARIABLE)


def describe_ignored_variables(compose: MergedComposeFiles, stack: str, shell: Mapping[str, str]) -> Iterator[str]:
    """Yield a note for each referenced variable that has another value in the shell. Values can be secret, so it shows none."""
    for name in sorted(_find_referenced_names(compose).intersection(shell)):
        if shell[name] == compose.env.get(name):
            continue
        if name in _PREDEFINED_VARIABLES:
            yield f"Ignoring {name} in the shell: a preview cannot override it"
        else:
            command = f'shoal env set -p {stack} {name}="${name}"'
            yield f"Ignoring {name} in the shell: to use it in this preview, run `{command}`"


def _find_referenced_names(compose: MergedComposeFiles) -> set[str]:
    names = {name for use in find_variable_uses(compose) for name in use.names}
    for path in compose.variables.files:
        names |= find_dotenv_references(compose.reader.read_text(path), compose.variables.layers.stored)
    return names


def check_preview_variables(compose: MergedComposeFiles) -> None:
    """Raise InvalidArgument with all of a preview's references that have neither a value nor a default. Apply the profiles first."""
    if not compose.preview_group:
        return
    unset = dict([*_find_in_env_files(compose), *_find_in_contents(compose), *_find_in_settings(compose)])
    if not unset:
        return

    names = sorted(unset)
    settings = " ".join(f"{name}=VALUE" for name in names)
    lines = [
        "these variables are not set, and a preview reads neither the shell nor uncommitted files:",
        *(f"  {name} ({unset[name]})" for name in names),
        "Set them for all previews, with other values than in production:",
        f"  shoal env set -p {compose.preview_group} {settings}",
    ]
    raise InvalidArgument("\n".join(lines))


def _find_in_settings(compose: MergedComposeFiles) -> Iterator[tuple[str, str]]:
    """Yield names and locations. Inactive services, and settings that an override file has replaced, need no values."""
    uses = find_variable_uses(compose)
    required = {name for use in uses for name in use.required}
    required.update(name for use in uses if use.path == (UNTRACED_USE,) for name in use.names)
    for variable in reversed(compose.unset):
        if variable.name in required:
            yield variable.name, variable.location

    from_files = {name for use in uses for name in use.names} - compose.variables.layers.stored.keys()
    for path in compose.variables.files:
        inputs = find_required_inputs(compose.reader.read_text(path))
        for name in from_files.intersection(inputs, compose.env):
            yield from ((each, path) for each in inputs[name] if each not in compose.env)


def _find_in_env_files(compose: MergedComposeFiles) -> list[tuple[str, str]]:
    unset: list[tuple[str, str]] = []
    for service in compose["services"]:
        list(read_env_files(service, compose, lambda name, location: unset.append((name, location))))
    return unset


def _find_in_contents(compose: MergedComposeFiles) -> Iterator[tuple[str, str]]:
    for section in SECTIONS:
        unused = skippable_secrets_or_configs(compose, section)
        for key, entry in compose[section].items():
            where = f"{section}.{key}"
            name = entry.get("environment")
            if key in unused or where in compose.variables.included_contents:
                continue
            if isinstance(name, str) and name not in compose.env:
                yield name, compose.location(f"{where}.environment")
