"""Defines the cluster-wide names of a stack's objects and the labels that mark them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from common.compose.dependency_graph import DependencyGraph
from common.compose.errors import ComposeError
from common.compose.labels import STACK_LABEL as STACK_LABEL
from common.compose.values import as_bool
from common.errors import InvalidArgument
from common.text.suggest import did_you_mean

COMPOSE_MODE_LABEL = "shoal.as-project"  # marks a service that is parsed, stopped and restarted as in Docker Compose
RETAINS_DATA_LABEL = "shoal.retains-data"  # replaces COMPOSE_MODE_LABEL when another client deploys a service with data
DEFAULT_RESTART_LABEL = "shoal.default-restart"  # on a `shoal up` service whose files set no restart policy
VOLUMES_RENEWED_LABEL = "shoal.volumes-renewed"  # the service version at which anonymous volumes were last recreated
SHARED_LABEL = "shoal.shared"  # set by an admin to share a network, secret or config with all stacks
CONFINED_LABEL = "shoal.confined"  # on a container: a deploy user or a preview may have chosen its hostname
PREVIEW_DEFAULTS_LABEL = "shoal.preview-defaults"  # on a service: the limits and constraints that its group added
OWNER_VERSIONS_LABEL = "shoal.volumes-from"  # on a container: SERVICE_ID.VERSION of each service in `volumes_from`
READY_TIMEOUT_LABEL = "shoal.ready-timeout"  # on a service: the seconds that a new task has to become ready
NO_AUTOMATIC_ROUTE_LABEL = "shoal.no-automatic-route"  # on a service with `web: false`
EXPOSE_LABEL = "shoal.expose"  # on a service: the TCP port for routes that name none, instead of the image's
HOOK_INHERITS_LABEL = "shoal.hook-inherits"  # on the job of a `pre_start` hook: the keys that its failure names
EXTENSION_KEY = "x-shoal"
PINNED_NODE_KEY = "x-shoal-place"  # {"id": node the service is pinned to, "reason": explanation}
# Normalization adds this to EXTENSION_KEY. It has no effect, but without it an unchanged project would differ from its revision.
SHARED_NETWORK_KEY = "requires_development_node"
SECTIONS = ("services", "networks", "volumes", "secrets", "configs")
LOCAL_NETWORKS = ("bridge", "host", "none")  # networks that exist separately on every node
SERVICE_ID_LABEL = "com.docker.swarm.service.id"  # on the container of a task
IMAGE_LABEL = "com.docker.stack.image"  # the image as written in the file; the deployed spec has its digest
Sections = Mapping[str, Mapping[str, dict[str, Any]]]
_STACK_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*", re.IGNORECASE)


def check_stack_name(name: str) -> str:
    if not _STACK_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid stack name {name!r}: must start with a letter or digit and contain only letters, digits, - and _"
        )
    return name


class StackContext:
    """Resolves object names during the translation of one stack.

    `compose` has all of `SECTIONS`. `notes` collects messages about ignored settings.
    """

    def __init__(self, stack: str, compose: Sections) -> None:
        self.stack, self.compose = stack, compose
        self.notes: list[str] = []
        self.dependency_graph = DependencyGraph(compose.get("services", {}))

    def resolve_name(self, section: str, name: str, where: str) -> str:
        """Return an object's name in the cluster: `<stack>_<name>`, unless the object is external or sets `name`."""
        entry = self.compose[section].get(name)
        if entry is None:
            if section == "networks" and name == "default":
                return self.scoped_name(name)
            is_path = "/" in name and section == "volumes"
            hint = f": use ./{name} to mount a directory" if is_path else did_you_mean(name, self.compose[section])
            raise ComposeError(where, f"{section[:-1]} {name!r} is not defined under {section}{hint}")
        explicit = (
            external_resource_name(entry, name)
            if is_external_resource(entry, f"{section}.{name}")
            else entry.get("name")
        )
        return str(explicit) if explicit else self.scoped_name(name)

    def scoped_name(self, name: str) -> str:
        return f"{self.stack}_{name}"

    @property
    def labels(self) -> dict[str, str]:
        return {STACK_LABEL: self.stack}


def anonymous_volume_pattern(stack: str) -> str:
    """Return the pattern that stands for all anonymous volumes of a stack. It is never a valid volume name."""
    return f"{stack}_*"


def is_compose_mode(service: Mapping[str, Any]) -> bool:
    deploy = service.get("deploy")
    labels = deploy.get("labels") if isinstance(deploy, dict) else None
    return isinstance(labels, dict | list) and COMPOSE_MODE_LABEL in labels


def is_external_resource(entry: dict[str, Any], where: str) -> bool:
    """Return whether the object exists outside the stack: `external: true`, or the legacy map with a name."""
    value = entry.get("external")
    return True if isinstance(value, dict) else as_bool(value, f"{where}.external")


def external_resource_name(entry: dict[str, Any], name: str) -> str:
    external = entry.get("external")
    return str((external.get("name") if isinstance(external, dict) else None) or entry.get("name") or name)


def is_stack_repository(repository: str, stack: str) -> bool:
    """Return whether an image repository is named STACK, STACK/NAME, STACK-NAME or STACK_NAME. Several stacks can match."""
    first, prefix = repository.partition("/")[0], stack.lower()
    return first == prefix or first.startswith((f"{prefix}-", f"{prefix}_"))
