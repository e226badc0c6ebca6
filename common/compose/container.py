"""Translates a compose service into the ContainerSpec of its tasks."""

from __future__ import annotations

from typing import Any

from common.compose.extensions import KEYS as EXTENSION_KEYS
from common.compose.extensions import translate_extensions
from common.compose.keys import check_compose_keys
from common.compose.mounts import translate_mounts
from common.compose.names import StackContext
from common.compose.service_names import is_pre_start_job
from common.compose.sharing import translate_shared_namespaces, translate_volumes_from
from common.compose.ulimits import translate_ulimits
from common.compose.values import (
    ValueParser,
    as_bool,
    as_command,
    as_duration,
    as_extra_hosts,
    as_file_mode,
    as_int,
    as_key_value_map,
    as_labels,
    as_str,
    as_str_list,
    as_umask,
    parse_compose_value,
    parse_each,
    translate_keys_to_api_fields,
)
from common.notation.policies import normalize_capabilities
from common.notation.service import parse_service_extra_host
from common.notation.web import WEB_LABEL

Spec = dict[str, Any]
_SIMPLE_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "hostname": ("Hostname", as_str),
    "user": ("User", as_str),
    "working_dir": ("Dir", as_str),
    "tty": ("TTY", as_bool),
    "stdin_open": ("OpenStdin", as_bool),
    "read_only": ("ReadOnly", as_bool),
    "stop_signal": ("StopSignal", as_str),
    "stop_grace_period": ("StopGracePeriod", as_duration),
    "init": ("Init", as_bool),
    "isolation": ("Isolation", as_str),
    "group_add": ("Groups", as_str_list),
    "oom_score_adj": ("OomScoreAdj", as_int),
    "umask": ("Umask", as_umask),
    "entrypoint": ("Command", as_command),
    "command": ("Args", as_command),
}
KEYS = {
    *_SIMPLE_FIELDS,
    *EXTENSION_KEYS,
    *(
        "image",
        "environment",
        "labels",
        "healthcheck",
        "cap_add",
        "cap_drop",
    ),
    *("volumes", "tmpfs", "dns", "dns_search", "dns_opt", "extra_hosts", "secrets", "configs", "sysctls", "ulimits"),
}
_HEALTH_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "interval": ("Interval", as_duration),
    "timeout": ("Timeout", as_duration),
    "start_period": ("StartPeriod", as_duration),
    "start_interval": ("StartInterval", as_duration),
    "retries": ("Retries", as_int),
}


def translate_container_spec(service: Spec, names: StackContext, where: str) -> Spec:
    """Build the ContainerSpec. Secrets and configs are referenced by name, without IDs. Raises ComposeError."""
    spec: Spec = {
        "Image": as_str(service.get("image"), f"{where}.image"),
        "Labels": {**_labels(service, where), **names.labels},
        **translate_keys_to_api_fields(service, _SIMPLE_FIELDS, where),
    }
    optional = {
        "Env": _environment(service.get("environment"), f"{where}.environment"),
        "Mounts": translate_mounts(service, names, where),
        "VolumesFrom": translate_volumes_from(service, names, where),
        "Hosts": [
            parse_compose_value(parse_service_extra_host, host, f"{where}.extra_hosts")
            for host in as_extra_hosts(service.get("extra_hosts"), f"{where}.extra_hosts")
        ],
        "Healthcheck": _healthcheck(service.get("healthcheck"), f"{where}.healthcheck"),
        "DNSConfig": _dns(service, where),
        "Secrets": _file_references(service, "Secret", names, where),
        "Configs": _file_references(service, "Config", names, where),
        "Sysctls": as_labels(service.get("sysctls"), f"{where}.sysctls"),
        "Ulimits": translate_ulimits(service.get("ulimits"), f"{where}.ulimits"),
        **_capabilities(service, where),
        **translate_extensions(service, where),
        **translate_shared_namespaces(service, names, where),
    }
    return spec | {name: value for name, value in optional.items() if value}


def _labels(service: Spec, where: str) -> dict[str, str]:
    """A hook inherits its service's labels, including those from files, but must not claim its routes."""
    labels = as_labels(service.get("labels"), f"{where}.labels")
    if not is_pre_start_job(where.removeprefix("services.")):
        return labels
    return {name: text for name, text in labels.items() if not name.lower().startswith(("traefik.", WEB_LABEL))}


def _environment(value: Any, where: str) -> list[str]:
    """Return the sorted variables. A name without a value unsets the image's variable."""
    return sorted(name if text is None else f"{name}={text}" for name, text in as_key_value_map(value, where).items())


def _healthcheck(value: Any, where: str) -> Spec:
    entry = check_compose_keys(value, (*_HEALTH_FIELDS, "test", "disable"), where)
    if as_bool(entry.get("disable"), f"{where}.disable"):
        return {"Test": ["NONE"]}
    check: Spec = translate_keys_to_api_fields(entry, _HEALTH_FIELDS, where)
    test = entry.get("test")
    if test is not None:
        check["Test"] = (
            as_str_list(test, f"{where}.test") if isinstance(test, list) else ["CMD-SHELL", as_str(test, where)]
        )
    return check


def _dns(service: Spec, where: str) -> Spec:
    keys = (("dns", "Nameservers"), ("dns_search", "Search"), ("dns_opt", "Options"))
    return {name: as_str_list(service[key], f"{where}.{key}") for key, name in keys if service.get(key)}


def _capabilities(service: Spec, where: str) -> Spec:
    added, dropped = (as_str_list(service.get(key), f"{where}.{key}") for key in ("cap_add", "cap_drop"))
    add, drop = normalize_capabilities(added, dropped)
    return {"CapabilityAdd": add, "CapabilityDrop": drop}


def _file_references(service: Spec, kind: str, names: StackContext, where: str) -> list[Spec]:
    section = f"{kind.lower()}s"
    path = f"{where}.{section}"
    references = parse_each(service.get(section), path, lambda value, at: _file_reference(value, kind, names, at))
    return sorted(references, key=lambda reference: str(reference[f"{kind}Name"]))


def _file_reference(value: Any, kind: str, names: StackContext, where: str) -> Spec:
    entry = value if isinstance(value, dict) else {"source": as_str(value, where)}
    entry = check_compose_keys(entry, ("source", "target", "uid", "gid", "mode"), where)
    source = as_str(entry.get("source"), f"{where}.source")
    return {
        f"{kind}Name": names.resolve_name(f"{kind.lower()}s", source, where),
        "File": {
            "Name": as_str(entry.get("target"), f"{where}.target") or source,
            "UID": as_str(entry.get("uid"), where) or "0",
            "GID": as_str(entry.get("gid"), where) or "0",
            "Mode": 0o444 if entry.get("mode") is None else as_file_mode(entry["mode"], f"{where}.mode"),
        },
    }
