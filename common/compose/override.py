"""Represents the `!override` and `!reset` tags of a compose file."""

from __future__ import annotations

from typing import Any


class YamlOverrideTag:
    """Wraps an `!override` value, which replaces the earlier value instead of merging. `!reset` wraps None and removes the key."""

    def __init__(self, value: Any) -> None:
        self.value = value
