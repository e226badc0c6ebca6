"""Compares the configuration of Compose's containers with the one that the stack's tasks would get. All functions are pure.

Both sides are reduced to settings: the fields of a container's Config and HostConfig, as text. A field that this module does not
name is compared, and its difference needs the user's acceptance. The managers compare images, mounts and networks.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.compose.names import STACK_LABEL, Sections
from common.model import ServiceSpec, Task
from common.model.compose_import import ComposeContainer, FoundComposeProject, ImportDifference
from common.protocol.compose_import_api import digest_value
from worker.agent.containers.templates import TaskTemplateContext
from worker.agent.containers.translate import container_config, host_config
from worker.compose_import.engine import Document

_COMPARED_ELSEWHERE = {"Image", "Env", "Binds", "Mounts", "Volumes", "VolumesFrom", "NetworkMode", "Links"}
_IGNORED = {
    *("AttachStdin", "AttachStdout", "AttachStderr", "StdinOnce", "ConsoleSize"),  # these describe the client
    *("ExposedPorts", "ArgsEscaped", "OnBuild", "Shell"),  # these have no effect on a container
    *("MaskedPaths", "ReadonlyPaths", "CgroupnsMode", "MacAddress"),  # the engine chooses these
}
_ENGINE_KEY_PREFIXES = ("com.docker.compose.", "com.docker.swarm.", STACK_LABEL, "shoal.")
_ENGINE_DEFAULTS = {
    "ShmSize": (64 << 20,),
    "IpcMode": ("private",),
    "Runtime": ("runc", "crun"),
    "LogConfig.Type": ("json-file",),
}
# These settings, by prefix, affect neither exposure nor credentials.
_HARMLESS = (
    *("Memory", "Cpu", "NanoCpus", "Blkio", "Pids", "Oom", "Ulimits", "ShmSize", "CgroupParent", "Tmpfs"),
    *("Healthcheck", "LogConfig", "RestartPolicy", "Stop", "Init", "Tty", "OpenStdin"),
)
# These can contain credentials, so only their digests leave the node.
_SECRET = ("Env.", "Cmd", "Entrypoint", "Labels.", "Annotations.", "Healthcheck.Test", "LogConfig.Config")
_ORDERED = ("Cmd", "Entrypoint", "Healthcheck.Test")
_RESTART_POLICIES = {"any": "always", "unless-stopped": "always", "none": "no", "": "no"}
_CLIENT_PROXY_VARIABLES = ("http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy")  # from config.json
_MAX_SHOWN_LENGTH = 200


class _LiteralContext(TaskTemplateContext):
    def expand(self, text: str) -> str:
        return text


def list_container_settings(document: Document) -> dict[str, str]:
    fields = {**document["Config"], **document["HostConfig"]}
    has_own_hostname = "host" not in (fields.get("NetworkMode"), fields.get("UTSMode"))
    if not has_own_hostname or document["Id"].startswith(fields["Hostname"]):
        del fields["Hostname"]
    fields["PortBindings"] = _resolve_default_addresses(document)
    return _list_settings(_normalize_fields(fields))


def _resolve_default_addresses(document: Document) -> Document:
    """Return the port bindings with their actual addresses. The daemon or the network can have a default, such as 127.0.0.1."""
    bound = document["NetworkSettings"].get("Ports") or {}
    resolved = {}
    for port, bindings in (document["HostConfig"].get("PortBindings") or {}).items():
        default = min((each["HostIp"] for each in bound.get(port) or ()), default="")  # 0.0.0.0 sorts first
        resolved[port] = [{**each, "HostIp": each.get("HostIp") or default} for each in bindings or ()]
    return resolved


def list_image_settings(image: Document) -> dict[str, str]:
    return _list_settings(image.get("Config") or {})


def digest_variables(config: Document) -> dict[str, str]:
    pairs = (entry.partition("=") for entry in config.get("Env") or ())
    return {name: digest_value(value.encode()) for name, equals, value in pairs if equals}


def with_differences(found: FoundComposeProject, stack: str, project: Sections) -> FoundComposeProject:
    """Add the differences from the `project` to be deployed. Raises ShoalError if one of its services cannot run."""
    from common.compose.project import translate_project  # only managers need it otherwise

    specs = translate_project(stack, project).services
    differences: list[ImportDifference] = []
    for container in found.containers:
        if container.service in specs:
            differences += _compare_container(container, convert_json_object(specs[container.service], ServiceSpec))
    return replace(found, differences=[*dict.fromkeys(differences)])


def _compare_container(container: ComposeContainer, spec: ServiceSpec) -> Iterator[ImportDifference]:
    old = container.settings | _as_settings(container.variables)
    new = _list_task_settings(spec)
    inherited = {*container.image_settings, *(f"Env.{name}" for name in container.image_variables)}
    inherited |= {f"Env.{name}" for name in container.variables if name.lower() in _CLIENT_PROXY_VARIABLES}
    if "Entrypoint" in new:  # it discards the image's command
        inherited.discard("Cmd")

    for name in sorted(new.keys() | (old.keys() - inherited)):
        if old.get(name) != new.get(name):
            change = _describe_change(name, old.get(name, ""), new.get(name, ""))
            text = f"service {container.service}: {name} {change}"
            yield ImportDifference(text=text, needs_acceptance=not name.startswith(_HARMLESS))


def _list_task_settings(spec: ServiceSpec) -> dict[str, str]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    task = Task(id="", spec=spec.task_template, endpoint_ports=tuple(ports))
    context = _LiteralContext({}, {})
    fields = msgspec.to_builtins(container_config(task, context)) | msgspec.to_builtins(host_config(task, context))
    restart = spec.task_template.restart_policy
    fields["RestartPolicy"] = {"Name": restart.condition if restart else "any"}
    return _list_settings(_normalize_fields(fields)) | _as_settings(digest_variables(fields))


def _as_settings(variables: Mapping[str, str]) -> dict[str, str]:
    return {f"Env.{name}": digest for name, digest in variables.items()}


def _normalize_fields(fields: Document) -> Document:
    """Give one spelling to the values that engines and clients write in several ways."""
    result = dict(fields)
    result["PortBindings"] = [*_list_port_bindings(fields.get("PortBindings") or {})]
    for name in ("CapAdd", "CapDrop"):
        result[name] = [capability.upper().removeprefix("CAP_") for capability in fields.get(name) or ()]

    options = {option.replace(":", "=").removesuffix("=true") for option in fields.get("SecurityOpt") or ()}
    if fields.get("Privileged") or "host" in (fields.get("PidMode"), fields.get("IpcMode")):
        options.discard("label=disable")  # Docker adds it
    result["SecurityOpt"] = [*options]

    tmpfs = [mount["Target"] for mount in fields.get("Mounts") or () if mount.get("Type") == "tmpfs"]
    result["Tmpfs"] = [*tmpfs, *(fields.get("Tmpfs") or ())]
    policy = fields["RestartPolicy"]["Name"]
    result["RestartPolicy"] = _RESTART_POLICIES.get(policy, policy)
    if fields.get("MemorySwap") == 2 * fields.get("Memory", 0):
        del result["MemorySwap"]
    return result


def _list_port_bindings(ports: Document) -> Iterator[str]:
    for port, bindings in ports.items():
        for binding in bindings or ():
            yield f"{binding.get('HostIp') or '0.0.0.0'}:{binding.get('HostPort') or 0}->{port}"


def _list_settings(fields: Document) -> dict[str, str]:
    values = {}
    for name in fields.keys() - _COMPARED_ELSEWHERE - _IGNORED:
        if isinstance(fields[name], dict):
            keys = (key for key in fields[name] if not key.startswith(_ENGINE_KEY_PREFIXES))
            values.update({f"{name}.{key}": fields[name][key] for key in keys})
        else:
            values[name] = fields[name]
    return {name: _format_setting(name, value) for name, value in values.items() if not _is_default(name, value)}


def _is_default(name: str, value: Any) -> bool:
    return not value or value == [""] or value in _ENGINE_DEFAULTS.get(name, ())


def _format_setting(name: str, value: Any) -> str:
    text = json.dumps(value) if name in _ORDERED else _format_value(value)
    return digest_value(text.encode()) if name.startswith(_SECRET) else text


def _format_value(value: Any) -> str:
    if isinstance(value, dict):
        return " ".join(f"{key}={_format_value(value[key])}" for key in sorted(value) if value[key])
    if isinstance(value, list | tuple):
        return ", ".join(sorted({*map(_format_value, value)}))
    return str(value)


def _describe_change(name: str, old: str, new: str) -> str:
    if not name.startswith(_SECRET):
        return f"changes from {old[:_MAX_SHOWN_LENGTH] or 'the default'} to {new[:_MAX_SHOWN_LENGTH] or 'the default'}"
    if old and new:
        return "gets another value"
    return "is added" if new else "is removed"
