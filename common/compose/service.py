"""A compose service → the ServiceSpec: its container, and what `deploy` says."""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import Any

import msgspec

from common.compose import container
from common.compose.attachments import attachments, own_network
from common.compose.beyond import OWN
from common.compose.container import container_spec
from common.compose.dependencies import dependencies
from common.compose.develop import triggers
from common.compose.faults import Fault
from common.compose.keys import check_keys, check_map, with_own
from common.compose.names import IMAGE, Names, is_as_project
from common.compose.ports import ports
from common.compose.resources import KEYS as AMOUNTS
from common.compose.resources import resources
from common.compose.schedule import schedule
from common.compose.unkept import LEFT_OUT, REFUSED, leave_out, refuse
from common.compose.values import (
    Reader,
    decimal,
    duration,
    each,
    entries,
    fields,
    labels,
    read,
    switch,
    text,
    texts,
    unsigned,
)
from common.compose.web import web_addresses
from common.homes import contested
from common.model.service import ServiceMode
from common.model.shared import Mount
from common.notation import autoscale
from common.notation.policies import parse_restart
from common.notation.ports import parse_exposed
from common.notation.rollouts import parse_then, with_defaults

Spec = dict[str, Any]
PLACE = "x-shoal-place"  # {"id": of the node that the service needs, "reason": why}
_DEPLOY = (
    *("mode", "replicas", "endpoint_mode", "labels", "placement", "resources"),
    *("restart_policy", "update_config", "rollback_config", "autoscale"),
)
_ROLLOUT: dict[str, tuple[str, Reader]] = {
    "parallelism": ("Parallelism", unsigned),
    "delay": ("Delay", duration),
    "failure_action": ("FailureAction", text),
    "monitor": ("Monitor", duration),
    "max_failure_ratio": ("MaxFailureRatio", decimal),
    "order": ("Order", text),
}
_CANARY: dict[str, tuple[str, Reader]] = {
    "canary": ("Tasks", unsigned),
    "then": ("Quiet", lambda value, where: read(parse_then, value, where)),
}
_AUTOSCALE: dict[str, tuple[str, Reader]] = {
    key: (field, partial(read, parse)) for key, (field, parse) in autoscale.KEYS.items()
}
_RESTART: dict[str, tuple[str, Reader]] = {
    "condition": ("Condition", text),
    "delay": ("Delay", duration),
    "max_attempts": ("MaxAttempts", unsigned),
    "window": ("Window", duration),
}
_CONDITIONS = {"always": "any", "unless-stopped": "any", "on-failure": "on-failure"}
_KEYS = {
    *(*container.KEYS, *AMOUNTS, *REFUSED, *LEFT_OUT),
    *(
        "attach",
        "depends_on",
        "deploy",
        "expose",
        "network_mode",
        "logging",
        "mac_address",
        "networks",
        "platform",
        "ports",
        "profiles",
        "restart",
        "scale",
    ),
}


def service_spec(name: str, service: Spec, names: Names) -> Spec:
    """Raises Fault for what is wrong or not supported, with its place."""
    where = f"services.{name}"
    check_keys(service, _KEYS, where)
    refuse(service, REFUSED, where)
    triggers(service.get("develop"), f"{where}.develop")
    leave_out(service, names, where)
    deploy = with_own(check_keys(service.get("deploy"), _DEPLOY, f"{where}.deploy"), ("autoscale",))
    own = check_map(service.get(OWN), f"{where}.{OWN}")
    times = schedule(own.get("schedule"), f"{where}.{OWN}.schedule")
    spec: Spec = {
        "Name": names.scoped(name),
        "Labels": {
            **labels(deploy.get("labels"), f"{where}.deploy.labels"),
            **names.labels,
            IMAGE: text(service.get("image"), f"{where}.image"),
        },
        "TaskTemplate": {
            "ContainerSpec": container_spec(service, names, where),
            "Networks": attachments(name, service, names, where),
            **_template(deploy, service, names, where, awaited=name in names.waiting.awaited),
        },
        "Mode": _mode(deploy, service.get("scale"), f"{where}.deploy", "replicated-job" if times else "replicated"),
        "EndpointSpec": _endpoint(deploy, service, names, where),
    }
    if times:
        spec["Schedule"] = times
    if web := web_addresses(own.get("web"), names, f"{where}.{OWN}.web"):
        spec["Web"] = web
    if own.get("one_by_one") is not None and switch(own["one_by_one"], f"{where}.{OWN}.one_by_one"):
        spec["OneByOne"] = True
    if deploy.get("autoscale") is not None:
        given = check_keys(deploy["autoscale"], _AUTOSCALE, f"{where}.deploy.autoscale")
        spec["Autoscale"] = fields(given, _AUTOSCALE, f"{where}.deploy.autoscale")
    if needs := dependencies(name, service.get("depends_on"), names, where):
        spec["DependsOn"] = needs
    each(service.get("expose"), f"{where}.expose", lambda port, at: read(parse_exposed, port, at) if port else [])
    for key, field in (("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")):
        if deploy.get(key) is not None:
            more = () if key == "rollback_config" else (*_CANARY,)
            given = with_own(check_keys(deploy[key], (*_ROLLOUT, *more), f"{where}.deploy.{key}"), more)
            spec[field] = fields(given, _ROLLOUT, f"{where}.deploy.{key}")
            if canary := fields(given, _CANARY, f"{where}.deploy.{key}"):
                if "Tasks" not in canary:
                    raise Fault(f"{where}.deploy.{key}.then", "canary is needed, too: how many tasks are updated first")
                spec["Canary"] = canary
    with_defaults(spec)
    _alone(spec, service, names, where)
    if not service.get("image"):  # last: whoever asks for all faults can do nothing about a key that is not there
        raise Fault(where, "image is required", at=f"{where}.image")
    return spec


