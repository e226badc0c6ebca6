"""Reads the labels of one router, service or middleware. Labels that are never read are reported as unsupported."""

from __future__ import annotations

from collections.abc import Mapping

from common.notation.fields import parse_bool_field


class TraefikLabelFields:
    """Holds settings keyed by the part of the label after the object's name. Keys are case-insensitive."""

    def __init__(self, labels: Mapping[str, str]) -> None:
        self._values = {name.lower(): value.strip() for name, value in labels.items()}
        self._original_names = {name.lower(): name for name in labels}
        self._read: set[str] = set()

    @property
    def unread_labels(self) -> list[str]:
        return [name for name in self._values if name not in self._read]

    def mark_unsupported(self, name: str) -> None:
        """Mark a setting as unsupported although it has been read."""
        self._read.discard(name)

    def get_str(self, name: str) -> str:
        self._read.add(name)
        return self._values.get(name, "")

    def get_list(self, name: str) -> list[str]:
        """Return a list written as name=a,b or as name[0]=a and name[1]=b."""
        keys = [key for key in self._values if key == name or key.startswith(f"{name}[")]
        return [item.strip() for key in keys for item in self.get_str(key).split(",") if item.strip()]

    def get_int(self, name: str, default: int = 0) -> int:
        """Return an integer setting, or the default if it is not set. Raises ValueError."""
        return int(self.get_str(name) or default)

    def is_enabled(self, name: str) -> bool:
        """Return whether a feature is enabled, either explicitly or by any setting nested under it. Raises ValueError."""
        nested = self.get_nested(name)
        return parse_bool_field(name, self.get_str(name)) if self._values.get(name) else bool(nested)

    def get_nested(self, name: str) -> dict[str, str]:
        """Return the settings nested under `name`, with keys in their original case."""
        keys = [key for key in self._values if key.startswith(f"{name}.")]
        return {self._original_names[key][len(name) + 1 :]: self.get_str(key) for key in keys}
