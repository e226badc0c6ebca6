"""Translates a `down` request into the requests that managers of release 0.2.0 or older accept."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.names.older_managers import is_older_manager_error, stop_one_by_one
from cli.names.services import Service, compose_service_name

if TYPE_CHECKING:
    from common.responses.plans import Plan
    from common.responses.stacks import StackDetailJson


def remove_step_by_step(client: DaemonClient, stack: str, body: dict[str, Any], listed: list[Service]) -> Plan:
    """Stop the `listed` services that need an order or a timeout, which the removal itself lacks. Then remove them all."""
    early = [service for service in listed if body["Timeout"] is not None or service["Spec"].get("DependsOn")]
    if early and "Directory" in body:
        deployed: StackDetailJson = client.get(stack_api_path(stack))
        origins = deployed.get("Directories") or {}
        kept = {key for key, directory in origins.items() if directory != body["Directory"]} - {*body["Declared"]}
        early = [service for service in early if compose_service_name(service) not in kept]
    stop_one_by_one(client, early, body["Timeout"])

    if "Services" in body:
        return _remove_services(client, stack, body)
    scope = {"directory": body["Directory"], "services": ",".join(body["Declared"])} if "Directory" in body else {}
    plan: Plan = client.delete(stack_api_path(stack), volumes=body["Volumes"] or None, **scope)
    return plan


def _remove_services(client: DaemonClient, stack: str, body: dict[str, Any]) -> Plan:
    path = stack_api_path(stack, "services")
    query = {"service": body["Services"], "volumes": body["Volumes"], "anonymous-volumes": body["AnonymousVolumes"]}
    try:
        steps = []
        if body["Dependents"]:
            dependents: Plan = client.delete(path, service=body["Dependents"])
            steps = dependents["Steps"]
        plan: Plan = client.delete(path, **query)
    except ApiError as error:
        if not is_older_manager_error(error):
            raise
        raise CliError(
            f"cannot remove single services: {error.reason}. If the cluster runs an older release, upgrade it or use `shoal service rm`"
        ) from None
    plan["Steps"] = [*steps, *plan["Steps"]]
    return plan
