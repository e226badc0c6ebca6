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
FENCE_LABEL = "shoal.fence"  # names the project that a network or container in Docker keeps from starting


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
    - `settings`, `image_settings`: likewise for the rest of its configuration (worker/compose_import/configuration.py).
    - `has_lost_image`: the engine has dropped its image. The image fields describe the one that now has the name, if any.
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
    settings: dict[str, str] = {}
    image_settings: list[str] = []
    has_lost_image: bool = False
    networks: list[str] = []
    aliases: list[str] = []  # on all networks


class ComposeNetwork(Spec, frozen=True, kw_only=True):
    """Describes a network of the project's containers. `neighbors` names the other containers on it.

    `definition` is the JSON that recreates it. Only a network that is private to a project in Docker has one.
    """

    name: str = ""
    subnets: list[str] = []
    is_internal: bool = False
    neighbors: list[str] = []
    has_running_neighbors: bool = False
    definition: str = ""


class ImportDifference(Spec, frozen=True, kw_only=True):
    """Describes something that an import changes. It needs acceptance if it can affect exposure, credentials or data."""

    text: str = ""
    needs_acceptance: bool = True


class FoundComposeProject(Spec, frozen=True, kw_only=True):
    """Describes what one engine on one node has of a project. `obstacles` lists the reasons why it cannot be imported.

    - `containers`: those of one service are ordered by their number.
    - `volumes`: the named volumes with the project's label.
    - `is_incomplete`: the survey failed for the reason in `obstacles`, so the engine may have more.
    - `is_unreachable`: the node did not respond, so it may not even have an engine.
    - `directory`, `env_files`: as Compose's labels name them.
    - `host_references`: the project's names and paths that each unit, cron entry or web server file mentions.
    - `outside_mounts`: by name, the paths of other containers that equal, contain or lie below one of the project's.
    - `has_fence`: an earlier import still keeps the project from starting; None if that was not checked.
    - `differences`: those of the containers' settings, added by the daemon that receives the deploy.
    """

    node_id: str = ""
    engine: str = DOCKER_ENGINE
    containers: list[ComposeContainer] = []
    volumes: list[ComposeMount] = []
    obstacles: list[str] = []
    is_incomplete: bool = False
    is_unreachable: bool = False
    networks: list[ComposeNetwork] = []
    directory: str = ""
    env_files: list[str] = []
    host_references: dict[str, list[str]] = {}
    outside_mounts: dict[str, list[str]] = {}
    has_fence: bool | None = None
    differences: list[ImportDifference] = []

    @property
    def private_networks(self) -> list[ComposeNetwork]:
        return [network for network in self.networks if network.definition]

    @property
    def containers_without_fence(self) -> list[str]:
        """The names of Docker's containers that could start even if the private networks are blocked."""
        if self.engine != DOCKER_ENGINE:
            return []
        private = {network.name for network in self.private_networks}
        return [container.name for container in self.containers if private.isdisjoint(container.networks)]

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
    - `read_only_paths`: the files image that replaces each of these paths on the node. `checkout_paths`: its project path.
    - `new_volumes`: the stack's named volumes that did not exist at the start. Reverting deletes no other named volume.
    - `fenced_networks`, `placeholders`: the networks and container names that worker/compose_import/fence.py blocks.
    - `unaccepted`: only in the result of a dry run, the differences that the deploy must list as accepted.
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
    checkout_paths: dict[str, str] = {}
    new_volumes: list[str] = []
    fenced_networks: list[ComposeNetwork] = []
    placeholders: list[str] = []
    unaccepted: list[str] = []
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
