"""Redacts potentially secret values from all responses to the view role. Names of variables and options are kept.

In driver options and compose projects, users choose the keys, so only the values of allowlisted keys are shown.
"""

from __future__ import annotations

import asyncio
import re
from typing import Any

import msgspec
from aiohttp import web

from common.auth.caller import VIEW, Caller
from common.masking import mask_credentials

MASK = "***"
_MAX_INLINE_SIZE = 1 << 18  # bytes; larger responses are redacted off the event loop
_ENV_KEYS = frozenset({"env", "environment"})
_SECRET_KEYS = re.compile(r"data|.*(passw|token|credential).*", re.IGNORECASE)  # config data and credentials
_OPTION_MAP_KEYS = frozenset({"options", "driveropts", "driver_opts", "storageopt", "storage_opt"})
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
stop_grace_period stop_signal storage_opt sysctls template_driver tmpfs tty ulimits user userns_mode uts volumes volumes_from
working_dir
"""
_SAFE_COMPOSE_KEYS = frozenset(_SAFE_COMPOSE_KEY_LIST.split())  # in the objects of a compose project
# Matches a step in an image's history that sets variables.
_HISTORY_VARIABLES = re.compile(r"(\b(?:ENV|ARG)\s+[^\s=]+|\|\d+ [^\s=]+)[\s=].*", re.DOTALL)
_decode, _encode = msgspec.json.decode, msgspec.json.encode


async def redact_response(response: web.StreamResponse, caller: Caller) -> web.StreamResponse:
    if caller.role != VIEW or not isinstance(response, web.Response) or response.content_type != "application/json":
        return response
    if body := response.body:
        assert isinstance(body, bytes)
        response.body = (
            await asyncio.to_thread(_redact_json, body) if len(body) > _MAX_INLINE_SIZE else _redact_json(body)
        )
    return response


def _redact_json(body: bytes) -> bytes:
    return _encode(without_secrets(_decode(body)))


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
        case "CreatedBy" | "Description", str():
            return _redact_history_step(value)
        case "OnBuild", list():
            return [_redact_history_step(step) for step in value]
    if name.lower() in _ENV_KEYS:
        return _redact_variables(value)
    if name.lower() in _OPTION_MAP_KEYS and isinstance(value, dict):
        return _redact_options(value)
    if isinstance(value, str) and value and _SECRET_KEYS.fullmatch(name):
        return MASK
    return without_secrets(value)


def _redact_history_step(text: str) -> str:
    return _HISTORY_VARIABLES.sub(rf"\1={MASK}", mask_credentials(text))


def _redact_options(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value if _SAFE_OPTIONS.fullmatch(name) else MASK for name, value in options.items()}


def _redact_compose_section(section: dict[str, dict[str, Any]]) -> dict[str, Any]:
    return {
        name: {key: _redact_field(key, value) if key in _SAFE_COMPOSE_KEYS else MASK for key, value in entry.items()}
        for name, entry in section.items()
    }


def _redact_variables(variables: Any) -> Any:
    """Mask the values of ["NAME=value"] or, as in compose files, {"NAME": "value"}."""
    match variables:
        case dict():
            return dict.fromkeys(variables, MASK)
        case list():
            return [f"{text.partition('=')[0]}={MASK}" if isinstance(text, str) else MASK for text in variables]
    return variables
