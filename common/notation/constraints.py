"""Parses Swarm placement constraints such as `node.labels.zone == eu`."""

from __future__ import annotations

import re

from common.errors import InvalidArgument

_KEY_PATTERN = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE_PATTERN = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)
NODE_ATTRIBUTES = ("node.id", "node.hostname", "node.ip", "node.role", "node.platform.os", "node.platform.arch")
_LABEL_PREFIXES = ("node.labels.", "engine.labels.")


def split_constraint(text: str) -> tuple[str, bool, str]:
    """Return the key, whether the operator is ==, and the value. Raises InvalidArgument."""
    for operator in ("==", "!="):
        key, separator, value = (part.strip() for part in text.partition(operator))
        if separator:
            return _validate_key_and_value(text, key, value), operator == "==", value
    raise InvalidArgument(f"invalid placement constraint {text!r}: constraint expected one operator from ==, !=")


def _validate_key_and_value(text: str, raw_key: str, value: str) -> str:
    """Validate a constraint's key and value, and return the key for lookup. Only label keys are case-sensitive."""
    key = raw_key.lower()
    label = any(key.startswith(prefix) and key != prefix for prefix in _LABEL_PREFIXES)
    if not _KEY_PATTERN.fullmatch(raw_key) or not (label or key in NODE_ATTRIBUTES):
        raise InvalidArgument(
            f"invalid placement constraint {text!r}: key '{raw_key}' is invalid,"
            f" use {', '.join(NODE_ATTRIBUTES)}, node.labels.<key> or engine.labels.<key>"
        )
    if not _VALUE_PATTERN.fullmatch(value):
        raise InvalidArgument(f"invalid placement constraint {text!r}: value '{value}' is invalid")
    return raw_key if label else key
