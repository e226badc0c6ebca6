"""Represents the `!override` and `!reset` tags of a compose file."""

from __future__ import annotations

from typing import Any


class YamlOverrideTag:
    """Wraps a value tagged `!override`, which replaces earlier values instead of merging. `!reset` wraps None and removes them."""

    def __init__(self, value: Any) -> None:
        self.value = value
