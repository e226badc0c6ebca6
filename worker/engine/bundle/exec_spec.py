"""Builds the OCI process of an exec: the container's own process, overridden by the exec's options."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from common.errors import InvalidArgument
from common.model.base import EngineSpec
from worker.engine.container.container import Container
from worker.runtime import capabilities, users


class ExecRequest(EngineSpec, frozen=True, kw_only=True):
    """Holds the body of POST /containers/{id}/exec."""

    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    console_size: list[int] | None = None  # height, width
    detach_keys: str = ""
    tty: bool = False
    env: list[str] = []
    cmd: list[str] = []
    privileged: bool = False
    user: str = ""
    working_dir: str = ""
    detach: bool = False  # ignored: some clients send it here, but the start request decides
    container: str = ""  # ignored: the URL path names the container


def build_exec_process(container: Container, request: ExecRequest) -> dict[str, Any]:
    """Return the OCI process object for an exec in a running container. Raises InvalidArgument for an unknown user."""
    base = json.loads((container.bundle / "config.json").read_bytes())["process"]
    identity = resolve_exec_user(container, request)
    result = {field: base[field] for field in base if field not in ("consoleSize", "args")}
    result |= {
        "args": request.cmd,
        "terminal": request.tty,
        "cwd": _check_working_dir(request.working_dir) or base["cwd"],
    }
    result["env"] = _exec_environment(container, base["env"], request, identity)
    if identity is not None:
        additional = {"additionalGids": identity.additional_gids}
        result["user"] = base["user"] | {"uid": identity.uid, "gid": identity.gid} | additional
    if request.privileged:
        result["capabilities"] = _all_capabilities()
        result.pop("apparmorProfile", None)
    if request.tty and request.console_size and any(request.console_size):
        result["consoleSize"] = dict(zip(("height", "width"), request.console_size, strict=True))
    return result


def resolve_exec_user(container: Container, request: ExecRequest) -> users.ContainerUser | None:
    """Return the exec's user, or None if it runs as the container's. Raises InvalidArgument for an unknown user or group."""
    if not request.user:
        return None
    return users.resolve_user(Path(f"/proc/{container.pid}/root"), request.user, container.host_config.group_add or ())


def _check_working_dir(path: str) -> str:
    if path and not path.startswith("/"):
        raise InvalidArgument(f"the working directory {path!r} is invalid, it needs to be an absolute path")
    return path


def _exec_environment(
    container: Container, base_env: Iterable[str], request: ExecRequest, identity: users.ContainerUser | None
) -> list[str]:
    """Return the exec's environment. Unless set explicitly, HOME follows the exec's user and TERM is present only with a terminal.

    As in Docker, an entry without "=" unsets the variable.
    """
    explicit = {entry.partition("=")[0] for entry in container.config.env}
    variables = dict(_split_env(base_env))
    if identity is not None and "HOME" not in explicit:
        variables["HOME"] = identity.home
    if "TERM" not in explicit:
        variables.pop("TERM", None)
        if request.tty:
            variables["TERM"] = "xterm"
    for entry in request.env:
        name, equals, value = entry.partition("=")
        if name == "HOME" and not value:
            continue
        if equals:
            variables[name] = value
        else:
            variables.pop(name, None)
    return [f"{name}={value}" for name, value in variables.items()]


def _split_env(entries: Iterable[str]) -> list[tuple[str, str]]:
    return [(name, value) for name, _, value in (entry.partition("=") for entry in entries)]


def _all_capabilities() -> dict[str, list[str]]:
    return dict.fromkeys(("bounding", "effective", "permitted"), capabilities.resolve_capabilities(None, None, True))
