"""Validates log drivers and their options.

With any driver except none, the node keeps a local log, which `docker logs` reads. worker/runtime writes, rotates and reads the files,
and worker/runtime/logdrivers forwards lines.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

import msgspec

from common.errors import InvalidArgument
from common.model.container import LogConfig
from common.notation.units import parse_bytes
from common.settings import DaemonSettings
from common.text.regexes import RegexSet, check_regex
from worker.engine.container.container import Container
from worker.runtime.logdrivers.base import LogSourceContainer, bool_option
from worker.runtime.logdrivers.registry import LOG_DRIVERS

_COMMON_OPTIONS = ("mode", "max-buffer-size")
_ATTRIBUTE_OPTIONS = ("labels", "labels-regex", "env", "env-regex", "tag")
_ROTATION_OPTIONS = ("max-size", "max-file", "compress")
_CACHE_OPTIONS = ("cache-disabled", "cache-max-size", "cache-max-file", "cache-compress")
_OPTIONS_BY_DRIVER: dict[str, tuple[str, ...]] = {
    "json-file": (*_ROTATION_OPTIONS, *_ATTRIBUTE_OPTIONS, *_COMMON_OPTIONS),
    "local": (*_ROTATION_OPTIONS, *_ATTRIBUTE_OPTIONS, *_COMMON_OPTIONS),
    "none": (),
    **{
        name: (*options, *_ATTRIBUTE_OPTIONS, *_CACHE_OPTIONS, *_COMMON_OPTIONS)
        for name, (_, options) in LOG_DRIVERS.items()
    },
}
_MAX_TAG_COST = 1_000_000  # template evaluation budget, a few milliseconds
TAG_FIELDS = ("ID", "FullID", "Name", "ImageID", "ImageFullID", "ImageName", "DaemonName", "Command")
_CONTROL_CHARS = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]+")  # a line break would start a new message
_LOCAL_MAX_SIZE, _LOCAL_MAX_FILES = 20 << 20, 5  # defaults of Docker's local driver


class LogRotationLimits(NamedTuple):
    """Holds rotation limits. `size` is bytes per file (-1: unlimited), and `files` counts the current file and rotated ones."""

    size: int = -1
    files: int = 1
    compress: bool = False


def complete_log_config(requested: LogConfig, settings: DaemonSettings) -> LogConfig:
    """Validate and complete a log config. The daemon's log options apply only to the default driver. Raises InvalidArgument."""
    config = msgspec.structs.replace(requested, type=requested.type or settings.log_driver)
    options = requested.config
    if (
        not requested.type and config.type in LOG_DRIVERS
    ):  # a new default driver must not invalidate a container's limits
        options = {f"cache-{name}" if name in _ROTATION_OPTIONS else name: value for name, value in options.items()}
    if config.type == settings.log_driver != "none":
        config = msgspec.structs.replace(config, config={**settings.log_opts, **options})
    if config.type not in _OPTIONS_BY_DRIVER:
        raise InvalidArgument(f"logger: no log driver named '{config.type}' is registered")
    for name, value in config.config.items():
        if name not in _OPTIONS_BY_DRIVER[config.type]:
            raise InvalidArgument(f"unknown log opt '{name}' for {config.type} log driver")
        _check_option(name, value)
    if config.type in LOG_DRIVERS:
        # each driver validates its own options
        LOG_DRIVERS[config.type][0](LogSourceContainer(id="", name=""), config.config)
    limits = log_rotation_limits(config)
    if limits.compress and (limits.files < 2 or limits.size < 0):
        raise InvalidArgument("compress cannot be true when max-file is less than 2 or max-size is not set")
    return config


