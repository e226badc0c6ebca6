"""Names of a stack's objects in the cluster, and the label that marks them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from common.compose.faults import ComposeError
from common.compose.values import as_bool
from common.compose.waiting import DependencyGraph
from common.errors import InvalidArgument
from common.meant import did_you_mean

COMPOSE_MODE_LABEL = (
    "shoal.as-project"  # the label of a service that is read, ends and runs again as with docker compose
)
VOLUMES_RENEWED_LABEL = "shoal.volumes-renewed"  # the label with its version that had new anonymous volumes last
SECTIONS = ("services", "networks", "volumes", "secrets", "configs")
LOCAL_NETWORKS = ("bridge", "host", "none")  # networks that every node has of its own
STACK_LABEL = "com.docker.stack.namespace"
IMAGE_LABEL = (
    "com.docker.stack.image"  # the label with the image as the file names it: what is deployed names its digest
)
Sections = Mapping[str, Mapping[str, dict[str, Any]]]
_STACK_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*", re.IGNORECASE)


def check_stack_name(name: str) -> str:
    """The name, where a stack can have it. Raises InvalidArgument."""
    if not _STACK_NAME.fullmatch(name):
        raise InvalidArgument(f"invalid stack name {name!r}: letters, digits, - and _ after a letter or digit")
    return name


class StackContext:
    """The stack's name, with what the compose file says of its objects: all of `SECTIONS`. `notes`: what was left aside, in sentences."""

    def __init__(self, stack: str, compose: Sections) -> None:
        self.stack, self.compose = stack, compose
        self.notes: list[str] = []
        self.dependency_graph = DependencyGraph(compose.get("services", {}))

    def resolve_name(self, section: str, name: str, where: str) -> str:
        """The name in the cluster: STACK_NAME, or its own where it is external or names itself."""
        entry = self.compose[section].get(name)
        if entry is None:
            if section == "networks" and name == "default":
                return self.scoped_name(name)
            is_folder = "/" in name and section == "volumes"
            advice = f": write ./{name} for a folder" if is_folder else did_you_mean(name, self.compose[section])
            raise ComposeError(where, f"{section[:-1]} {name!r} is not defined under {section}{advice}")
        own = external_name(entry, name) if is_external(entry, f"{section}.{name}") else entry.get("name")
        return str(own) if own else self.scoped_name(name)

    def scoped_name(self, name: str) -> str:
        return f"{self.stack}_{name}"

    @property
    def labels(self) -> dict[str, str]:
        return {STACK_LABEL: self.stack}


def anonymous_volume_pattern(stack: str) -> str:
    """By which all anonymous volumes of a stack are meant. No volume can be called so."""
    return f"{stack}_*"


def is_compose_mode(service: Mapping[str, Any]) -> bool:
    deploy = service.get("deploy")
    return isinstance(deploy, dict) and COMPOSE_MODE_LABEL in (deploy.get("labels") or ())


def is_external(entry: dict[str, Any], where: str) -> bool:
    """Whether the object is there already, and not the stack's own: `external: true`, or the older map with its name."""
    value = entry.get("external")
    return True if isinstance(value, dict) else as_bool(value, f"{where}.external")


def external_name(entry: dict[str, Any], name: str) -> str:
    external = entry.get("external")
    return str((external.get("name") if isinstance(external, dict) else None) or entry.get("name") or name)
