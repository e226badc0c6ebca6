"""Lists the variables of a followed repository's project, which can lack required values until they are stored."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING

from cli.api.errors import CliError
from cli.compose.find import ProjectLoader
from common.compose.variables import (
    COMMIT_VARIABLE,
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    MAX_NAME_LENGTH,
    MAX_VARIABLES,
    is_variable_name,
    variables_of_file,
)
from common.composefile.dotenv import find_dotenv_references, split_dotenv
from common.composefile.env_files import EnvFile, find_env_files
from common.composefile.interpolate import VariableReference, describe_variables, referenced_variables
from common.composefile.load import MergedComposeFiles
from common.composefile.variable_uses import find_variable_uses
from common.errors import InvalidArgument

if TYPE_CHECKING:
    from common.responses.stacks import ExampleVariableJson, ProjectVariableJson

_MAX_DEFAULT_LENGTH = 200  # characters
_EXAMPLE_FILES = (".env.example", ".env.sample", ".env.template", ".env.dist")
_UNLISTED_VARIABLES = (COMMIT_VARIABLE, "COMPOSE_FILE", *LOCAL_ONLY_VARIABLES)


def read_without_required_values(loader: ProjectLoader) -> MergedComposeFiles:
    """Return the merged files. Raises CliError."""
    lenient = loader.for_selection()
    try:
        return lenient.read_uninterpolated()
    except CliError:  # merging needs a value, as for the path of an `include`
        return lenient.load().compose


def list_project_variables(compose: MergedComposeFiles) -> Iterator[ProjectVariableJson]:
    """Yield the variables by name. Values from the cluster or an env file are left out, because they can be secret."""
    # A setting that a later file replaces is still interpolated, so the merged files are not enough.
    documents = [document.content for document in compose.reader.read_documents(*sorted(compose.files))]
    references = {each.name: each for each in describe_variables([documents, compose.uninterpolated.sections])}

    layers = compose.variables.layers
    names = {*references}
    for use in find_variable_uses(compose):
        names.update(use.names)
    for path in compose.variables.files:
        names.update(find_dotenv_references(compose.reader.read_text(path)))
    if _passes_dotenv_to_service(compose):
        names.update(layers.dotenv)
    if any(file.name == DOTENV for file in _list_env_files(compose)):
        names.update(example["Name"] for example in _read_example(compose, ""))

    storable = [name for name in sorted(names) if name not in _UNLISTED_VARIABLES and len(name) <= MAX_NAME_LENGTH]
    for name in storable[:MAX_VARIABLES]:
        reference = references.get(name, VariableReference(name))
        has_value = name in layers.stored or compose.env.get(name)
        yield {
            "Name": name,
            "Required": reference.is_required,
            "Default": reference.default[:_MAX_DEFAULT_LENGTH],
            "Source": layers.source_of(name) if has_value else "",
        }


def list_example_variables(compose: MergedComposeFiles) -> list[ExampleVariableJson]:
    """Return the lines of the .env.example in the project's directory, and in those of its env files. No deploy reads them."""
    directories = sorted({"", *(os.path.dirname(file.name) for file in _list_env_files(compose))})
    examples = (example for directory in directories for example in _read_example(compose, directory))
    return [*islice(examples, MAX_VARIABLES)]


def _read_example(compose: MergedComposeFiles, directory: str) -> list[ExampleVariableJson]:
    """Return the lines up to the first that is invalid. `directory` is relative to the project's."""
    candidates = (os.path.join(directory, name) for name in _EXAMPLE_FILES)
    file = next((name for name in candidates if os.path.isfile(os.path.join(compose.directory, name))), "")
    if not file:
        return []

    values = {}
    with suppress(InvalidArgument):
        text = compose.reader.read_text(os.path.join(compose.directory, file))
        for entry in islice(split_dotenv(text, file), MAX_VARIABLES):
            if is_variable_name(entry.name) and entry.name not in _UNLISTED_VARIABLES:
                values[entry.name] = (entry.text or "").replace("$$", "$")[:_MAX_DEFAULT_LENGTH]
    return [{"File": file, "Name": name, "Value": value} for name, value in values.items()]


def list_missing_env_files(compose: MergedComposeFiles) -> list[str]:
    """Return the required env files that neither the checkout nor the cluster has.

    A deploy accepts any stored variable as the whole .env, even COMPOSE_FILE. Here, only an import of that file counts.
    """
    missing = _find_missing_env_files(compose)
    stored = compose.variables.stored
    if not variables_of_file(stored.values, DOTENV):
        variables = compose.variables._replace(stored=stored._replace(values={}))
        missing |= _find_missing_env_files(compose.with_variables(variables)) & {DOTENV}
    return sorted(name for name in missing if not referenced_variables(name))


def list_raw_env_files(compose: MergedComposeFiles) -> list[str]:
    return sorted({file.name for file in _list_env_files(compose) if file.is_raw})


def _find_missing_env_files(compose: MergedComposeFiles) -> set[str]:
    return {file.name for file in _list_env_files(compose) if file.is_read and not os.path.exists(file.path)}


def _passes_dotenv_to_service(compose: MergedComposeFiles) -> bool:
    return any(file.path in compose.variables.files for file in _list_env_files(compose))


def _list_env_files(compose: MergedComposeFiles) -> Iterator[EnvFile]:
    return (file for service in compose["services"] for file in find_env_files(service, compose))
