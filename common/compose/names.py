"""Names of a stack's objects in the cluster, and the label that marks them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from common.compose.faults import Fault
from common.compose.values import switch
from common.compose.waiting import Waiting
from common.errors import InvalidArgument
from common.meant import hint

AS_PROJECT = "shoal.as-project"  # the label of a service that is read, ends and runs again as with docker compose
RENEWED = "shoal.volumes-renewed"  # the label with its version that had new anonymous volumes last
SECTIONS = ("services", "networks", "volumes", "secrets", "configs")
LOCAL = ("bridge", "host", "none")  # networks that every node has of its own
NAMESPACE = "com.docker.stack.namespace"
IMAGE = "com.docker.stack.image"  # the label with the image as the file names it: what is deployed names its digest
Sections = Mapping[str, Mapping[str, dict[str, Any]]]
_STACK = re.compile(r"[a-z0-9][a-z0-9_-]*", re.IGNORECASE)


def check_stack(name: str) -> str:
    """The name, where a stack can have it. Raises InvalidArgument."""
    if not _STACK.fullmatch(name):
        raise InvalidArgument(f"invalid stack name {name!r}: letters, digits, - and _ after a letter or digit")
    return name


class Names:
    """The stack's name, with what the compose file says of its objects: all of `SECTIONS`. `notes`: what was left aside, in sentences."""

    def __init__(self, stack: str, compose: Sections) -> None:
        self.stack, self.compose = stack, compose
        self.notes: list[str] = []
        self.waiting = Waiting(compose.get("services", {}))

    def of(self, section: str, name: str, where: str) -> str:
        """The name in the cluster: STACK_NAME, or its own where it is external or names itself."""
        entry = self.compose[section].get(name)
        if entry is None:
            if section == "networks" and name == "default":
                return self.scoped(name)
            is_folder = "/" in name and section == "volumes"
            advice = f": write ./{name} for a folder" if is_folder else hint(name, self.compose[section])
            raise Fault(where, f"{section[:-1]} {name!r} is not defined under {section}{advice}")
        own = external_name(entry, name) if is_external(entry, f"{section}.{name}") else entry.get("name")
        return str(own) if own else self.scoped(name)

    def scoped(self, name: str) -> str:
        return f"{self.stack}_{name}"

    @property
    def labels(self) -> dict[str, str]:
        return {NAMESPACE: self.stack}


def unnamed_volumes(stack: str) -> str:
    """By which all anonymous volumes of a stack are meant. No volume can be called so."""
    return f"{stack}_*"


def is_as_project(service: Mapping[str, Any]) -> bool:
    deploy = service.get("deploy")
    return isinstance(deploy, dict) and AS_PROJECT in (deploy.get("labels") or ())


def is_external(entry: dict[str, Any], where: str) -> bool:
    """Whether the object is there already, and not the stack's own: `external: true`, or the older map with its name."""
    value = entry.get("external")
    return True if isinstance(value, dict) else switch(value, f"{where}.external")


def external_name(entry: dict[str, Any], name: str) -> str:
    external = entry.get("external")
    return str((external.get("name") if isinstance(external, dict) else None) or entry.get("name") or name)
