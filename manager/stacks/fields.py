"""What differs between two specs, field by field, in the words of compose files."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from common.compose import schedule
from common.compose.beyond import PLAIN
from common.compose.names import AS_PROJECT, IMAGE, RENEWED
from common.model import Network, ServiceSpec
from common.model.base import Spec
from common.notation import autoscale
from common.notation.units import duration_text
from manager.store.base import View

_CONTAINER, _TASK = "TaskTemplate.ContainerSpec.", "TaskTemplate."
_WORDS = {
    f"{_CONTAINER}Image": "image",
    f"{_CONTAINER}Env": "environment",
    f"{_CONTAINER}Command": "entrypoint",
    f"{_CONTAINER}Args": "command",
    f"{_CONTAINER}Labels": "labels",
    f"{_CONTAINER}Mounts": "volumes",
    f"{_CONTAINER}Hosts": "extra_hosts",
    f"{_CONTAINER}Dir": "working_dir",
    f"{_CONTAINER}Healthcheck": "healthcheck",
    f"{_CONTAINER}Secrets": "secrets",
    f"{_CONTAINER}Configs": "configs",
    **{f"{_CONTAINER}{field}": key for key, (field, _) in PLAIN.items()},
    f"{_CONTAINER}OnChange": "x-shoal.on_change",
    f"{_CONTAINER}OnUnhealthy": "x-shoal.on_unhealthy",
    f"{_CONTAINER}Devices": "devices",
    f"{_CONTAINER}DeviceRequests": "devices",
    f"{_CONTAINER}Links": "links",
    f"{_TASK}Networks": "networks",
    f"{_TASK}LogDriver": "logging",
    f"{_TASK}Resources.Limits": "deploy.resources.limits",
    f"{_TASK}Resources.Reservations": "deploy.resources.reservations",
    f"{_TASK}RestartPolicy": "deploy.restart_policy",
    f"{_TASK}Placement": "deploy.placement",
    f"{_TASK}Placement.Pinned": "node",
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
_UNTOLD = {"Confined", "Traefik", *(f"deploy.labels.{label}" for label in (AS_PROJECT, IMAGE, RENEWED))}
_ABSENT = {f"{_TASK}RestartPolicy.Condition": "any"}  # what holds where a field is left out
_DURATIONS = ("Autoscale.DownAfter", "Schedule.StartDeadline", "Canary.Quiet")
_KNOWN_BY = (
    "Service",
    "SecretName",
    "ConfigName",
    "Target",
    "Name",
    "TargetPort",
    "PathInContainer",
    "Host",
)  # of entries in lists


class Field(Spec, frozen=True, kw_only=True):
    """`old` and `new` are as text, "" where there is nothing."""

    name: str
    old: str = ""
    new: str = ""


def service_fields(view: View, old: ServiceSpec, new: ServiceSpec) -> list[Field]:
    found = _differences(_named(view, old), _named(view, new))
    return [field for field in found if field.name not in _UNTOLD]


def differences(old: msgspec.Struct, new: msgspec.Struct) -> list[Field]:
    return _differences(msgspec.to_builtins(old), msgspec.to_builtins(new))


def _named(view: View, spec: ServiceSpec) -> dict[str, Any]:
    """The spec with its networks' names instead of their ids."""
    raw: dict[str, Any] = msgspec.to_builtins(spec)
    for attachment in raw.get("TaskTemplate", {}).get("Networks", ()):
        network = view.get(Network, attachment["Target"])
        attachment["Target"] = network.spec.name if network else attachment["Target"]
    return raw


def _differences(old: Any, new: Any) -> list[Field]:
    before, after = dict(_leaves(old, "")), dict(_leaves(new, ""))
    pairs = {path: [side.get(path, _ABSENT.get(path, "")) for side in (before, after)] for path in {**before, **after}}
    return [_field(path, old, new) for path, (old, new) in pairs.items() if old != new]


def _field(path: str, old: str, new: str) -> Field:
    for id in (".SecretID", ".ConfigID"):
        if path.endswith(id) and old and new:
            return Field(name=_words(path.removesuffix(id)), old="old content", new="new content")
    return Field(name=_words(path), old=old, new=new)


def _words(path: str) -> str:
    known = max((name for name in _WORDS if path == name or path.startswith(f"{name}.")), key=len, default="")
    if known:
        return _WORDS[known] + path[len(known) :]
    return path.removeprefix(_CONTAINER).removeprefix(_TASK)


def _leaves(value: Any, path: str) -> Iterator[tuple[str, str]]:
    """(path, text) of every single value; entries of lists go by what they are known by."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, f"{path}.{key}" if path else key)
    elif isinstance(value, list) and value and all(isinstance(item, dict) for item in value):
        for number, item in enumerate(value):
            known_by = next((str(item[key]) for key in _KNOWN_BY if key in item), str(number))
            yield from _leaves(item, f"{path}.{known_by}")
    elif path == f"{_CONTAINER}Env":
        for setting in value:
            name, _, text = setting.partition("=")
            yield f"{path}.{name}", text
    elif path in _DURATIONS:
        yield path, duration_text(value)
    elif isinstance(value, str):
        yield path, value
    else:
        yield path, msgspec.json.encode(value).decode()
