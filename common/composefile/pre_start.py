"""Turns `pre_start` hooks into jobs that their service depends on.

Docker Compose runs each hook once for the whole service, in a container of its own. A job has the same properties, and gets its
image, its node, its logs and its failure reports like any other service.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

from common.compose.dependency_graph import parse_depends_on
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.service_names import pre_start_job_name
from common.compose.values import as_bool, as_key_value_map, as_labels, as_list

Entry = dict[str, Any]
# A container label on a service and its hooks. When its value changes, the hooks run again and the service is replaced.
PRE_START_LABEL = "shoal.pre-start"
_CONTAINER_KEYS = ("command", "image", "privileged", "user", "working_dir")
_HOOK_KEYS = (*_CONTAINER_KEYS, "environment", "per_replica")
_INHERITED_KEYS = (
    *("env_file", "environment", "working_dir", "volumes", "volumes_from", "secrets", "configs", "profiles"),
    *("network_mode", "links", "external_links", "extra_hosts", "dns", "dns_opt", "dns_search"),
)
_IMAGE_KEYS = ("platform", "pull_policy", "user")  # inherited only by a hook that runs the service's image
_FINGERPRINT_KEYS = ("image", "command", "entrypoint", "pre_start")


def expand_pre_start_hooks(project: str, services: Mapping[str, Entry]) -> dict[str, Entry]:
    """Return the services with a job in place of each hook. Raises ComposeError."""
    expanded = dict(services)
    for name, service in services.items():
        if not service.get("pre_start"):
            continue
        for job in pre_start_job_names(name, service):
            if job in services:
                raise ComposeError(f"services.{job}", f"a pre_start hook of {name} needs this name: rename the service")
        expanded |= _expand_service(project, name, service)
    return expanded


def pre_start_job_names(name: str, service: Any) -> list[str]:
    """Return the names of the jobs for the hooks of a service as the file defines it. The definition may be invalid."""
    hooks = service.get("pre_start") if isinstance(service, dict) else None
    if not isinstance(hooks, list):
        return []
    return [pre_start_job_name(name, index) for index in range(len(hooks))]


def _expand_service(project: str, name: str, service: Entry) -> dict[str, Entry]:
    """Return the service and its jobs. Each job waits for the service's dependencies and for the jobs before it."""
    where = f"services.{name}"
    image = service.get("image") or f"{project}-{name}".lower()  # the default name of a built image
    label = {PRE_START_LABEL: _fingerprint(service)}
    dependencies = parse_depends_on(service.get("depends_on"), f"{where}.depends_on")

    expanded = {}
    for index, value in enumerate(as_list(service["pre_start"], f"{where}.pre_start")):
        hook = _check_hook(value, f"{where}.pre_start[{index}]")
        job = {"image": image, **_job_definition(service, hook, where), "labels": label, "depends_on": dependencies}
        expanded[pre_start_job_name(name, index)] = job
        dependencies = {
            **dependencies,
            pre_start_job_name(name, index): {"condition": "service_completed_successfully"},
        }

    expanded[name] = {
        **{key: value for key, value in service.items() if key != "pre_start"},
        "labels": {**as_labels(service.get("labels"), f"{where}.labels"), **label},
        "depends_on": dependencies,
    }
    return expanded


def _check_hook(value: Any, where: str) -> Entry:
    hook = check_compose_keys(value, _HOOK_KEYS, where)
    if as_bool(hook.get("per_replica"), f"{where}.per_replica"):
        raise ComposeError(
            f"{where}.per_replica", "not supported: a hook runs once for all replicas, so remove the key"
        )
    if not hook.get("command") and not hook.get("image"):
        raise ComposeError(where, "command or image is required")
    environment = as_key_value_map(hook.get("environment"), f"{where}.environment")
    return {**hook, "environment": environment}


def _job_definition(service: Entry, hook: Entry, where: str) -> Entry:
    inherited = _INHERITED_KEYS if hook.get("image") else (*_INHERITED_KEYS, *_IMAGE_KEYS)
    job = {key: service[key] for key in inherited if key in service}
    job |= {key: hook[key] for key in _CONTAINER_KEYS if hook.get(key) not in (None, "")}
    if hook["environment"]:
        job["environment"] = as_key_value_map(service.get("environment"), f"{where}.environment") | hook["environment"]

    networks = service.get("networks")
    if networks:  # the aliases and fixed addresses stay with the service
        job["networks"] = [*networks] if isinstance(networks, dict) else networks

    job["deploy"] = {"mode": "replicated-job", "restart_policy": {"condition": "none"}}
    placement = require_compose_map(service.get("deploy"), f"{where}.deploy").get("placement")
    if placement:
        job["deploy"]["placement"] = placement
    return job


def _fingerprint(service: Entry) -> str:
    """Return a short hash of the settings that must rerun the hooks, although a job does not inherit them."""
    settings = json.dumps([service.get(key) for key in _FINGERPRINT_KEYS], default=str)
    return hashlib.sha256(settings.encode()).hexdigest()[:8]
