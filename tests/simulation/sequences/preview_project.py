"""Defines the preview group, and the override files that turn production's checkout into a preview."""

import json
import re
from dataclasses import replace
from typing import NamedTuple

from tests.simulation.sequences.project import ENVIRONMENT_FIELDS, STACKS, Project

PRODUCTION = STACKS[0]
GROUP = f"{PRODUCTION}-pr"
DOMAIN = "preview.internal"
NUMBERS = ("1", "11", "2")  # one name is a prefix of another
LISTABLE = "listable"  # the network, secret and config that the group can list
ALIAS = "site"  # of a preview's site on that network
SHARED = "everyone"  # those that all deploy users can use, but no preview
BRANCH_DOCKERFILE = "FROM scratch\nLABEL image=77\n"
PRODUCTION_IMAGE = f"localhost:5000/{PRODUCTION}-web:latest"

HARMLESS_VARIANTS = ("plain", "schedule", "build", "tag", "listable")  # the last one only while the group lists them
CONFLICTS = (
    "volume",
    "sibling-volume",
    "external-volume",
    "network",
    "external-network",
    "config",
    "shared",
    "host-path",
    "port",
    "hostname",
    "sibling-hostname",
    "memory",
    "cpus",
    "replicas",
)


class Group(NamedTuple):
    """The step `preview-group FIELD VALUE` sets a field."""

    max: int = 2
    expire: int = 3600  # seconds
    memory: int = 256  # MiB
    cpus: int = 1
    tasks: int = 10
    avoids: str = "none"  # a node
    lists: str = "yes"

    def flags(self) -> dict[str, list[str]]:
        constraint = "" if self.avoids == "none" else f"node.hostname!={self.avoids}"
        listed = LISTABLE if self.lists == "yes" else ""
        return {
            "max": [f"--max={self.max}"],
            "expire": [f"--expire={self.expire}s"],
            "memory": [f"--memory={self.memory}m"],
            "cpus": [f"--cpus={self.cpus}"],
            "tasks": [f"--max-tasks={self.tasks}"],
            "avoids": ["--constraint", constraint],
            "lists": ["--network", listed, "--secret", listed, "--config", listed],
        }


def preview_name(number: str) -> str:
    return f"{GROUP}-{number}"


def preview_in(name: str) -> str:
    """Return the preview whose name is part of this one, or ""."""
    match = re.search(rf"{GROUP}-\d+", name)
    return match[0] if match else ""


def format_override(production: Project, number: str, variant: str) -> str:
    """Return a file that resolves the project's own conflicts, and adds the variant's settings to its site."""
    preview = replace(production, stack=preview_name(number))
    services = {}
    for role, name in preview.names.items():
        identity = "|".join(preview.container(role)[: len(ENVIRONMENT_FIELDS)])
        services[name] = {"environment": {"APP": identity}}

    entry = services[preview.names.get("proxy", preview.web)]
    entry["x-shoal"] = {"web": "http://${SHOAL_PREVIEW_HOST}:80"}
    entry["ports"] = "RESET"
    if "worker" in preview.names and preview.storage in ("host", "readonly"):
        services[preview.worker]["volumes"] = [{"type": "tmpfs", "target": "/extra"}]

    services[preview.web] |= _site_settings(production, number).get(variant, {})
    if variant == "schedule":
        services["report"] = {
            "image": "localhost:5000/app:0",
            "environment": {"APP": f"{preview.stack}|migrate|report||||"},
            "x-shoal": {"schedule": "* * * * *"},
        }
    document = {"services": services, **_declarations(production, number).get(variant, {})}
    document.setdefault("secrets", {})["key"] = "STORED_KEY"  # production's file is not committed
    text = json.dumps(document).replace('"RESET"', "!reset []")
    return text.replace('"STORED_KEY"', "!override {environment: KEY}")


def _site_settings(production: Project, number: str) -> dict[str, dict]:
    external = {"networks": {"extra": {"aliases": [ALIAS]}}, "secrets": ["extra"], "configs": ["extra"]}
    return {
        "build": {"build": "./branch"},
        "tag": {"build": {"context": "./branch", "tags": [f"{PRODUCTION}-worker"]}, "image": PRODUCTION_IMAGE},
        "failed-build": {"build": "./branch"},
        "listable": external,
        "shared": external,
        "host-path": {"volumes": [f"/srv/{PRODUCTION}:/host"]},
        "port": {"ports": ["9090:80"]},
        "hostname": {"x-shoal": {"web": f"http://{production.hostnames[production.route]}:80/preview"}},
        "sibling-hostname": {"x-shoal": {"web": f"http://1{number}.{DOMAIN}:80"}},
        "memory": {"mem_limit": "2g"},
        "cpus": {"cpus": 3},
        "replicas": {"deploy": {"replicas": 12}},
    }


def _declarations(production: Project, number: str) -> dict[str, dict]:
    volume = production.volume
    network = production.network
    kinds = ("networks", "secrets", "configs")
    return {
        "volume": {"volumes": {volume: {"name": f"{PRODUCTION}_{volume}"}}},
        "sibling-volume": {"volumes": {volume: {"name": f"{preview_name(number)}1_{volume}"}}},
        "external-volume": {"volumes": {volume: {"name": f"{PRODUCTION}_{volume}", "external": True}}},
        "network": {"networks": {network: {"name": f"{PRODUCTION}_{network}"}}},
        "external-network": {"networks": {network: {"name": f"{PRODUCTION}_{network}", "external": True}}},
        "config": {"configs": {"app": {"name": f"{PRODUCTION}_app"}}},
        "listable": {kind: {"extra": {"name": LISTABLE, "external": True}} for kind in kinds},
        "shared": {kind: {"extra": {"name": SHARED, "external": True}} for kind in kinds},
    }
