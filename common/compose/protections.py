"""Compares the routes, replicas and backups of two versions of a project."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from common.compose.keys import require_compose_map
from common.compose.names import EXTENSION_KEY, Sections
from common.compose.values import as_int, as_labels
from common.notation.web import WEB_LABEL

_TRAEFIK_RULE = re.compile(r"traefik\.\w+\.routers\..+\.rule", re.IGNORECASE)
_VOLUME_OPTIONS = {"copies": "replicas", "backup": "the backup schedule"}
Entry = Mapping[str, Any]


def find_removed_protections(deployed: Sections, new: Sections) -> list[str]:
    """Describe what `new` lacks or has less of, such as "the route shop.example.com". Raises ComposeError."""
    kept = dict(_count_protections(new))
    return [name for name, count in dict(_count_protections(deployed)).items() if count > kept.get(name, 0)]


def _count_protections(project: Sections) -> Iterator[tuple[str, int]]:
    for name, service in project["services"].items():
        where = f"services.{name}"
        deploy = require_compose_map(service.get("deploy"), f"{where}.deploy")
        for route in _find_routes(service, deploy, where):
            yield f"the route {route}", 1

        replicas = as_int(deploy.get("replicas") or service.get("scale") or 1, f"{where}.deploy.replicas")
        yield f"replicas of service {name}", replicas - 1
        yield f"the replicas of global service {name}", deploy.get("mode") == "global"
        yield f"the autoscaling of service {name}", bool(deploy.get("autoscale") or deploy.get("x-autoscale"))
        for mount in service.get("volumes") or ():
            if (
                isinstance(mount, dict)
                and (volume := project.get("volumes", {}).get(mount.get("source", ""))) is not None
            ):
                yield from _count_volume_protections(mount, volume)


def _find_routes(service: Entry, deploy: Entry, where: str) -> Iterator[str]:
    web = require_compose_map(service.get(EXTENSION_KEY), f"{where}.{EXTENSION_KEY}").get("web")
    routes = web if isinstance(web, list) else [web]
    labels = as_labels(service.get("labels"), f"{where}.labels") | as_labels(
        deploy.get("labels"), f"{where}.deploy.labels"
    )
    for route in filter(None, [*routes, *labels.get(WEB_LABEL, "").split(",")]):
        address = route.get("address") if isinstance(route, dict) else route
        yield re.sub(r"^https://|:\d+", "", str(address).strip())  # the port is the container's
    yield from (rule for label, rule in labels.items() if _TRAEFIK_RULE.fullmatch(label))


def _count_volume_protections(mount: Entry, volume: Entry) -> Iterator[tuple[str, int]]:
    where = f"volumes.{mount['source']}"
    options = require_compose_map(volume.get(EXTENSION_KEY), f"{where}.{EXTENSION_KEY}")
    labels = as_labels(volume.get("labels"), f"{where}.labels")
    labels |= as_labels(require_compose_map(mount.get("volume"), where).get("labels"), where)
    for key, description in _VOLUME_OPTIONS.items():
        if value := options.get(key) or labels.get(f"shoal.{key}"):
            yield f"{description} of volume {mount['source']}", int(value) if str(value).isdecimal() else 1
