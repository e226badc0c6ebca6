"""Lets volume commands use the names that a project's status and plans show, such as `data`, `path.media` and `./media`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import CLUSTER_PATH, object_path
from cli.names.services import MAX_SUGGESTIONS, local_project_name
from common.compose.labels import STACK_LABEL
from common.project_paths import volume_key

if TYPE_CHECKING:
    from common.responses.volumes import ClusterVolumeJson, SurveyedVolumeJson, VolumeSurveyJson


def resolve_volume_name(client: DaemonClient, name: str, has_backups: Callable[[str], bool] = lambda _: False) -> str:
    """Return `name` if such a volume exists or has backups, or else the full name of the local project's volume.

    Raises ApiError if the name belongs only to other stacks. Any other unknown name is returned for the daemon to report.
    """
    volumes = fetch_cluster_volumes(client)
    if not name or volumes is None or name in volumes or _is_on_node(client, name) or has_backups(name):
        return name

    suffix = f"_{_compose_key(name)}"
    project = local_project_name()
    if project and (project + suffix in volumes or has_backups(project + suffix)):
        return project + suffix
    if similar := [other for other in volumes if other.endswith(suffix)]:
        raise ApiError(404, f"no such volume: {name}. Did you mean {' or '.join(similar[:MAX_SUGGESTIONS])}?")
    return name


def survey_volumes(client: DaemonClient, *, sizes: bool) -> VolumeSurveyJson:
    """Return the volumes of all nodes, with what those nodes report now. A manager of the previous release queries no node."""
    response: VolumeSurveyJson | list[SurveyedVolumeJson] = client.get(
        f"{CLUSTER_PATH}/volumes", nodes=True, sizes=str(int(sizes))
    )
    return {"Volumes": response, "Unreachable": []} if isinstance(response, list) else response


def list_standalone_containers(volume: SurveyedVolumeJson) -> list[str]:
    """Return the standalone containers that mount the volume, such as "cache on node2"."""
    containers = (container for container in volume.get("Containers", ()) if not container["Service"])
    return [f"{container['Name'] or 'one'} on {container['Node']}" for container in containers]


def fetch_cluster_volumes(client: DaemonClient) -> dict[str, ClusterVolumeJson] | None:
    """Return the volumes of all nodes by name, or None if this node cannot list them."""
    try:
        volumes: list[ClusterVolumeJson] = client.get(f"{CLUSTER_PATH}/volumes")
        return {volume["Name"]: volume for volume in volumes}
    except ApiError:
        return None


def _compose_key(name: str) -> str:
    is_path = name.startswith((".", "~"))
    return volume_key(name.rstrip("/").removeprefix("./")) if is_path else name


def _is_on_node(client: DaemonClient, name: str) -> bool:
    try:
        client.get(object_path("volumes", name))
    except ApiError as error:
        if error.status >= 500:
            raise
        return False
    return True


def find_volume_stack(client: DaemonClient, name: str) -> str | None:
    """Return the stack that created the volume, "" if none did, or None if the connected node does not have the volume."""
    try:
        labels: dict[str, str] = client.get(object_path("volumes", name)).get("Labels") or {}
    except ApiError:
        return None
    return labels.get(STACK_LABEL, "")