def _alone(spec: Spec, service: Spec, names: Names, where: str) -> None:
    """Two tasks never write to one volume, and with docker compose the new one has the old one's anonymous volumes."""
    mounts = [mount for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()) if mount["Type"] == "volume"]
    anonymous = next((mount["Target"] for mount in mounts if not mount.get("Source")), "")
    for key, field in (("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")):
        if spec.get(field, {}).get("Order") != "start-first" or not is_as_project(service):
            continue
        if named := _written(spec, mounts):
            raise Fault(
                f"{where}.deploy.{key}.order",
                f"with start-first, two tasks would write to volume {named} at once: write stop-first, mount it read-only, "
                "or give it `x-shoal: {empty: allowed}` if it is a cache",
            )
        if anonymous:
            spec[field]["Order"] = "stop-first"
            note = f"{where}: updated stop-first, because two tasks cannot share the anonymous volume at {anonymous}"
            names.notes += [] if note in names.notes else [note]


def _written(spec: Spec, mounts: list[Spec]) -> str:
    """The volume for which managers would refuse start-first; else ""."""
    found = contested(msgspec.convert(spec["Mode"], ServiceMode), msgspec.convert(mounts, list[Mount]))
    return next((mount.source for mount in found), "")


def _mode(deploy: Spec, scale: Any, where: str, default: str) -> Spec:
    mode = text(deploy.get("mode"), f"{where}.mode") or default
    replicas = scale if deploy.get("replicas") is None else deploy["replicas"]
    if mode in ("global", "global-job"):
        if replicas is not None:
            raise Fault(where, "replicas can only be used with replicated or replicated-job mode")
        return {"GlobalJob" if mode == "global-job" else "Global": {}}
    count = 1 if replicas is None else unsigned(replicas, f"{where}.replicas")
    if mode == "replicated":
        return {"Replicated": {"Replicas": count}}
    if mode == "replicated-job":
        return {"ReplicatedJob": {"MaxConcurrent": count, "TotalCompletions": count}}
    raise Fault(f"{where}.mode", f"unknown mode {mode!r}: use replicated, global, replicated-job or global-job")


def _template(deploy: Spec, service: Spec, names: Names, where: str, *, awaited: bool) -> Spec:
    template = {
        "Resources": resources(deploy.get("resources"), service, where),
        "RestartPolicy": _restart(deploy.get("restart_policy"), service.get("restart"), where, awaited=awaited),
        "Placement": {
            **_placement(deploy.get("placement"), service.get("platform"), where),
            **_pin(service.get(PLACE)),
        },
    }
    logging = check_keys(service.get("logging"), ("driver", "options"), f"{where}.logging")
    if logging:
        options = labels(logging.get("options"), f"{where}.logging.options")
        template["LogDriver"] = {"Name": text(logging.get("driver"), f"{where}.logging.driver"), "Options": options}
    return {name: value for name, value in template.items() if value}


def _restart(value: Any, short: Any, where: str, *, awaited: bool) -> Spec:
    """The policy of `deploy`, or what `restart` says where that has none. One whose end others wait for must be able to end."""
    if value is not None:
        place = f"{where}.deploy.restart_policy"
        return fields(check_keys(value, _RESTART, place), _RESTART, place)
    if short is None:
        return {"Condition": "on-failure"} if awaited else {}
    # "no" was written without quotes often enough: it is a text, but false is not.
    policy = read(parse_restart, "no" if short is False else short, f"{where}.restart")
    if policy["Name"] not in _CONDITIONS:
        return {"Condition": "none"} if awaited else {}
    attempts = policy.get("MaximumRetryCount")
    return {"Condition": _CONDITIONS[policy["Name"]], **({"MaxAttempts": attempts} if attempts else {})}


def _pin(given: Any) -> Spec:
    """The node on which folders of the service are, as whoever normalized the file found it."""
    if not isinstance(given, dict):
        return {}
    return {"Pinned": {"NodeID": given["id"], "Reason": given["reason"]}}


def _placement(value: Any, platform: Any, where: str) -> Spec:
    place = f"{where}.deploy.placement"
    given = check_keys(value, ("constraints", "preferences", "max_replicas_per_node"), place)
    placement: Spec = {}
    if given.get("constraints"):
        placement["Constraints"] = texts(given["constraints"], f"{place}.constraints")
    if given.get("preferences"):
        found = [check_keys(p, ("spread",), f"{place}.preferences") for p in entries(given["preferences"], place)]
        spreads = [text(preference.get("spread"), f"{place}.preferences") for preference in found]
        placement["Preferences"] = [{"Spread": {"SpreadDescriptor": spread}} for spread in spreads]
    if given.get("max_replicas_per_node"):
        placement["MaxReplicas"] = unsigned(given["max_replicas_per_node"], f"{place}.max_replicas_per_node")
    if platform:
        system, _, architecture = text(platform, f"{where}.platform").partition("/")
        placement["Platforms"] = [{"OS": system, "Architecture": architecture.partition("/")[0]}]
    return placement


def _endpoint(deploy: Spec, service: Spec, names: Names, where: str) -> Spec:
    place = f"{where}.ports"
    given = each(service.get("ports"), place, ports)
    if given and own_network(service):
        names.notes.append(f"Ignoring {place}: with network_mode {service['network_mode']} there is nothing to publish")
        given = []
    found = sorted(chain.from_iterable(given), key=lambda port: int(port.get("PublishedPort", 0)))
    mode = text(deploy.get("endpoint_mode"), f"{where}.deploy.endpoint_mode").lower()
    return {**({"Mode": mode} if mode else {}), "Ports": found}
