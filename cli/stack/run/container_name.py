"""Makes sure that the container of a one-off command gets the name that `--name` requests."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from common.compose.names import SERVICE_ID_LABEL
from common.one_off import ATTACHED, COPIES_FILES_LABEL, ONE_OFF_LABEL

REMOVAL_TIMEOUT = 15.0  # seconds
_POLL_INTERVAL = 0.2  # seconds


def find_earlier_job(client: DaemonClient, name: str) -> str:
    """Return the ID of an earlier command of this name that remains only for its logs, or "".

    Raises CliError if another container has the name. A node would start the command anyway, under its task name.
    """
    container = _find_container(client, name)
    if container is None:
        return ""
    if not _remains_for_logs(container):
        raise _name_in_use_error(name)
    return str(container["Labels"][SERVICE_ID_LABEL])


def free_container_name(client: DaemonClient, name: str, job: str) -> None:
    """Remove the result of `find_earlier_job`. Raises CliError if its container stays."""
    with suppress(ApiError):  # the name then stays in use, unless the job is already removed
        client.delete(object_path("services", job))

    timer = PollTimer(client.clock, _POLL_INTERVAL)
    while _find_container(client, name):
        if timer.elapsed >= REMOVAL_TIMEOUT:
            raise _name_in_use_error(name)
        timer.sleep()


def _name_in_use_error(name: str) -> CliError:
    return CliError(f'the container name "{name}" is already in use: remove that container or choose another name')


def _find_container(client: DaemonClient, name: str) -> dict[str, Any] | None:
    containers = client.get("/containers/json", all=True, filters={"name": [re.escape(name)]})
    return next((container for container in containers if f"/{name}" in container["Names"]), None)


def _remains_for_logs(container: dict[str, Any]) -> bool:
    labels = container.get("Labels") or {}
    is_attached_job = labels.get(ONE_OFF_LABEL) == ATTACHED and SERVICE_ID_LABEL in labels
    return is_attached_job and container["State"] == "exited" and COPIES_FILES_LABEL not in labels
