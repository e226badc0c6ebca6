"""Translates compose keys that have no equivalent in Docker services. They become Shoal extension fields of the ContainerSpec.

The `docker` CLI does not know these fields, so managers preserve them when it updates a service (manager/api/services/docker_clients.py).
"""

from __future__ import annotations

from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.names import EXTENSION_KEY, SHARED_NETWORK_KEY
from common.compose.values import (
    ValueParser,
    as_bool,
    as_command,
    as_duration,
    as_int,
    as_key_value_map,
    as_labels,
    as_list,
    as_size,
    as_str,
    as_str_list,
    as_uint,
    parse_compose_value,
    parse_each,
    translate_keys_to_api_fields,
)
from common.model.service import CONTINUE, REPLACE
from common.notation.devices import parse_device_or_cdi_name
from common.notation.renamed import SERVICE_KEYS
from common.notation.signals import parse_catchable_signal

Spec = dict[str, Any]
PULL_POLICY_BY_NAME = {
    "always": "always",
    "never": "never",
    "missing": "missing",
    "if_not_present": "missing",
    "build": "missing",
}
_PERIODIC_PULL_POLICIES = ("refresh", "daily", "weekly", "every_")


def _micros(value: Any, where: str) -> int:
    """Parse a number of microseconds or a duration, and return microseconds."""
    return as_int(value, where) if as_str(value, where).isdigit() else as_duration(value, where) // 1000


def _pull_policy(value: Any, where: str) -> str:
    """Parse a pull policy. Periodic policies become `always`, so each task checks the registry."""
    policy = as_str(value, where)
    if policy.startswith(_PERIODIC_PULL_POLICIES):
        return "always"
    if policy not in PULL_POLICY_BY_NAME:
        raise ComposeError(
            where, f"unknown policy {policy!r}: use {', '.join(PULL_POLICY_BY_NAME)}, daily, weekly or every_12h"
        )
    return PULL_POLICY_BY_NAME[policy]


def _hooks(value: Any, where: str) -> list[Spec]:
    return parse_each(value, where, parse_lifecycle_hook)


def parse_lifecycle_hook(value: Any, where: str) -> Spec:
    entry = check_compose_keys(value, ("command", *_HOOK_FIELDS, "environment"), where)
    command = as_command(entry.get("command"), f"{where}.command")
    if not command:
        raise ComposeError(where, "command is required", at=f"{where}.command")
    hook: Spec = {"Command": command, **translate_keys_to_api_fields(entry, _HOOK_FIELDS, where)}
    env = [
        f"{name}={value or ''}"
        for name, value in as_key_value_map(entry.get("environment"), f"{where}.environment").items()
    ]
    return {**hook, "Env": env} if env else hook


_HOOK_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "user": ("User", as_str),
    "privileged": ("Privileged", as_bool),
    "working_dir": ("WorkingDir", as_str),
}


def _unhealthy_action(value: Any, where: str) -> str:
    if (action := as_str(value, where)) not in ("", REPLACE, CONTINUE):
        raise ComposeError(where, f"unknown action {action!r}: use {REPLACE} or {CONTINUE}")
    return action


_EXTENSION_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "on_change": ("OnChange", lambda value, where: parse_compose_value(parse_catchable_signal, value, where)),
    "on_unhealthy": ("OnUnhealthy", _unhealthy_action),
}
SIMPLE_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "domainname": ("Domainname", as_str),
    "privileged": ("Privileged", as_bool),
    "shm_size": ("ShmSize", as_size),
    "ipc": ("IpcMode", as_str),
    "pid": ("PidMode", as_str),
    "userns_mode": ("UsernsMode", as_str),
    "uts": ("UTSMode", as_str),
    "cgroup": ("CgroupnsMode", as_str),
    "runtime": ("Runtime", as_str),
    "annotations": ("Annotations", as_labels),
    "security_opt": ("SecurityOpt", as_str_list),
    "device_cgroup_rules": ("DeviceCgroupRules", as_str_list),
    "cpu_shares": ("CpuShares", as_int),
    "cpu_period": ("CpuPeriod", _micros),
    "cpu_quota": ("CpuQuota", _micros),
    "cpu_rt_period": ("CpuRealtimePeriod", _micros),
    "cpu_rt_runtime": ("CpuRealtimeRuntime", _micros),
    "cpuset": ("CpusetCpus", as_str),
    "oom_kill_disable": ("OomKillDisable", as_bool),
    "container_name": ("ContainerName", as_str),
    "pull_policy": ("PullPolicy", _pull_policy),
    "post_start": ("PostStart", _hooks),
    "pre_stop": ("PreStop", _hooks),
}
SERVICE_EXTENSION_KEYS = (*_EXTENSION_FIELDS, "ordered_start", "ready_timeout", "schedule", "web")
KEYS = {*SIMPLE_FIELDS, "blkio_config", "devices", "external_links", "gpus", "links", "pull_refresh_after"}


