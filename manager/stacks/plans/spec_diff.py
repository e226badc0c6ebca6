"""Compares two specs field by field, and names the fields as compose files do."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import accumulate
from typing import Any

import msgspec
from msgspec.structs import replace

from common.compose import schedule
from common.compose.extensions import SIMPLE_FIELDS
from common.compose.names import (
    COMPOSE_MODE_LABEL,
    DEFAULT_RESTART_LABEL,
    IMAGE_LABEL,
    PREVIEW_DEFAULTS_LABEL,
    RETAINS_DATA_LABEL,
    VOLUMES_RENEWED_LABEL,
)
from common.compose.service_names import SERVICE_KEY_LABEL
from common.model import Network, ServiceSpec
from common.model.base import Spec
from common.notation import autoscale
from common.notation.renamed import SERVICE_KEYS, SERVICE_LABELS, UPDATE_KEYS
from common.notation.units import duration_text
from common.notation.web import ROUTE_SETTINGS
from common.specs.volume_labels import PLACEMENT_LABELS
from manager.store.base import StoreView

_CONTAINER_PREFIX, _TASK_PREFIX = "TaskTemplate.ContainerSpec.", "TaskTemplate."
_COMPOSE_NAMES = {
    f"{_CONTAINER_PREFIX}Image": "image",
    f"{_CONTAINER_PREFIX}Env": "environment",
    f"{_CONTAINER_PREFIX}Command": "entrypoint",
    f"{_CONTAINER_PREFIX}Args": "command",
    f"{_CONTAINER_PREFIX}Labels": "labels",
    f"{_CONTAINER_PREFIX}Mounts": "volumes",
    f"{_CONTAINER_PREFIX}Hosts": "extra_hosts",
    f"{_CONTAINER_PREFIX}Dir": "working_dir",
    f"{_CONTAINER_PREFIX}Healthcheck": "healthcheck",
    f"{_CONTAINER_PREFIX}Secrets": "secrets",
    f"{_CONTAINER_PREFIX}Configs": "configs",
    **{f"{_CONTAINER_PREFIX}{field}": key for key, (field, _) in SIMPLE_FIELDS.items()},
    f"{_CONTAINER_PREFIX}OnChange": "x-shoal.on_change",
    f"{_CONTAINER_PREFIX}OnUnhealthy": "x-shoal.on_unhealthy",
    f"{_CONTAINER_PREFIX}Devices": "devices",
    f"{_CONTAINER_PREFIX}DeviceRequests": "devices",
    f"{_CONTAINER_PREFIX}Links": "links",
    f"{_CONTAINER_PREFIX}NetworkMode": "network_mode",
    f"{_CONTAINER_PREFIX}VolumesFrom": "volumes_from",
    f"{_CONTAINER_PREFIX}LocalNetworks": "networks",
    f"{_TASK_PREFIX}Networks": "networks",
    f"{_TASK_PREFIX}LogDriver": "logging",
    f"{_TASK_PREFIX}Resources.Limits": "deploy.resources.limits",
    f"{_TASK_PREFIX}Resources.Reservations": "deploy.resources.reservations",
    f"{_TASK_PREFIX}RestartPolicy": "deploy.restart_policy",
    f"{_TASK_PREFIX}Placement": "deploy.placement",
    f"{_TASK_PREFIX}Placement.Pinned": "node",
    "DependsOn": "depends_on",
    "Web": "x-shoal.web",
    "Autoscale": "deploy.autoscale",
    **{f"Autoscale.{field}": f"deploy.autoscale.{key}" for key, (field, _) in autoscale.KEYS.items()},
    "OneByOne": "x-shoal.one_by_one",
    "Schedule": "x-shoal.schedule",
    **{f"Schedule.{field}": f"x-shoal.schedule.{key}" for key, (field, _) in schedule.KEYS.items()},
    "EndpointSpec.Ports": "ports",
    "EndpointSpec.Mode": "deploy.endpoint_mode",
    "Mode.Replicated.Replicas": "deploy.replicas",
    "Canary.Tasks": "deploy.update_config.canary",
    "Canary.Quiet": "deploy.update_config.then",
    "UpdateConfig": "deploy.update_config",
    "RollbackConfig": "deploy.rollback_config",
    "Labels": "deploy.labels",
}
_MAX_COMPOSE_NAME_DEPTH = max(len(name.split(".")) for name in _COMPOSE_NAMES)
_HIDDEN_FIELDS = {
    "Confined",
    "FromCommit",
    "Traefik",
    *(
        f"deploy.labels.{label}"
        for label in (
            COMPOSE_MODE_LABEL,
            DEFAULT_RESTART_LABEL,
            IMAGE_LABEL,
            PREVIEW_DEFAULTS_LABEL,
            RETAINS_DATA_LABEL,
            SERVICE_KEY_LABEL,
            VOLUMES_RENEWED_LABEL,
        )
    ),
}
_IMPLICIT_DEFAULTS = {f"{_TASK_PREFIX}RestartPolicy.Condition": "any"}  # values of omitted fields
_DURATION_FIELDS = ("Autoscale.DownAfter", "Schedule.StartDeadline", "Canary.Quiet")
_OMISSIBLE_FIELDS = {  # stored as "" or 0 if they are omitted
    f"{config}.{key}" for config in ("UpdateConfig", "RollbackConfig") for key in ("FailureAction", "Monitor", "Order")
}
# keys that identify list entries
_LIST_ENTRY_KEYS = (
    "Service",
    "SecretName",
    "ConfigName",
    "Target",
    "Name",
    "TargetPort",
    "PathInContainer",
    "Host",
)
_ROUTE_KEY_BY_FIELD = {field: key for key, (field, _) in ROUTE_SETTINGS.items()}
_VOLUME_KEY_BY_LABEL = {f"VolumeOptions.Labels.{label}": key for label, key in PLACEMENT_LABELS.items()}
_RENAMED_PARTS: dict[str, Callable[[str], str]] = {  # each pattern captures the part of a name to respell
    # Route fields are capitalized and hostnames are not.
    r"x-shoal\.web\.[^A-Z]*\.([A-Z]\w*)": lambda field: _ROUTE_KEY_BY_FIELD.get(field, field),
    r"x-shoal\.(\w+)$": SERVICE_KEYS.current_name,
    r"deploy\.update_config\.(\w+)$": UPDATE_KEYS.current_name,
    r"deploy\.(?:update_config|rollback_config|restart_policy)\.([A-Z]\w*)$": lambda field: re.sub(
        r"\B(?=[A-Z])", "_", field
    ).lower(),
    r"deploy\.labels\.(.*)": SERVICE_LABELS.current_name,
    r"volumes\..*?\.(VolumeOptions\.Labels\..*)": lambda label: _VOLUME_KEY_BY_LABEL.get(label, label),
}


class FieldChange(Spec, frozen=True, kw_only=True):
    """A changed field. `old` and `new` are formatted values, or "" if unset.

    `name` never changes between releases, because scripts depend on it. If the field was renamed, `display_name` is its current
    spelling.
    """

    name: str
    display_name: str = ""
    old: str = ""
    new: str = ""


def diff_service_specs(view: StoreView, old: ServiceSpec, new: ServiceSpec) -> list[FieldChange]:
    if old == new:
        return []

    # Middlewares are shown as labels of the service that defines them.
    old, new = (
        replace(spec, traefik_middlewares={}, middleware_sources={}, middleware_roles={}) for spec in (old, new)
    )
    new = _share_equal_values(old, new)
    changes = _diff_values(_with_network_names(view, old), _with_network_names(view, new))
    return [field for field in changes if field.name not in _HIDDEN_FIELDS]


def diff_structs(old: msgspec.Struct, new: msgspec.Struct) -> list[FieldChange]:
    return _diff_values(msgspec.to_builtins(old), msgspec.to_builtins(_share_equal_values(old, new)))


def _share_equal_values(old: Any, new: Any) -> Any:
    """Return `new`, built from the objects of `old` where they are equal.

    msgspec omits a default only if it is the same object, so a default that a client has sent back would look like a change.
    """
    if old == new:
        return old
    if isinstance(new, list) and isinstance(old, list):
        return [*map(_share_equal_values, old, new), *new[len(old) :]]
    if isinstance(new, msgspec.Struct) and type(old) is type(new):
        fields = {name: _share_equal_values(getattr(old, name), getattr(new, name)) for name in new.__struct_fields__}
        return replace(new, **fields)
    return new


def _with_network_names(view: StoreView, spec: ServiceSpec) -> dict[str, Any]:
    raw: dict[str, Any] = msgspec.to_builtins(spec)
    for attachment in raw.get("TaskTemplate", {}).get("Networks", ()):
        network = view.get(Network, attachment["Target"])
        attachment["Target"] = network.spec.name if network else attachment["Target"]
    return raw


def _diff_values(old: Any, new: Any) -> list[FieldChange]:
    before, after = dict(_flatten(old, "")), dict(_flatten(new, ""))
    changes = []
    for path in before | after:
        default = _IMPLICIT_DEFAULTS.get(path)
        old_text = _display_value(before.get(path, default))
        new_text = _display_value(after.get(path, default))
        if before.get(path, default) != after.get(path, default):
            changes.append(_field_change(path, old_text, new_text))
    return changes


def _display_value(text: str | None) -> str:
    """Distinguish an empty value from an absent one: the presence of an option, label or variable can matter."""
    if text is None:
        return ""
    return text or '""'


def _field_change(path: str, old: str, new: str) -> FieldChange:
    for suffix in (".SecretID", ".ConfigID"):
        if path.endswith(suffix) and old and new:
            return FieldChange(name=_compose_name(path.removesuffix(suffix)), old="old content", new="new content")
    name = _compose_name(path)
    return FieldChange(name=name, display_name=_display_name(name), old=old, new=new)


def _display_name(name: str) -> str:
    """Return the current spelling of a field name, or "" if it is the same."""
    for pattern, respell in _RENAMED_PARTS.items():
        if (match := re.match(pattern, name)) and (current := respell(match[1])) != match[1]:
            return f"{name[: match.start(1)]}{current}{name[match.end(1) :]}"
    return ""


def _compose_name(path: str) -> str:
    prefixes = accumulate(path.split(".", _MAX_COMPOSE_NAME_DEPTH), "{}.{}".format)
    prefix = max(_COMPOSE_NAMES.keys() & prefixes, key=len, default="")
    if prefix:
        return _COMPOSE_NAMES[prefix] + path[len(prefix) :]
    return path.removeprefix(_CONTAINER_PREFIX).removeprefix(_TASK_PREFIX)


def _flatten(value: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yield (path, text) for each leaf value. List entries are addressed by their identifying key if they have one."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _flatten(item, f"{path}.{key}" if path else key)
    elif isinstance(value, list) and value and all(isinstance(item, dict) for item in value):
        counts = Counter[str]()
        for index, item in enumerate(value):
            entry_key = next((str(item[key]) for key in _LIST_ENTRY_KEYS if key in item), str(index))
            counts[entry_key] += 1
            if counts[entry_key] > 1:  # such as a hostname's second route, or a port for both TCP and UDP
                entry_key += f"#{counts[entry_key]}"
            yield from _flatten(item, f"{path}.{entry_key}")
    elif path == f"{_CONTAINER_PREFIX}Env":
        for setting in value:
            name, _, text = setting.partition("=")
            yield f"{path}.{name}", text
    elif path in _OMISSIBLE_FIELDS and not value:
        return
    elif path in _DURATION_FIELDS:
        yield path, duration_text(value)
    elif isinstance(value, str):
        yield path, value
    else:
        yield path, msgspec.json.encode(value).decode()
