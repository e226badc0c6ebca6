"""Matches volume names against mount sources, which can contain the task's slot."""

from __future__ import annotations

import re
from functools import lru_cache

SLOT_TEMPLATE = re.compile(r"\{\{\s*\.Task\.Slot\s*\}\}")  # in a volume's name


def matches_mount_source(source: str, name: str) -> bool:
    """Return whether the mount source resolves to `name` in some slot."""
    if "{{" not in source:
        return source == name
    pattern = slot_name_pattern(source)
    return pattern is not None and pattern.fullmatch(name) is not None


@lru_cache(maxsize=4096)
def slot_name_pattern(source: str) -> re.Pattern[str] | None:
    """Compile a regex for a per-slot volume name. Return None if the source has no slot placeholder or uses other placeholders."""
    first, *others = (re.escape(part) for part in SLOT_TEMPLATE.split(source))
    if not others or "{{" in SLOT_TEMPLATE.sub("", source):
        return None
    tail = r"\1".join(others)
    return re.compile(rf"{first}(\d+){tail}")