def _check_option(name: str, value: str) -> None:
    if _CONTROL_CHARS.search(value):
        raise InvalidArgument(
            f"invalid log opt {name}={value!r}: must not contain line breaks or other control characters"
        )
    name = name.removeprefix("cache-")
    if name == "max-size" and value != "-1":
        _parse_size(value)
    elif name == "max-file" and not (value.isdecimal() and int(value) >= 1):
        raise InvalidArgument(f"max-file must be a positive number, not {value!r}")
    elif name in ("compress", "disabled"):
        bool_option({name: value}, name)
    elif name == "mode" and value not in ("blocking", "non-blocking"):
        raise InvalidArgument(f"logger: logging mode not supported: {value}: use blocking or non-blocking")
    elif name == "max-buffer-size":
        _parse_size(value)
    elif name == "tag" and "{{" in value:
        _check_tag(value)
    elif name.endswith("-regex"):
        try:
            check_regex(value)
        except InvalidArgument as error:
            raise InvalidArgument(f"invalid log opt {name}={value}: {error}") from None


def log_rotation_limits(config: LogConfig, *, has_default_limits: bool = True) -> LogRotationLimits:
    """Return the rotation limits. `config` must be completed.

    Unlike in Docker, json-file without a `max-size` gets the limits of the other drivers, if it `has_default_limits`. They are not
    stored in the config, because tools that compare it with their own, such as Terraform, would recreate the container.
    """
    options = {name.removeprefix("cache-"): value for name, value in config.config.items()}
    if config.type != "json-file" or (has_default_limits and "max-size" not in options):
        defaults = LogRotationLimits(_LOCAL_MAX_SIZE, _LOCAL_MAX_FILES)
    else:
        defaults = LogRotationLimits()

    size = defaults.size
    if text := options.get("max-size"):
        size = -1 if text == "-1" else _parse_size(text)
    return LogRotationLimits(size, int(options.get("max-file", defaults.files)), bool_option(options, "compress"))


def is_log_readable(config: LogConfig) -> bool:
    return config.type != "none" and not bool_option(config.config, "cache-disabled")


def expand_log_tag(text: str, fields: Mapping[str, str]) -> str:
    """Render a tag template such as "{{.Name}}/{{.ID}}" with `fields`. Raises InvalidArgument."""
    if "{{" not in text:
        return text
    # imported lazily, as most containers have no template
    from common.template import DOCKER_FUNCTIONS, Template, TemplateRules

    return _CONTROL_CHARS.sub(
        " ", Template(text, TemplateRules(DOCKER_FUNCTIONS, _MAX_TAG_COST, strict=True)).render(fields)
    )


def _check_tag(text: str) -> None:
    from common.template import TemplateArgumentError

    with suppress(TemplateArgumentError):  # depends on field values, which are known only at start
        expand_log_tag(text, dict.fromkeys(TAG_FIELDS, ""))


def _parse_size(text: str) -> int:
    with suppress(ValueError):
        if (size := parse_bytes(text)) > 0:
            return size
    raise InvalidArgument(f"invalid log size {text!r}: expected a positive size such as 10m")


def log_attributes(container: Container) -> dict[str, str]:
    """Return the labels and variables selected by the log options labels, labels-regex, env and env-regex."""
    config = container.config
    environment = dict(entry.split("=", 1) for entry in config.env if "=" in entry)
    return _select_attributes(container, "labels", config.labels) | _select_attributes(container, "env", environment)


def _select_attributes(container: Container, option: str, values: dict[str, str]) -> dict[str, str]:
    options = container.host_config.log_config.config
    names = options.get(option, "").split(",")
    try:
        expressions = RegexSet(filter(None, [options.get(f"{option}-regex")]))
        return {k: v for k, v in values.items() if k in names or expressions.matches(k)}
    except InvalidArgument:  # the regular expression took too long
        return {k: v for k, v in values.items() if k in names}


def log_tag(container: Container, default: str = "") -> str:
    record = container.record
    fields = {
        "ID": record.id[:12],
        "FullID": record.id,
        "Name": record.name,
        "ImageID": record.image_id.removeprefix("sha256:")[:12],
        "ImageFullID": record.image_id,
        "ImageName": record.image,
        "DaemonName": "docker",
        "Command": " ".join(record.command),
    }
    return expand_log_tag(container.host_config.log_config.config.get("tag", default), fields)
