"""Redacts the fields that can hold secrets, whatever their values are. Names of variables and options are kept.

Fields declare what is masked (common/model/policy.py). A declaration applies to its JSON key at any depth and in any spelling, so it
also covers the same setting in a container, an image or a compose project. In driver options and compose projects, users choose the
keys, so only the values of allowlisted keys are shown.

common/api/response_masking.py applies this to all responses to the view role.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Any

import msgspec

from common.masking import MASK, mask_credentials, mask_url_query
from common.model import ConfigSpec, NodeDescription, ServiceSpec, VolumePlacementSpec
from common.model.container import HostConfig
from common.model.policy import Mask, declared_fields
from common.model.web import WebConfig
from common.notation.renamed import ROUTE_KEYS
from common.notation.web import ROUTE_SETTINGS, WEB_LABEL

_ROOT_TYPES = (ServiceSpec, VolumePlacementSpec, ConfigSpec, HostConfig, NodeDescription, WebConfig)
_CREDENTIAL_KEYS = re.compile(r"data|.*(passw|token|credential).*", re.IGNORECASE)  # for keys that no field declares
_TRAEFIK_MIDDLEWARE_LABEL = re.compile(r"traefik\.\w+\.middlewares\.", re.IGNORECASE)  # these hold users and headers
_SAFE_OPTIONS = re.compile(
    r"(cache-)?(max-size|max-file|compress|disabled)|max-buffer-size|mode|size|type|encrypted|com\.docker\.network\..+"
)
_SAFE_COMPOSE_KEY_LIST = """
attach attachable blkio_config cap_add cap_drop cgroup cgroup_parent command configs container_name cpu_count cpu_percent cpu_period
cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset depends_on deploy device_cgroup_rules devices dns dns_opt dns_search
domainname driver driver_opts enable_ipv4 enable_ipv6 entrypoint environment expose external external_links extra_hosts file gpus
group_add healthcheck hostname image init internal ipam ipc isolation labels links logging mac_address mem_limit mem_reservation
mem_swappiness memswap_limit name network_mode networks oom_kill_disable oom_score_adj pid pids_limit platform ports post_start
pre_start pre_stop privileged profiles pull_policy read_only restart runtime scale secrets security_opt shm_size stdin_open
stop_grace_period stop_signal storage_opt sysctls template_driver tmpfs tty ulimits umask user userns_mode uts volumes
volumes_from working_dir
"""
_SAFE_COMPOSE_KEYS = frozenset(_SAFE_COMPOSE_KEY_LIST.split())  # in the objects of a compose project
# Matches a step in an image's history that sets variables.
_HISTORY_VARIABLES = re.compile(r"(\b(?:ENV|ARG)\s+[^\s=]+|\|\d+ [^\s=]+)[\s=].*", re.DOTALL)


def without_secrets(value: Any) -> Any:
    match value:
        case str():
            return mask_credentials(value)
        case dict():
            return {name: _redact_field(name, part) for name, part in value.items()}
        case list():
            return [without_secrets(part) for part in value]
    return value


def _redact_field(name: str, value: Any) -> Any:
    match name, value:
        case "Project", dict():
            return {section: _redact_compose_section(objects) for section, objects in value.items()}
        case "LogConfig", {"Config": dict(options)}:
            return {**value, "Config": _redact_options(options)}
        case "Attributes", dict():  # an event's include the labels of its object
            return _redact_labels(value)
        case "annotations", dict():  # of an image's manifest, not of a container
            return without_secrets(value)
        case "CreatedBy" | "Description", str():
            return _redact_history_step(value)
        case "OnBuild", list():
            return [_redact_history_step(step) for step in value]
    return _apply_declared_mask(name, value)


def _apply_declared_mask(name: str, value: Any) -> Any:
    """Redact a field as the model declares, or if its name suggests a credential."""
    match _declared_mask(name), value:
        case Mask.ALL, str() if value:
            return MASK
        case Mask.ALL, list():
            return [MASK] * len(value)
        case Mask.VALUES, dict():
            return dict.fromkeys(value, MASK)
        case Mask.VALUES, list():
            return [_mask_after("=", item) for item in value]
        case Mask.PASSWORDS, list():
            return [_mask_after(":", item) for item in value]
        case Mask.OPTIONS, dict():
            return _redact_options(value)
        case Mask.URL_QUERY, str():
            return mask_url_query(value)
        case Mask.LABELS, dict():
            return _redact_labels(value)
        case Mask.LABELS, list():
            return [
                _mask_after("=", item) if _is_secret_label(str(item).partition("=")[0]) else without_secrets(item)
                for item in value
            ]
        case _, str() if value and _CREDENTIAL_KEYS.fullmatch(name):
            return MASK
    return without_secrets(value)


def _declared_mask(key: str) -> Mask | None:
    return _masks_by_key().get(key.lower().replace("_", ""))


@cache
def _masks_by_key() -> dict[str, Mask]:
    masks = dict(pair for kind in _ROOT_TYPES for pair in _find_masks(kind))
    return masks | {"environment": masks["env"]}  # the compose spelling


def _find_masks(kind: type[msgspec.Struct]) -> Iterator[tuple[str, Mask]]:
    for field in declared_fields(kind):
        if field.policy.mask:
            yield field.key.lower(), field.policy.mask
        if field.struct:
            yield from _find_masks(field.struct)


def _redact_labels(labels: dict[str, Any]) -> dict[str, Any]:
    return {label: MASK if _is_secret_label(label) else _redact_field(label, text) for label, text in labels.items()}


def _is_secret_label(label: str) -> bool:
    if label.startswith(f"{WEB_LABEL}."):
        setting = ROUTE_KEYS.current_name(label.removeprefix(f"{WEB_LABEL}.").replace("-", "_").partition(".")[0])
        return setting not in ROUTE_SETTINGS or _declared_mask(ROUTE_SETTINGS[setting][0]) is not None
    return bool(_TRAEFIK_MIDDLEWARE_LABEL.match(label) or _CREDENTIAL_KEYS.fullmatch(label))


def _mask_after(separator: str, item: Any) -> str:
    return f"{item.partition(separator)[0]}{separator}{MASK}" if isinstance(item, str) else MASK


def _redact_history_step(text: str) -> str:
    return _HISTORY_VARIABLES.sub(rf"\1={MASK}", mask_credentials(text))


def _redact_options(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value if _SAFE_OPTIONS.fullmatch(name) else MASK for name, value in options.items()}


def _redact_compose_section(section: dict[str, dict[str, Any]]) -> dict[str, Any]:
    return {
        name: {key: _redact_field(key, value) if key in _SAFE_COMPOSE_KEYS else MASK for key, value in entry.items()}
        for name, entry in section.items()
    }
