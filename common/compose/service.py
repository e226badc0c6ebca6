"""Translates a compose service, including its `deploy` section, into a ServiceSpec."""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import Any

import msgspec

from common.compose import container
from common.compose.attachments import host_or_none_network_mode, translate_service_networks
from common.compose.container import translate_container_spec
from common.compose.dependencies import translate_dependencies
from common.compose.develop import parse_watch_rules
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map, with_x_aliases
from common.compose.names import (
    DEFAULT_RESTART_LABEL,
    EXTENSION_KEY,
    IMAGE_LABEL,
    NO_AUTOMATIC_ROUTE_LABEL,
    PINNED_NODE_KEY,
    READY_TIMEOUT_LABEL,
    StackContext,
    is_compose_mode,
)
from common.compose.ports import translate_ports
from common.compose.resources import KEYS as RESOURCE_KEYS
from common.compose.resources import translate_resources
from common.compose.runtime_policy import parse_ready_timeout
from common.compose.schedule import translate_schedule
from common.compose.service_names import cluster_service_name, is_pre_start_job, service_key_labels
from common.compose.unsupported import (
    IGNORED_KEYS,
    UNSUPPORTED_SERVICE_KEYS,
    reject_unsupported_service_keys,
    report_ignored_keys,
)
from common.compose.values import (
    ValueParser,
    as_bool,
    as_duration,
    as_float,
    as_labels,
    as_list,
    as_str,
    as_str_list,
    as_uint,
    parse_compose_value,
    parse_each,
    translate_keys_to_api_fields,
)
from common.compose.web import apply_default_route_port, is_web_disabled, translate_web_routes
from common.model.service import ServiceMode
from common.model.shared import Mount
from common.notation import autoscale
from common.notation.policies import parse_restart_policy
from common.notation.ports import parse_expose_flag
from common.notation.renamed import UPDATE_KEYS
from common.notation.rollouts import parse_canary_wait, remove_disabled_canary
from common.specs.volume_placement import single_writer_mounts

