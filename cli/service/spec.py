"""Builds a ServiceSpec from the options of `create` or `update`. Makes no API calls, so names are not resolved to IDs."""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import Any, NamedTuple

import click

from cli.flags.field import build_request_body, set_dotted_path
from cli.flags.typed import read_options
from cli.flags.usage import as_usage_error
from cli.run import health
from cli.service.collections import LIST_OPTIONS, MAP_OPTIONS, SpecListOption, SpecMapOption, get_dotted_path
from cli.service.scalars import CONTAINER_SPEC, HEALTHCHECK_SPEC
from common.notation.pairs import collect_environment
from common.notation.rollouts import remove_disabled_canary

Spec = dict[str, Any]
MODES = ("replicated", "global", "replicated-job", "global-job")


class ServiceFlags(NamedTuple):
    """Holds the options of `service create` and `service update` that no table maps to the spec."""

    cap_add: tuple[str, ...]
    cap_drop: tuple[str, ...]
    image: str | None
    max_concurrent: int | None
    no_resolve_image: bool
    replicas: int | None
    schedule: str | None
    env_file: Sequence[str] = ()
    force: bool = False
    mode: str | None = None
    words: Sequence[str] = ()


def build_service_spec(ctx: click.Context) -> Spec:
    """Build the spec for `service create`. Raises UsageError if options conflict."""
    flags = read_options(ServiceFlags, ctx.params)
    spec = build_request_body(ctx)
    set_dotted_path(spec, f"{CONTAINER_SPEC}.Image", flags.image)
    with as_usage_error():
        for entry in (*LIST_OPTIONS, *MAP_OPTIONS):
            entry.change(spec, _option_values(entry, flags, ctx.params[entry.name]))
        health.apply_healthcheck_flags(read_options(health.HealthFlags, ctx.params), spec, HEALTHCHECK_SPEC)
        spec["Mode"] = _build_mode(flags)
    for key, values in (("CapabilityAdd", flags.cap_add), ("CapabilityDrop", flags.cap_drop), ("Args", flags.words)):
        if values:
            set_dotted_path(spec, f"{CONTAINER_SPEC}.{key}", list(values))
    remove_disabled_canary(spec)
    return spec


def _option_values(entry: SpecListOption | SpecMapOption, flags: ServiceFlags, values: Any) -> Any:
    """Return an option's items. For --env, include env files, and look up bare names in this process's environment."""
    if entry.flag != "env":
        return values
    texts = [item for items in values for item in items]
    variables = collect_environment(flags.env_file, texts)
    return [variables] if variables else []


def _build_mode(flags: ServiceFlags) -> Spec:
    kind = flags.mode or ("replicated-job" if flags.schedule else "replicated")
    replicas, concurrency = flags.replicas, flags.max_concurrent
    if concurrency is not None and kind != "replicated-job":
        raise ValueError("max-concurrent can only be specified with replicated-job mode")
    if replicas is not None and kind.startswith("global"):
        raise ValueError(f"replicas can only be used with replicated or replicated-job mode, not with {kind}")
    if kind == "global":
        return {"Global": {}}
    if kind == "global-job":
        return {"GlobalJob": {}}
    count = 1 if replicas is None else replicas
    if kind == "replicated":
        return {"Replicated": {"Replicas": count}}
    return {
        "ReplicatedJob": {"MaxConcurrent": count if concurrency is None else concurrency, "TotalCompletions": count}
    }


def apply_update_options(old: Spec, ctx: click.Context) -> Spec:
    """Return a copy of `old` with the options of `service update` applied. Raises UsageError."""
    flags = read_options(ServiceFlags, ctx.params)
    spec = copy.deepcopy(old)
    _deep_merge(spec, build_request_body(ctx))
    with as_usage_error():
        for entry in (*LIST_OPTIONS, *MAP_OPTIONS):
            added, removed = ctx.params[f"{entry.name}_add"], ctx.params[f"{entry.name}_rm"]
            entry.change(spec, _option_values(entry, flags, added), removed)
        _update_healthcheck(read_options(health.HealthFlags, ctx.params), spec)
        set_replicas(spec, flags.replicas, flags.max_concurrent)
    _update_capabilities(spec, "cap_add", flags.cap_add)
    _update_capabilities(spec, "cap_drop", flags.cap_drop)
    if flags.schedule == "":
        spec["Schedule"] = None
    if flags.force:
        set_dotted_path(spec, "TaskTemplate.ForceUpdate", (get_dotted_path(spec, "TaskTemplate.ForceUpdate") or 0) + 1)
    remove_disabled_canary(spec)
    return spec


def _deep_merge(spec: Spec, changes: Spec) -> None:
    for key, value in changes.items():
        if isinstance(value, dict):
            if spec.get(key) is None:
                spec[key] = {}
            _deep_merge(spec[key], value)
        else:
            spec[key] = value


def _update_healthcheck(flags: health.HealthFlags, spec: Spec) -> None:
    if flags.no_healthcheck:
        set_dotted_path(spec, CONTAINER_SPEC, {"Healthcheck": {}})
    elif flags.health_cmd is not None and (get_dotted_path(spec, f"{HEALTHCHECK_SPEC}.Test") or [])[:1] == ["NONE"]:
        set_dotted_path(spec, f"{HEALTHCHECK_SPEC}.Test", [])
    health.apply_healthcheck_flags(flags, spec, HEALTHCHECK_SPEC)


def _update_capabilities(spec: Spec, name: str, capabilities: tuple[str, ...]) -> None:
    """Apply --cap-add or --cap-drop. A capability in the opposite list is removed from that list instead."""
    path, opposite = f"{CONTAINER_SPEC}.CapabilityAdd", f"{CONTAINER_SPEC}.CapabilityDrop"
    if name == "cap_drop":
        path, opposite = opposite, path
    for capability in capabilities:
        normalized = (
            capability.upper() if capability.upper().startswith(("CAP_", "ALL")) else f"CAP_{capability.upper()}"
        )
        others = get_dotted_path(spec, opposite) or []
        if normalized in others:
            set_dotted_path(spec, opposite, [other for other in others if other != normalized])
        else:
            set_dotted_path(spec, path, sorted({*(get_dotted_path(spec, path) or []), normalized}))


def set_replicas(spec: Spec, replicas: int | None, concurrency: int | None = None) -> None:
    """Set the number of replicas and, for a job, its concurrency. Raises ValueError for a global service."""
    if replicas is None and concurrency is None:
        return
    mode = spec.get("Mode") or {}
    if mode.get("Replicated") is not None and concurrency is None:
        mode["Replicated"]["Replicas"] = replicas
    elif mode.get("ReplicatedJob") is not None:
        if replicas is not None:
            mode["ReplicatedJob"]["TotalCompletions"] = replicas
        if concurrency is not None:
            mode["ReplicatedJob"]["MaxConcurrent"] = concurrency
    else:
        raise ValueError("scale can only be used with replicated or replicated-job mode")
