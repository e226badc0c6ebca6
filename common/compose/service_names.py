"""Converts between a service's key in its compose file and its name in the cluster.

The name is normally `STACK_KEY`. Compose also accepts keys that would make it an invalid DNS label, such as `laravel.test`. Such a
service gets a derived name, and keeps its key in a label.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from common.compose.labels import STACK_LABEL
from common.one_off import ONE_OFF_LABEL

CONTAINER_NUMBER_LABEL = "com.docker.compose.container-number"
SERVICE_KEY_LABEL = "com.docker.compose.service"  # on a service whose name does not show its key
MAX_SERVICE_NAME_LENGTH = 63
_HASH_LENGTH = 6  # hex digits
_COMPOSE_KEY = re.compile(r"[a-zA-Z0-9._-]+")


def cluster_service_name(stack: str, key: str) -> str:
    """Return the name of the service that `key` defines in `stack`. It always starts with `STACK_`, which permissions rely on.

    Stored services are found by this name, so the derivation must never change.
    """
    name = f"{stack}_{key}"
    is_valid = len(name) <= MAX_SERVICE_NAME_LENGTH and "." not in key and name[-1].isalnum()
    if is_valid or not _COMPOSE_KEY.fullmatch(key):
        return name

    import hashlib  # few keys need it, and it initializes OpenSSL

    suffix = "-" + hashlib.sha256(key.encode()).hexdigest()[:_HASH_LENGTH]
    readable_length = MAX_SERVICE_NAME_LENGTH - len(f"{stack}_{suffix}")
    if readable_length < 0:
        return name  # rejected as too long
    return f"{stack}_{key.replace('.', '-')[:readable_length]}{suffix}"


def service_key_labels(stack: str, key: str) -> dict[str, str]:
    """Return the labels that `compose_service_key` needs on the service. Most services need none."""
    is_derived = cluster_service_name(stack, key) != f"{stack}_{key}"
    return {SERVICE_KEY_LABEL: key} if is_derived else {}


def compose_service_key(name: str, labels: Mapping[str, str]) -> str:
    """Return the key in the compose file of the service with this name and these labels."""
    stack = labels.get(STACK_LABEL, "")
    key = labels.get(SERVICE_KEY_LABEL, "")
    if key and cluster_service_name(stack, key) == name:
        return key
    return name.removeprefix(f"{stack}_")


def project_service_key(name: str, labels: Mapping[str, str]) -> str:
    """Like `compose_service_key`, but for a one-off job, return the key of the service that it was derived from."""
    key = compose_service_key(name, labels)
    return labels.get(SERVICE_KEY_LABEL, key) if ONE_OFF_LABEL in labels else key


def display_service_name(name: str, labels: Mapping[str, str]) -> str:
    """Return `STACK_KEY` for a service with a derived name, and `name` for any other."""
    stack = labels.get(STACK_LABEL, "")
    key = compose_service_key(name, labels)
    return f"{stack}_{key}" if cluster_service_name(stack, key) == name else name


def derived_service_names(display_name: str) -> list[str]:
    """Return the derived names that a result of `display_service_name` may stand for. Any underscore can end the stack's name."""
    separators = [index for index, character in enumerate(display_name) if character == "_"]
    names = [cluster_service_name(display_name[:index], display_name[index + 1 :]) for index in separators]
    return [name for name in names if name != display_name]


def is_pre_start_job(key: str, service: str = "") -> bool:
    """Return whether `key` names the job of a `pre_start` hook, of `service` if one is given."""
    owner, separator, index = key.rpartition("-pre_start-")
    return bool(separator) and index.isdecimal() and service in ("", owner)


def pre_start_job_name(service: str, index: int) -> str:
    return f"{service}-pre_start-{index}"
