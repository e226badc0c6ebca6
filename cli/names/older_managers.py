"""Stops and starts services one request at a time, for clusters with a manager of release 0.2.0 or older."""

from __future__ import annotations

import math
from collections.abc import Iterable
from contextlib import suppress

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import CLUSTER_PATH, object_path
from cli.names.containers import running_tasks, task_container_id
from cli.names.dependencies import sort_by_dependencies
from cli.names.services import Service
from cli.service.health import fetch_service_health
from common.reasons import ErrorCode

POLL_INTERVAL = 0.3  # seconds


def is_older_manager_error(error: ApiError) -> bool:
    """Return whether the managers lack an endpoint. For a deploy user, an unknown endpoint is forbidden."""
    return error.status in (403, 405) or error.code in (ErrorCode.UNKNOWN_ENDPOINT, ErrorCode.OUTDATED_MANAGER)


def stop_one_by_one(client: DaemonClient, services: Iterable[Service], timeout: int | None) -> None:
    for service in reversed(sort_by_dependencies(services)):
        tasks = []
        kill_at = math.inf
        if timeout is not None and timeout >= 0:
            tasks = running_tasks(client, service)
            kill_at = client.clock.monotonic() + timeout

        _request_action(client, service, "stop")
        while any(not health.is_healthy for _, health in fetch_service_health(client, id=[service["ID"]])):
            while tasks and client.clock.monotonic() >= kill_at:
                with suppress(ApiError):  # it has exited
                    client.post(object_path("containers", task_container_id(tasks.pop()), "kill"), signal="KILL")
            client.clock.sleep(POLL_INTERVAL)


def start_one_by_one(client: DaemonClient, services: Iterable[Service]) -> None:
    for service in sort_by_dependencies(services):
        _request_action(client, service, "start")


def _request_action(client: DaemonClient, service: Service, action: str) -> None:
    try:
        client.post(CLUSTER_PATH + object_path("services", service["ID"], action))
    except ApiError as error:
        if error.status != 404:  # the job of a one-off command can disappear at any time
            raise
