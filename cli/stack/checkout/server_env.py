"""Loads a project with the env files of the server on which Docker Compose runs it, and stores them with its stack."""

from __future__ import annotations

import io
import os
from collections.abc import Iterable
from contextlib import redirect_stderr
from functools import partial
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import ProjectLoader
from cli.escape import echo, escape_control_chars
from cli.stack.checkout.git_status import is_committed_file
from common.compose.variables import (
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    StoredVariables,
    check_stored_variables,
    project_variables,
    variables_of_file,
    with_imported_file,
)
from common.composefile.dotenv import DotenvEntry, parse_dotenv, split_dotenv
from common.composefile.env_files import EnvFile, find_env_files
from common.composefile.env_import.entries import as_literal_entries
from common.composefile.env_import.imported_file import ImportedFile
from common.composefile.interpolate import escape_dollars
from common.composefile.load import MergedComposeFiles
from common.composefile.reader import ProjectFileReader

if TYPE_CHECKING:
    from common.responses.imports import ProjectEnvFilesJson

_ENV_FILES_PATH = "/shoal/v1/imports/env-files"  # common/protocol/compose_import_api.py imports the model


class ServerEnvFiles:
    """Holds the values in memory until `store` is called. Its methods raise CliError."""

    def __init__(self, client: DaemonClient, loader: ProjectLoader) -> None:
        self._client = client
        self._loader = loader
        self._stack = loader.find_name()
        self._stored = StoredVariables()
        self._files: list[ImportedFile] = []

    @reporting_compose_errors()
    def read(self, stored: StoredVariables) -> StoredVariables:
        """Return the stack's variables as they are after `store`."""
        self._stored = stored
        self._read_project_files()
        with redirect_stderr(io.StringIO()):  # the final load prints the warnings
            compose = self._loader.with_stored(self._stored).load().compose
        self._read_service_files(compose)

        check_stored_variables(self._stored.values)
        return self._stored

    def store(self) -> None:
        path = stack_api_path(self._stack, "variables")
        for file in self._files:
            self._client.post(path, file.build_update())

    def _read_project_files(self) -> None:
        """The files of Compose's --env-file are stored even if they are committed, because later deploys need not name them."""
        for name, text in self._fetch().get("Project", {}).items():
            if name == DOTENV and self._is_committed_dotenv(text):
                continue
            shared = project_variables(self._stored.values)
            file = ImportedFile(DOTENV if name == DOTENV else "", shared, outranking={}, fallback={})
            self._add(file, name, split_dotenv(text, f"the server's {name}"))

    def _read_service_files(self, compose: MergedComposeFiles) -> None:
        by_service = [[*find_env_files(service, compose)] for service in compose["services"]]
        names = {file.name for files in by_service for file in files} - {file.name for file in self._files}
        if not names:
            return
        texts = self._fetch(*sorted(names)).get("Services", {})
        values: dict[str, dict[str, str]] = {}
        for files in by_service:
            earlier: dict[str, str] = {}
            for file in files:
                if text := texts.pop(file.name, ""):
                    values[file.name] = self._read_service_file(file, text, compose, earlier)
                earlier |= values.get(file.name, file.stored)

    def _read_service_file(
        self, file: EnvFile, text: str, compose: MergedComposeFiles, earlier: dict[str, str]
    ) -> dict[str, str]:
        label = f"the server's {file.name}"
        if self._is_committed(file.name, file.path, text):
            return _parse_raw(text) if file.is_raw else parse_dotenv(text, label, compose.env, earlier)

        shared = project_variables(self._stored.values)
        imported = ImportedFile(file.name, shared, outranking=compose.env, fallback=earlier)
        entries = as_literal_entries(_parse_raw(text)) if file.is_raw else split_dotenv(text, label)
        self._add(imported, file.name, entries)
        return imported.values

    def _is_committed_dotenv(self, text: str) -> bool:
        local = self._loader.find_files()
        return DOTENV in local.names and self._is_committed(DOTENV, os.path.join(local.directory, DOTENV), text)

    def _is_committed(self, name: str, path: str, text: str) -> bool:
        """Return whether Git supplies the server's file to every checkout. A stored copy would hide later commits."""
        if variables_of_file(self._stored.values, name) or not is_committed_file(path):
            return False
        return ProjectFileReader().read_text(path).splitlines() == text.splitlines()

    def _add(self, file: ImportedFile, server_name: str, entries: Iterable[DotenvEntry]) -> None:
        echo(
            f"Using the server's {escape_control_chars(server_name)}, which the import stores with the stack", err=True
        )
        file.expand([*entries], partial(self._find_replacement, file))
        self._files.append(file)

        values = with_imported_file(self._stored.values, file.name, file.values)
        unstorable = {**self._stored.unstorable, file.name: file.unstorable_values}
        self._stored = self._stored._replace(values=values, unstorable=unstorable)

    def _find_replacement(self, file: ImportedFile, entry: DotenvEntry) -> DotenvEntry | None:
        """Return the stored value for a line that depends on the shell in which Compose ran."""
        if entry.text is None or entry.name in LOCAL_ONLY_VARIABLES:  # Compose skips a bare name
            return None
        known = project_variables(self._stored.values) | variables_of_file(self._stored.values, file.name)
        if entry.name not in known:
            raise CliError(
                f"{entry.where}: {entry.name} refers to a variable that no env file sets, and the server's shell is unknown: "
                f"store the value that the containers have with `shoal env set -p {self._stack} {entry.name}`, and import again"
            )
        return entry._replace(text=escape_dollars(known[entry.name]))

    def _fetch(self, *files: str) -> ProjectEnvFilesJson:
        """The plan reports a project that is missing or ambiguous."""
        found: list[ProjectEnvFilesJson] = self._client.get(_ENV_FILES_PATH, name=self._stack, file=[*files])
        return found[0] if found else {}


def _parse_raw(text: str) -> dict[str, str]:
    pairs = (line.lstrip().partition("=") for line in text.splitlines())
    return {name: value for name, equals, value in pairs if equals and not name.startswith("#")}
