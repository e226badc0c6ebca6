"""Defines the session that commands receive."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import NamedTuple

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.endpoint import ConnectionOptions, resolve_daemon_endpoint, selected_context_name


class ProjectFlags(NamedTuple):
    """Holds the options that select a compose project, as given to one command or to `shoal compose`."""

    files: Sequence[str] = ()
    project: str = ""
    env_files: Sequence[str] = ()
    project_directory: str = ""
    profiles: Sequence[str] = ()
    scales: Sequence[tuple[str, int]] = ()
    names: Sequence[str] = ()


class CliSession:
    """Holds the global options and a lazily created API client. Commands receive it through `@click.pass_obj`."""

    def __init__(
        self, connection_options: ConnectionOptions, debug: bool = False, client: DaemonClient | None = None
    ) -> None:
        self.connection_options = connection_options
        self.debug = debug
        self.project_flags = ProjectFlags()  # the options that followed `shoal compose`
        self.fallback_project_name = ""  # like -p, but only if there is no compose file
        self.is_dry_run = False  # `shoal compose --dry-run`
        self.has_announced_target = False
        self._endpoint: Endpoint | None = None
        self._client = client

    @property
    def endpoint(self) -> Endpoint:
        self._endpoint = self._endpoint or resolve_daemon_endpoint(self.connection_options)
        return self._endpoint

    def use_endpoint(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._client = None

    @property
    def context_name(self) -> str:
        return selected_context_name(self.connection_options)

    @property
    def client(self) -> DaemonClient:
        self._client = self._client or DaemonClient(self.endpoint, os.environ.get("DOCKER_API_VERSION", ""))
        return self._client
