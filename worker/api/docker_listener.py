"""Serves the API at Docker's socket path, if this is the installed daemon of a host without Docker."""

from __future__ import annotations

import socket
from pathlib import Path

import structlog
from aiohttp import web

from common.api import http
from common.settings import DEFAULT_STATE, DaemonSettings, group_id
from common.specs.docker_socket import DOCKER_SOCKET_PATHS, is_docker_socket_path
from worker.host.docker_socket import DockerSocketPath

log = structlog.get_logger()


class DockerSocketListener:
    """Holds the path inside its context. Enter it before containers start: their connections wait until `serve`."""

    def __init__(self, settings: DaemonSettings, path: DockerSocketPath) -> None:
        self._settings = settings
        self._path = path
        self._listener: socket.socket | None = None
        self._is_installed_daemon = settings.state == Path(DEFAULT_STATE)  # only one daemon can lock that directory

    def __enter__(self) -> DockerSocketListener:
        if not self._is_installed_daemon:
            return self

        try:
            self._path.release()
            if self._should_claim():
                self._listener = self._path.claim(group_id(self._settings.group), http.BACKLOG)
        except OSError as error:
            log.warning("cannot listen at Docker's socket path", path=str(self._path.path), reason=error.strerror)
        return self

    def __exit__(self, *_: object) -> None:
        if self._listener is not None:
            self._path.release()
            self._listener.close()

    async def serve(self, runner: web.AppRunner) -> None:
        if self._listener is not None:
            await web.SockSite(runner, self._listener, backlog=http.BACKLOG).start()
            log.info("listening", host=f"unix://{self._path.path}")

    def list_served_paths(self) -> list[str]:
        """Return Docker's socket paths if they lead to this daemon."""
        is_served = self._listener is not None or self._is_configured()
        return [*DOCKER_SOCKET_PATHS] if is_served else []

    def _should_claim(self) -> bool:
        hosts = self._settings.hosts
        has_unix_socket = not hosts or any(host.startswith("unix://") for host in hosts)
        return has_unix_socket and not self._is_configured() and self._path.is_available()

    def _is_configured(self) -> bool:
        """Return whether the setting `hosts` names the path, which the API server then listens on like any other."""
        return any(is_docker_socket_path(host.removeprefix("unix://")) for host in self._settings.hosts)
