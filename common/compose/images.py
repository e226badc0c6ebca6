"""What the name of an image means now, as a deploy takes it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def pin_from_distribution(described: Mapping[str, Any]) -> dict[str, Any]:
    """A PinnedImage from the answer of GET /distribution/{name}/json.

    An image for arm does not say for which nodes: they call themselves by their version.
    """
    platforms = [
        {"Architecture": "" if p.get("architecture") == "arm" else p.get("architecture", ""), "OS": p.get("os", "")}
        for p in described.get("Platforms") or ()
    ]
    return {"Digest": described["Descriptor"]["digest"], "Platforms": platforms}
