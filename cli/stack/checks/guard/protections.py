"""Compares the routes, replicas and backups of two versions of a project."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from common.compose.keys import require_compose_map
from common.compose.names import EXTENSION_KEY, Sections
from common.compose.spelling import with_current_key_names
from common.compose.values import as_int, as_labels
from common.composefile.load import MergedComposeFiles
from common.composefile.normalize import normalize_project
from common.composefile.project_paths import find_project_paths
from common.notation.web import WEB_LABEL
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY, service_mounts

_TRAEFIK_RULE = re.compile(r"traefik\.\w+\.routers\..+\.rule", re.IGNORECASE)
_VOLUME_OPTIONS = {"copies": "replicas", "backup": "the backup schedule"}
Entry = Mapping[str, Any]


def list_lost_protections(deployed: Sections, compose: MergedComposeFiles) -> list[str]:
    """Describe the routes, backups and replicas of a revision's project that the loaded one lacks. Raises ComposeError."""
    deployed = with_current_key_names(deployed)
    kept = dict(_count_protections(_with_path_volumes(compose, deployed)))
    return sorted({name for name, count in _count_protections(deployed) if count > kept.get(name, 0)})


def _with_path_volumes(compose: MergedComposeFiles, deployed: Sections) -> Sections:
    """Return the loaded project with the deployed volumes of its paths, and its own settings for them."""
    project = with_current_key_names(normalize_project(compose))
    settings = find_project_paths(compose).settings
    services = {**project["services"]}
    volumes = {**project["volumes"]}
    for name, mount in service_mounts(deployed):
        if PATH_KEY in mount and name in services:
            services[name] = {**services[name], "volumes": [*(services[name].get("volumes") or ()), mount]}
            path = mount.get(MOVED_TO_KEY) or mount[PATH_KEY]
            volumes[mount["source"]] = {EXTENSION_KEY: settings.get(path)}
    return {"services": services, "volumes": volumes}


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
        volumes = project.get("volumes", {})
        for mount in service.get("volumes") or ():
            if isinstance(mount, dict) and mount.get("source") in volumes:
                yield from _count_volume_protections(mount, volumes[mount["source"]])


def _find_routes(service: Entry, deploy: Entry, where: str) -> Iterator[str]:
    web = require_compose_map(service.get(EXTENSION_KEY), f"{where}.{EXTENSION_KEY}").get("web")
    routes = web if isinstance(web, list) else [web]
    labels = as_labels(service.get("labels"), f"{where}.labels")
    labels |= as_labels(deploy.get("labels"), f"{where}.deploy.labels")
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
