"""Loads a project with the env files of the server on which Docker Compose runs it, and stores them with its stack."""

from __future__ import annotations

import io
from contextlib import redirect_stderr
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import ProjectLoader
from cli.escape import echo, escape_control_chars
from common.compose.variables import (
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    StoredVariables,
    check_stored_variables,
    with_imported_file,
)
from common.composefile.dotenv import parse_dotenv
from common.composefile.env_files import find_env_files
from common.composefile.load import MergedComposeFiles

_ENV_FILES_PATH = "/shoal/v1/imports/env-files"  # common/protocol/compose_import_api.py imports the model


class ServerEnvFiles:
    """Holds the values in memory until `store` is called. Its methods raise CliError."""

    def __init__(self, client: DaemonClient, loader: ProjectLoader) -> None:
        self._client = client
        self._loader = loader
        self._stack = loader.find_name()
        self._values: dict[str, dict[str, str]] = {}  # by file; "" has those of Compose's --env-file

    @reporting_compose_errors()
    def read(self, stored: StoredVariables) -> StoredVariables:
        """Return the stack's variables as they are after `store`."""
        for name, text in self._fetch().get("Project", {}).items():
            file = DOTENV if name == DOTENV else ""
            self._add(file, name, parse_dotenv(text, f"the server's {name}", {}, self._values.get(file, {})))
        with redirect_stderr(io.StringIO()):  # the final load prints the warnings
            compose = self._loader.with_stored(self._merge(stored)).load().compose
        self._read_service_files(compose)

        merged = self._merge(stored)
        check_stored_variables(merged.values)
        return merged

    def store(self) -> None:
        path = "/shoal/v1/cluster" + object_path("stacks", self._stack, "variables")
        for file, values in self._values.items():
            if values:
                self._client.post(path, {"Set": values, "File": file})

    def _read_service_files(self, compose: MergedComposeFiles) -> None:
        by_service = [[*find_env_files(service, compose)] for service in compose["services"]]
        names = {file.name for files in by_service for file in files} - self._values.keys()
        if not names:
            return
        texts = self._fetch(*sorted(names)).get("Services", {})
        for files in by_service:
            earlier: dict[str, str] = {}
            for file in files:
                if text := texts.pop(file.name, ""):
                    label = f"the server's {file.name}"
                    values = _parse_raw(text) if file.is_raw else parse_dotenv(text, label, compose.env, earlier)
                    self._add(file.name, file.name, values)
                earlier |= self._values.get(file.name, {})

    def _add(self, file: str, server_name: str, values: dict[str, str]) -> None:
        echo(
            f"Using the server's {escape_control_chars(server_name)}, which the import stores with the stack", err=True
        )
        storable = {name: value for name, value in values.items() if name not in LOCAL_ONLY_VARIABLES}
        self._values.setdefault(file, {}).update(storable)

    def _merge(self, stored: StoredVariables) -> StoredVariables:
        values = stored.values
        for file, own in self._values.items():
            values = with_imported_file(values, file, own)
        return stored._replace(values=values)

    def _fetch(self, *files: str) -> dict[str, Any]:
        """Return a ProjectEnvFiles. The plan reports an older cluster, and a project that is missing or ambiguous."""
        try:
            found = self._client.get(_ENV_FILES_PATH, name=self._stack, file=[*files])
        except ApiError as error:
            if error.status != 404:
                raise
            return {}
        return dict(found[0]) if found else {}


def _parse_raw(text: str) -> dict[str, str]:
    pairs = (line.lstrip().partition("=") for line in text.splitlines())
    return {name: value for name, equals, value in pairs if equals and not name.startswith("#")}
