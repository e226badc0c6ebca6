"""Validates object names and labels, with Swarm's rules and error messages."""

from __future__ import annotations

import re

from common.api import input_limits
from common.errors import InvalidArgument

_DNS_LABEL_PATTERN = re.compile(r"[a-zA-Z0-9]+(?:[a-zA-Z0-9-_]*[a-zA-Z0-9])?")
_FILE_NAME_PATTERN = re.compile(r"[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?")


def check_service_name(name: str) -> None:
    if not name:
        raise InvalidArgument("name must be provided")
    if len(name) > 63:
        raise InvalidArgument(f"invalid service name {name!r}: name must be 63 characters or fewer")
    if not _DNS_LABEL_PATTERN.fullmatch(name):
        raise InvalidArgument(f"invalid service name {name!r}: name must be valid as a DNS name component")


def check_secret_or_config_name(kind: str, name: str) -> None:
    """Validate the name of a secret or config."""
    if len(name) > 64 or not _FILE_NAME_PATTERN.fullmatch(name):
        raise InvalidArgument(
            f"invalid {kind} name {name!r}: only 64 [a-zA-Z0-9-_.] characters allowed, "
            "and the start and end character must be [a-zA-Z0-9]"
        )


def check_labels(labels: dict[str, str]) -> None:
    if "" in labels:
        raise InvalidArgument("invalid labels: label names cannot be empty")
    input_limits.check_user_labels(labels)
