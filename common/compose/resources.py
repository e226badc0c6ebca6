"""Translates limits and reservations from `deploy.resources` and from the legacy service-level keys."""

from __future__ import annotations

from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.values import ValueParser, as_cpus, as_int, as_list, as_size, as_str, translate_keys_to_api_fields

Spec = dict[str, Any]
_LIMITS: dict[str, tuple[str, ValueParser]] = {
    "cpus": ("NanoCPUs", as_cpus),
    "memory": ("MemoryBytes", as_size),
    "pids": ("Pids", as_int),
}
_RESERVATIONS = {key: _LIMITS[key] for key in ("cpus", "memory")}
_LEGACY_LIMITS = {"cpus": _LIMITS["cpus"], "mem_limit": _LIMITS["memory"], "pids_limit": _LIMITS["pids"]}
_LEGACY_RESERVATIONS = {"mem_reservation": _LIMITS["memory"]}
KEYS = (*_LEGACY_LIMITS, *_LEGACY_RESERVATIONS, "mem_swappiness", "memswap_limit")


def translate_resources(value: Any, service: Spec, where: str) -> Spec:
    """Build ResourceRequirements. Values under `deploy` override the legacy keys."""
    path = f"{where}.deploy.resources"
    entry = check_compose_keys(value, ("limits", "reservations"), path)
    limits = check_compose_keys(entry.get("limits"), _LIMITS, f"{path}.limits")
    reserved = check_compose_keys(
        entry.get("reservations"), (*_RESERVATIONS, "generic_resources", "devices"), f"{path}.reservations"
    )
    resources = {
        "Limits": translate_keys_to_api_fields(service, _LEGACY_LIMITS, where)
        | translate_keys_to_api_fields(limits, _LIMITS, f"{path}.limits"),
        "Reservations": translate_keys_to_api_fields(service, _LEGACY_RESERVATIONS, where)
        | translate_keys_to_api_fields(reserved, _RESERVATIONS, f"{path}.reservations"),
    }
    if reserved.get("generic_resources"):
        resources["Reservations"]["GenericResources"] = _generic_resources(
            reserved["generic_resources"], f"{path}.reservations"
        )
    return {name: amounts for name, amounts in resources.items() if amounts} | _swap(
        service, resources["Limits"], where
    )


def _swap(service: Spec, limits: Spec, where: str) -> Spec:
    """Translate the swap settings. `memswap_limit` is memory plus swap; 0 means unset and -1 unlimited."""
    fields = translate_keys_to_api_fields(service, {"mem_swappiness": ("MemorySwappiness", as_int)}, where)
    text = as_str(service.get("memswap_limit"), f"{where}.memswap_limit")
    if text in ("", "0"):
        return fields
    if text == "-1":
        return {**fields, "SwapBytes": -1}
    memory = limits.get("MemoryBytes", 0)
    if not 0 < memory <= (total := as_size(text, f"{where}.memswap_limit")):
        raise ComposeError(
            f"{where}.memswap_limit", "requires a mem_limit that is no greater, because it limits memory plus swap"
        )
    return {**fields, "SwapBytes": total - memory}


def _generic_resources(value: Any, where: str) -> list[Spec]:
    where = f"{where}.generic_resources"
    items = [check_compose_keys(item, ("discrete_resource_spec",), where) for item in as_list(value, where)]
    specs = [check_compose_keys(item.get("discrete_resource_spec"), ("kind", "value"), where) for item in items]
    return [
        {"DiscreteResourceSpec": {"Kind": as_str(spec.get("kind"), where), "Value": as_int(spec.get("value"), where)}}
        for spec in specs
    ]
