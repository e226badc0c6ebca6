"""Lets the `shoal service` commands use the service names of the local compose file."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.names.services import Service, find_first_service, local_project_name, service_stack_name
from common.compose.service_names import cluster_service_name, derived_service_names


def fetch_service(client: DaemonClient, name: str, **query: Any) -> Service:
    """Return the service with this name or ID, or else the local project's service of that name. Raises ApiError."""
    try:
        return dict(client.get(object_path("services", name), **query))
    except ApiError as error:
        if error.status != 404:
            raise
        service = _find_project_service(client, name, query)
        service = service or find_first_service(client, derived_service_names(name), **query)
        if service is None:
            raise
        return service


def _find_project_service(client: DaemonClient, key: str, query: dict[str, Any]) -> Service | None:
    project = local_project_name()
    if not project:
        return None
    service = find_first_service(client, [cluster_service_name(project, key)], **query)
    return service if service and service_stack_name(service) == project else None
