"""Merges a container's config with its image's config by Docker's rules."""

from __future__ import annotations

from typing import Any

import msgspec

from common.model.container import ContainerConfig
from common.model.shared import HealthConfig

DEFAULT_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def merge_image_config(user: ContainerConfig, image: ContainerConfig) -> ContainerConfig:
    """Merge the configs, preferring the user's values. The image's command applies only if the user set no command and no entrypoint."""
    changes: dict[str, Any] = {
        "user": user.user or image.user,
        "exposed_ports": {**image.exposed_ports, **user.exposed_ports},
        "env": _merge_image_env(user.env, image.env),
        "labels": {**image.labels, **user.labels},
        "working_dir": user.working_dir or image.working_dir,
        "volumes": {**(image.volumes or {}), **(user.volumes or {})} or None,
        "stop_signal": user.stop_signal or image.stop_signal,
        "stop_timeout": image.stop_timeout if user.stop_timeout is None else user.stop_timeout,
        "shell": user.shell or image.shell,
        "healthcheck": _merge_healthcheck(user.healthcheck, image.healthcheck),
    }
    if not user.entrypoint:
        if not user.cmd:
            changes["cmd"] = image.cmd
            changes["args_escaped"] = image.args_escaped
        if user.entrypoint is None:
            changes["entrypoint"] = image.entrypoint
    elif user.entrypoint == [""]:
        changes["entrypoint"] = None
    merged = msgspec.structs.replace(user, **changes)
    return msgspec.structs.replace(merged, entrypoint=merged.entrypoint or None)


def _merge_image_env(user: list[str], image: list[str]) -> list[str]:
    user_names = {text.partition("=")[0] for text in user}
    return [*user, *(text for text in image if text.partition("=")[0] not in user_names)]


def _merge_healthcheck(user: HealthConfig | None, image: HealthConfig | None) -> HealthConfig | None:
    if user is None or image is None:
        return user or image
    if user.test == ["NONE"]:
        return user
    fields = HealthConfig.__struct_fields__
    return HealthConfig(**{field: getattr(user, field) or getattr(image, field) for field in fields})


def merge_env(base: list[str], overrides: list[str]) -> list[str]:
    return [f"{name}={value}" for name, value in dict(text.split("=", 1) for text in (*base, *overrides)).items()]


def build_environment(config: ContainerConfig, hostname: str, home_dir: str) -> list[str]:
    """Return the main process's environment: PATH, HOSTNAME, TERM if there is a terminal, then the config's variables.

    As in Docker, an entry without "=" unsets the variable, and a missing or empty HOME defaults to `home_dir`.
    """
    env = dict(text.partition("=")[::2] for text in (DEFAULT_PATH, f"HOSTNAME={hostname}"))
    if config.tty:
        env["TERM"] = "xterm"
    for text in config.env:
        name, equals, value = text.partition("=")
        if equals:
            env[name] = value
        else:
            env.pop(name, None)
    if not env.get("HOME"):
        env["HOME"] = home_dir
    return [f"{name}={value}" for name, value in env.items()]