def translate_extensions(service: Spec, where: str) -> Spec:
    """Return the extension fields that the service sets. Raises ComposeError."""
    devices = parse_each(service.get("devices"), f"{where}.devices", _device)
    fields = {
        **translate_keys_to_api_fields(service, SIMPLE_FIELDS, where),
        **translate_keys_to_api_fields(
            check_compose_keys(
                service.get(EXTENSION_KEY),
                (*SERVICE_EXTENSION_KEYS, SHARED_NETWORK_KEY),
                f"{where}.{EXTENSION_KEY}",
                SERVICE_KEYS,
            ),
            _EXTENSION_FIELDS,
            f"{where}.{EXTENSION_KEY}",
        ),
        **_block_io(service.get("blkio_config"), f"{where}.blkio_config"),
        "Devices": [device for device in devices if "PathOnHost" in device],
        "DeviceRequests": [
            *(device for device in devices if "PathOnHost" not in device),
            *_gpus(service.get("gpus"), f"{where}.gpus"),
            *_reserved_devices(service.get("deploy"), f"{where}.deploy"),
        ],
        "Links": [
            link for key in ("links", "external_links") for link in as_str_list(service.get(key), f"{where}.{key}")
        ],
    }
    return {name: value for name, value in fields.items() if value not in (None, "", [], {}, 0, False)}


def _device(value: Any, where: str) -> Spec:
    if isinstance(value, dict):
        entry = check_compose_keys(value, ("source", "target", "permissions"), where)
        if "=" in (source := as_str(entry.get("source"), f"{where}.source")):
            return parse_compose_value(parse_device_or_cdi_name, source, where)
        parts = (source, entry.get("target") or source, entry.get("permissions") or "rwm")
        value = ":".join(as_str(part, where) for part in parts)
    return parse_compose_value(parse_device_or_cdi_name, value, where)


_REQUEST_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "driver": ("Driver", as_str),
    "device_ids": ("DeviceIDs", as_str_list),
    "options": ("Options", as_labels),
}


def _gpus(value: Any, where: str) -> list[Spec]:
    if value == "all":
        return [{"Count": -1, "Capabilities": [["gpu"]]}]
    return parse_each(value, where, lambda item, at: _device_request(item, ["gpu"], at))


def _reserved_devices(deploy: Any, where: str) -> list[Spec]:
    """Parse deploy.resources.reservations.devices. The surrounding keys are parsed in common/compose/resources.py."""
    node = deploy
    for key in ("resources", "reservations", "devices"):
        node, where = node.get(key) if isinstance(node, dict) else None, f"{where}.{key}"
    return parse_each(node, where, lambda item, at: _device_request(item, [], at))


def _device_request(value: Any, capabilities: list[str], where: str) -> Spec:
    entry = check_compose_keys(value, (*_REQUEST_FIELDS, "capabilities", "count"), where)
    required = [*dict.fromkeys((*as_str_list(entry.get("capabilities"), f"{where}.capabilities"), *capabilities))]
    count = as_str(entry.get("count"), f"{where}.count")
    if count and entry.get("device_ids"):
        raise ComposeError(where, "count and device_ids are mutually exclusive", at=f"{where}.count")
    number = 0 if entry.get("device_ids") else -1 if count in ("", "all") else as_int(count, f"{where}.count")
    return {"Count": number, "Capabilities": [required], **translate_keys_to_api_fields(entry, _REQUEST_FIELDS, where)}


_WEIGHT: dict[str, tuple[str, ValueParser]] = {"path": ("Path", as_str), "weight": ("Weight", as_int)}
_BYTES: dict[str, tuple[str, ValueParser]] = {"path": ("Path", as_str), "rate": ("Rate", as_size)}
_OPERATIONS: dict[str, tuple[str, ValueParser]] = {"path": ("Path", as_str), "rate": ("Rate", as_uint)}
_BLOCK_IO = {
    "weight_device": ("BlkioWeightDevice", _WEIGHT),
    "device_read_bps": ("BlkioDeviceReadBps", _BYTES),
    "device_write_bps": ("BlkioDeviceWriteBps", _BYTES),
    "device_read_iops": ("BlkioDeviceReadIOps", _OPERATIONS),
    "device_write_iops": ("BlkioDeviceWriteIOps", _OPERATIONS),
}


def _block_io(value: Any, where: str) -> Spec:
    entry = check_compose_keys(value, ("weight", *_BLOCK_IO), where)
    fields: Spec = translate_keys_to_api_fields(entry, {"weight": ("BlkioWeight", as_int)}, where)
    for key, (name, table) in _BLOCK_IO.items():
        path = f"{where}.{key}"
        items = [check_compose_keys(item, table, path) for item in as_list(entry.get(key), path)]
        fields[name] = [translate_keys_to_api_fields(item, table, path) for item in items]
    return fields
