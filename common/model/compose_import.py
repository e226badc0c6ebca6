"""Describes a Docker Compose project on a node, and the record of its import (docs/internals/import.md)."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Spec

# The states of an import, in order. Storing RESTARTING or STARTING commits it. Until then, it can change to REVERTING.
PLANNED = "planned"  # only in the result of a dry run
PREPARING = "preparing"
COPYING = "copying"
SWITCHING = "switching"
VERIFYING = "verifying"
RESTARTING = "restarting"
STARTING = "starting"
IMPORTED = "imported"
REVERTING = "reverting"
REVERTED = "reverted"
UNCOMMITTED_STATES = (PREPARING, COPYING, SWITCHING, VERIFYING)

DOCKER_ENGINE = "Docker"
SHOAL_ENGINE = "Shoal"  # `docker compose` was run against Shoal's socket


class ComposeMount(Spec, frozen=True, kw_only=True):
    """Describes a container's mount. `source` is the path on the node, and `volume` is empty for a host path.

    `is_remote` marks a volume of a plugin or another file system. `digest` is that of a small read-only file, such as a secret.
    """

    target: str = ""
    source: str = ""
    volume: str = ""
    is_anonymous: bool = False
    is_remote: bool = False
    read_only: bool = False
    digest: str = ""


class ComposeContainer(Spec, frozen=True, kw_only=True):
    """Describes a container of the project.

    - `image_digest`: the image's digest in its registry, if it was pulled.
    - `variables`: a digest of each environment variable's value. `image_variables` names those that the image sets.
    - `published_ports`: the container's port for each host port, such as {"8080/tcp": 80}.
    - `start_order`: it starts after, and stops before, the containers with a lower number.
    """

    id: str = ""
    name: str = ""
    service: str = ""
    hostname: str = ""
    image: str = ""
    image_id: str = ""
    image_digest: str = ""
    is_running: bool = False
    restart_policy: str = "no"
    restart_attempts: int = 0
    variables: dict[str, str] = {}
    image_variables: list[str] = []
    volumes: list[ComposeMount] = []
    published_ports: dict[str, int] = {}
    start_order: int = 0


class FoundComposeProject(Spec, frozen=True, kw_only=True):
    """Describes what one engine on one node has of a project. `obstacles` lists the reasons why it cannot be imported.

    `volumes` has the named volumes with the project's label. A service's containers are ordered by their number.
    """

    node_id: str = ""
    engine: str = DOCKER_ENGINE
    containers: list[ComposeContainer] = []
    volumes: list[ComposeMount] = []
    obstacles: list[str] = []

    @property
    def is_running(self) -> bool:
        return any(container.is_running for container in self.containers)


class ImportedVolume(Spec, frozen=True, kw_only=True):
    """Describes a volume to create. `sources` maps paths inside it, or "" for all of it, to paths on the node.

    An anonymous volume belongs to the `slot` of the compose service `service`, which mounts it at `target`.
    """

    name: str = ""
    title: str = ""
    sources: dict[str, str] = {}
    labels: dict[str, str] = {}
    service: str = ""
    slot: int = 0
    target: str = ""


class ComposeImport(Spec, frozen=True, kw_only=True):
    """Records the import of one project. Only manager/stacks/compose_import changes its state.

    - `containers`: Compose's containers as they were at the start, without variables and mounts.
    - `services`: the IDs of the stack's services, by compose key.
    - `kept_images`: the engine's image ID for each image reference that the stack takes from it.
    - `pulled_images`: the stack's other images.
    - `read_only_paths`: the files image that replaces each of these paths on the node.
    - `new_volumes`: the stack's named volumes that did not exist at the start. Reverting deletes no other named volume.
    - `has_switched`: the node may have stopped Compose's containers.
    - `changed_at`: when `state` last changed.
    - `error`: why the import is, or is about to be, reverted. A cancellation sets only this field.
    """

    id: str = ""
    stack: str = ""
    node_id: str = ""
    node_name: str = ""
    engine: str = DOCKER_ENGINE
    state: str = PLANNED
    containers: list[ComposeContainer] = []
    services: dict[str, str] = {}
    volumes: list[ImportedVolume] = []
    kept_images: dict[str, str] = {}
    pulled_images: list[str] = []
    read_only_paths: dict[str, str] = {}
    new_volumes: list[str] = []
    has_switched: bool = False
    changed_at: datetime = EPOCH
    message: str = ""
    notes: list[str] = []
    error: str = ""

    @property
    def is_active(self) -> bool:
        return self.state not in (IMPORTED, REVERTED)

    @property
    def was_running(self) -> bool:
        return any(container.is_running for container in self.containers)