Spec = dict[str, Any]
_DEPLOY_KEYS = (
    *("mode", "replicas", "endpoint_mode", "labels", "placement", "resources"),
    *("restart_policy", "update_config", "rollback_config", "autoscale"),
)
_ROLLOUT_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "parallelism": ("Parallelism", as_uint),
    "delay": ("Delay", as_duration),
    "failure_action": ("FailureAction", as_str),
    "monitor": ("Monitor", as_duration),
    "max_failure_ratio": ("MaxFailureRatio", as_float),
    "order": ("Order", as_str),
}
CANARY_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "canary": ("Tasks", as_uint),
    "promote_after": ("Quiet", lambda value, where: parse_compose_value(parse_canary_wait, value, where)),
}
_AUTOSCALE_FIELDS: dict[str, tuple[str, ValueParser]] = {
    key: (field, partial(parse_compose_value, parse)) for key, (field, parse) in autoscale.KEYS.items()
}
_RESTART_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "condition": ("Condition", as_str),
    "delay": ("Delay", as_duration),
    "max_attempts": ("MaxAttempts", as_uint),
    "window": ("Window", as_duration),
}
_RESTART_CONDITIONS = {"always": "any", "unless-stopped": "any", "on-failure": "on-failure"}
_KEYS = {
    *(*container.KEYS, *RESOURCE_KEYS, *UNSUPPORTED_SERVICE_KEYS, *IGNORED_KEYS),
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


def translate_service_spec(name: str, service: Spec, names: StackContext) -> Spec:
    """Build the ServiceSpec. Raises ComposeError for invalid or unsupported settings."""
    where = f"services.{name}"
    check_compose_keys(service, _KEYS, where)
    reject_unsupported_service_keys(service, where)
    parse_watch_rules(service.get("develop"), f"{where}.develop")
    report_ignored_keys(service, names, where)
    deploy = with_x_aliases(check_compose_keys(service.get("deploy"), _DEPLOY_KEYS, f"{where}.deploy"), ("autoscale",))
    extension = require_compose_map(service.get(EXTENSION_KEY), f"{where}.{EXTENSION_KEY}")
    schedule = translate_schedule(extension.get("schedule"), f"{where}.{EXTENSION_KEY}.schedule")
    spec: Spec = {
        "Name": cluster_service_name(names.stack, name),
        "Labels": {
            **as_labels(deploy.get("labels"), f"{where}.deploy.labels"),
            **names.labels,
            **service_key_labels(names.stack, name),
            **_ready_timeout_labels(extension.get("ready_timeout"), f"{where}.{EXTENSION_KEY}.ready_timeout"),
            IMAGE_LABEL: as_str(service.get("image"), f"{where}.image"),
        },
        "TaskTemplate": {
            "ContainerSpec": translate_container_spec(service, names, where),
            "Networks": translate_service_networks(name, service, names, where),
            **_task_template(
                deploy, service, names, where, awaited=name in names.dependency_graph.services_that_must_complete
            ),
        },
        "Mode": _mode(deploy, service.get("scale"), f"{where}.deploy", "replicated-job" if schedule else "replicated"),
        "EndpointSpec": _endpoint(deploy, service, names, where),
    }
    if _has_default_restart_policy(service, deploy):
        spec["Labels"][DEFAULT_RESTART_LABEL] = "true"
    if schedule:
        spec["Schedule"] = schedule
    if is_web_disabled(extension.get("web")):
        spec["Labels"][NO_AUTOMATIC_ROUTE_LABEL] = "true"
    elif web := translate_web_routes(extension.get("web"), names, f"{where}.{EXTENSION_KEY}.web"):
        spec["Web"] = web
    if as_bool(extension.get("ordered_start"), f"{where}.{EXTENSION_KEY}.ordered_start"):
        spec["OneByOne"] = True
    if deploy.get("autoscale") is not None:
        entry = check_compose_keys(deploy["autoscale"], _AUTOSCALE_FIELDS, f"{where}.deploy.autoscale")
        spec["Autoscale"] = translate_keys_to_api_fields(entry, _AUTOSCALE_FIELDS, f"{where}.deploy.autoscale")
    if dependencies := translate_dependencies(name, service.get("depends_on"), names, where):
        spec["DependsOn"] = dependencies
    exposed = parse_each(
        service.get("expose"),
        f"{where}.expose",
        lambda port, at: parse_compose_value(parse_expose_flag, port, at) if port else [],
    )
    apply_default_route_port(spec, {port for ports in exposed for port in ports})
    for key, field in (("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")):
        if deploy.get(key) is not None:
            extra = () if key == "rollback_config" else (*CANARY_FIELDS,)
            entry = check_compose_keys(deploy[key], (*_ROLLOUT_FIELDS, *extra), f"{where}.deploy.{key}", UPDATE_KEYS)
            entry = with_x_aliases(entry, extra)
            spec[field] = translate_keys_to_api_fields(entry, _ROLLOUT_FIELDS, f"{where}.deploy.{key}")
            if canary := translate_keys_to_api_fields(entry, CANARY_FIELDS, f"{where}.deploy.{key}"):
                if "Tasks" not in canary:
                    raise ComposeError(
                        f"{where}.deploy.{key}.promote_after", "requires canary, the number of tasks to update first"
                    )
                spec["Canary"] = canary
    remove_disabled_canary(spec)
    _enforce_single_writer(spec, service, names, where)
    if is_pre_start_job(name):
        _report_unshared_volumes(spec, names, where)
    if not service.get("image"):  # checked last: translate_collecting_errors cannot continue past a missing key
        raise ComposeError(where, "image is required", at=f"{where}.image")
    return spec


def _ready_timeout_labels(value: Any, where: str) -> dict[str, str]:
    if value is None:
        return {}
    seconds = str(as_duration(value, where) // 10**9)
    if parse_ready_timeout(seconds) is None:
        raise ComposeError(where, "must be between 1s and 168h")
    return {READY_TIMEOUT_LABEL: seconds}


def _enforce_single_writer(spec: Spec, service: Spec, names: StackContext, where: str) -> None:
    """Restrict start-first updates for services in compose mode.

    A writable named volume is an error, because it must have a single writer. An anonymous volume switches the order to
    stop-first, because the new task inherits it, as in Docker Compose.
    """
    mounts = [mount for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()) if mount["Type"] == "volume"]
    anonymous = next((mount["Target"] for mount in mounts if not mount.get("Source")), "")
    for key, field in (("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")):
        if spec.get(field, {}).get("Order") != "start-first" or not is_compose_mode(service):
            continue
        if named := _conflicting_volume(spec, mounts):
            raise ComposeError(
                f"{where}.deploy.{key}.order",
                f"start-first would let two tasks write to volume {named} concurrently: use stop-first, mount it "
                f"read-only, or set `x-shoal: {{empty: allowed}}` on the volume if it is a cache",
            )
        if anonymous:
            spec[field]["Order"] = "stop-first"
            note = f"{where}: using stop-first because two tasks cannot share the anonymous volume at {anonymous}"
            names.notes += [] if note in names.notes else [note]


def _report_unshared_volumes(spec: Spec, names: StackContext, where: str) -> None:
    for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
        if mount["Type"] == "volume" and not mount.get("Source"):
            names.notes.append(
                f"{where}: the service does not see what its hook writes to the anonymous volume at {mount['Target']}: "
                "give the volume a name to share it"
            )


def _conflicting_volume(spec: Spec, mounts: list[Spec]) -> str:
    """Return the name of a volume for which managers would reject start-first, or an empty string."""
    conflicts = single_writer_mounts(msgspec.convert(spec["Mode"], ServiceMode), msgspec.convert(mounts, list[Mount]))
    return next((mount.source for mount in conflicts), "")


def _mode(deploy: Spec, scale: Any, where: str, default: str) -> Spec:
    mode = as_str(deploy.get("mode"), f"{where}.mode") or default
    replicas = scale if deploy.get("replicas") is None else deploy["replicas"]
    if mode in ("global", "global-job"):
        if replicas is not None:
            raise ComposeError(where, "replicas can only be used with replicated or replicated-job mode")
        return {"GlobalJob" if mode == "global-job" else "Global": {}}
    count = 1 if replicas is None else as_uint(replicas, f"{where}.replicas")
    if mode == "replicated":
        return {"Replicated": {"Replicas": count}}
    if mode == "replicated-job":
        return {"ReplicatedJob": {"MaxConcurrent": count, "TotalCompletions": count}}
    raise ComposeError(f"{where}.mode", f"unknown mode {mode!r}: use replicated, global, replicated-job or global-job")


def _task_template(deploy: Spec, service: Spec, names: StackContext, where: str, *, awaited: bool) -> Spec:
    template = {
        "Resources": translate_resources(deploy.get("resources"), service, where),
        "RestartPolicy": _restart_policy(deploy.get("restart_policy"), service.get("restart"), where, awaited=awaited),
        "Placement": {
            **_placement(deploy.get("placement"), service.get("platform"), where),
            **_pin(service.get(PINNED_NODE_KEY)),
        },
    }
    logging = check_compose_keys(service.get("logging"), ("driver", "options"), f"{where}.logging")
    if logging:
        options = as_labels(logging.get("options"), f"{where}.logging.options")
        template["LogDriver"] = {"Name": as_str(logging.get("driver"), f"{where}.logging.driver"), "Options": options}
    return {name: value for name, value in template.items() if value}


def _has_default_restart_policy(service: Spec, deploy: Spec) -> bool:
    """Return whether the policy is the one that common/composefile/compose_mode.py adds if the files set none."""
    omits_restart = service.get("restart") in (None, "")
    return is_compose_mode(service) and omits_restart and deploy.get("restart_policy") == {"condition": "none"}


def _restart_policy(value: Any, restart: Any, where: str, *, awaited: bool) -> Spec:
    """Translate `deploy.restart_policy`, falling back to `restart`. `awaited` means that others wait for this service to exit."""
    if value is not None:
        path = f"{where}.deploy.restart_policy"
        return translate_keys_to_api_fields(check_compose_keys(value, _RESTART_FIELDS, path), _RESTART_FIELDS, path)
    if restart is None:
        return {"Condition": "on-failure"} if awaited else {}
    # YAML 1.1 tools turn an unquoted `no` into false.
    policy = parse_compose_value(parse_restart_policy, "no" if restart is False else restart, f"{where}.restart")
    if policy["Name"] not in _RESTART_CONDITIONS:
        return {"Condition": "none"} if awaited else {}
    attempts = policy.get("MaximumRetryCount")
    return {"Condition": _RESTART_CONDITIONS[policy["Name"]], **({"MaxAttempts": attempts} if attempts else {})}


def _pin(pin: Any) -> Spec:
    """Translate the pin that normalization adds to keep a service on the node with its bind-mounted directories."""
    if not isinstance(pin, dict):
        return {}
    optional = {"Optional": True} if pin.get("optional") else {}
    return {"Pinned": {"NodeID": pin["id"], "Reason": pin["reason"], **optional}}


def _placement(value: Any, platform: Any, where: str) -> Spec:
    path = f"{where}.deploy.placement"
    entry = check_compose_keys(value, ("constraints", "preferences", "max_replicas_per_node"), path)
    placement: Spec = {}
    if entry.get("constraints"):
        placement["Constraints"] = as_str_list(entry["constraints"], f"{path}.constraints")
    if entry.get("preferences"):
        items = [check_compose_keys(p, ("spread",), f"{path}.preferences") for p in as_list(entry["preferences"], path)]
        spreads = [as_str(preference.get("spread"), f"{path}.preferences") for preference in items]
        placement["Preferences"] = [{"Spread": {"SpreadDescriptor": spread}} for spread in spreads]
    if entry.get("max_replicas_per_node"):
        placement["MaxReplicas"] = as_uint(entry["max_replicas_per_node"], f"{path}.max_replicas_per_node")
    if platform:
        system, _, architecture = as_str(platform, f"{where}.platform").partition("/")
        placement["Platforms"] = [{"OS": system, "Architecture": architecture.partition("/")[0]}]
    return placement


def _endpoint(deploy: Spec, service: Spec, names: StackContext, where: str) -> Spec:
    path = f"{where}.ports"
    entries = parse_each(service.get("ports"), path, translate_ports)
    if entries and host_or_none_network_mode(service):
        names.notes.append(f"Ignoring {path}: ports cannot be published with network_mode {service['network_mode']}")
        entries = []
    ports = sorted(chain.from_iterable(entries), key=lambda port: int(port.get("PublishedPort", 0)))
    mode = as_str(deploy.get("endpoint_mode"), f"{where}.deploy.endpoint_mode").lower()
    return {**({"Mode": mode} if mode else {}), "Ports": ports}
