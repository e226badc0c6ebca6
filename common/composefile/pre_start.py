"""Turns `pre_start` hooks into jobs that their service depends on.

Docker Compose runs each hook once for the whole service, in a container of its own. A job has the same properties, and gets its
image, its node, its logs and its failure reports like any other service.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from typing import Any

from common.compose.dependency_graph import parse_depends_on
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.names import HOOK_INHERITS_LABEL
from common.compose.service_names import pre_start_job_name
from common.compose.unsupported import IGNORED_KEYS, UNSUPPORTED_SERVICE_KEYS
from common.compose.values import as_bool, as_labels, as_list
from common.composefile.container_keys import CONTAINER_KEYS
from common.composefile.merge import merge_compose_maps

Entry = dict[str, Any]
# A container label on a service and its hooks. When its value changes, the hooks run again and the service is replaced.
PRE_START_LABEL = "shoal.pre-start"
HOOK_KEYS = (*CONTAINER_KEYS, "per_replica")
# A hostname resolves like an alias. The service's own notes and errors cover the ignored and unsupported keys.
_UNINHERITED_KEYS = {"hostname", "mac_address", *IGNORED_KEYS, *(UNSUPPORTED_SERVICE_KEYS.keys() - {"volumes_from"})}
_INHERITED_KEYS = (
    *(key for key in CONTAINER_KEYS if key not in _UNINHERITED_KEYS),
    *("profiles", "links", "external_links"),
)
_INHERITED_NETWORK_KEYS = ("driver_opts", "gw_priority", "interface_name", "priority")  # no aliases or addresses
_REPORTED_KEYS = ("user", "cap_drop", "read_only", "entrypoint", "command")  # often the cause of a hook's failure
_FINGERPRINT_KEYS = ("image", "command", "entrypoint", "pre_start")
_JOB_SETTING = re.compile(r"(services\..+?)-pre_start-(\d+)(\.[^.\[]+|$)")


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


def list_setting_sources(path: str) -> list[str]:
    """Return the paths in the files that a setting comes from. A hook's job merges each key from its service and its hook."""
    match = _JOB_SETTING.match(path)
    if match is None:
        return [path]
    service, index, key = match.groups()
    return [f"{service}{key}", f"{service}.pre_start[{index}]{key}"]


def _expand_service(project: str, name: str, service: Entry) -> dict[str, Entry]:
    """Return the service and its jobs. Each job waits for the service's dependencies and for the jobs before it."""
    where = f"services.{name}"
    image = service.get("image") or f"{project}-{name}".lower()  # the default name of a built image
    label = {PRE_START_LABEL: _fingerprint(service)}
    dependencies = parse_depends_on(service.get("depends_on"), f"{where}.depends_on")

    expanded = {}
    for index in range(len(as_list(service["pre_start"], f"{where}.pre_start"))):
        job = _job_definition(name, {**service, "image": image}, index)
        labels = {**as_labels(job.get("labels"), f"{where}.labels"), **label}
        expanded[pre_start_job_name(name, index)] = {**job, "labels": labels, "depends_on": dependencies}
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
    """Return the settings of the hook's container. An empty value, as from an unset variable, only clears the entrypoint."""
    hook = check_compose_keys(value, HOOK_KEYS, where)
    if as_bool(hook.get("per_replica"), f"{where}.per_replica"):
        raise ComposeError(
            f"{where}.per_replica", "not supported: a hook runs once for all replicas, so remove the key"
        )
    if not (hook.get("command") or hook.get("image") or hook.get("entrypoint")):
        raise ComposeError(where, "command or image is required")

    declared = {key: hook[key] for key in CONTAINER_KEYS if hook.get(key) is not None}
    return {key: setting for key, setting in declared.items() if setting != "" or key == "entrypoint"}


def _job_definition(name: str, service: Entry, index: int) -> Entry:
    """Merge a hook over the settings that it inherits, as one compose file is merged over another."""
    path = ("services", f"{name}.pre_start[{index}]")
    hook = _check_hook(service["pre_start"][index], ".".join(path))
    job = merge_compose_maps(_select_inherited(service, hook), hook, path)
    if "mem_limit" not in job and "memswap_limit" not in hook:
        job.pop("memswap_limit", None)  # it belongs to a limit under `deploy`, which is not inherited

    reported = [key for key in _REPORTED_KEYS if job.get(key) and job[key] != hook.get(key)]
    job["deploy"] = {
        "mode": "replicated-job",
        "restart_policy": {"condition": "none"},
        "labels": {HOOK_INHERITS_LABEL: ",".join(reported)},
    }
    placement = require_compose_map(service.get("deploy"), f"services.{name}.deploy").get("placement")
    if placement:
        job["deploy"]["placement"] = placement
    return job


def _select_inherited(service: Entry, hook: Entry) -> Entry:
    inherited = {key: service[key] for key in _INHERITED_KEYS if service.get(key) is not None}
    if "networks" in hook:
        inherited.pop("network_mode", None)
    if "network_mode" in hook:
        inherited.pop("networks", None)

    networks = inherited.get("networks")
    if isinstance(networks, dict):
        inherited["networks"] = {name: _select_network_options(options) for name, options in networks.items()}
    return inherited


def _select_network_options(options: Any) -> Entry:
    return {key: options[key] for key in _INHERITED_NETWORK_KEYS if isinstance(options, dict) and key in options}


def _fingerprint(service: Entry) -> str:
    """Return a short hash of the settings that rerun all hooks, even one that overrides them."""
    settings = json.dumps([service.get(key) for key in _FINGERPRINT_KEYS], default=str)
    return hashlib.sha256(settings.encode()).hexdigest()[:8]
