"""Parses the short syntax of a compose service's `volumes`, and the bind options of a top-level volume."""

from __future__ import annotations

import re
import sys
from typing import Any

from common.compose.errors import ComposeError
from common.compose.values import as_labels, as_str

_MODES = {"ro", "rw", "nocopy", "z", "Z", "cached", "delegated", "consistent"}
# Compose ignores unknown modes, so published files have these typos. Such a mount is writable there, too.
_MODES_WITHOUT_COMMA = {"roz", "roZ", "rwz", "rwZ"}
_PROPAGATIONS = {"private", "rprivate", "shared", "rshared", "slave", "rslave"}
_DRIVE_SOURCE = re.compile(r"[a-zA-Z]:[\\/][^:]*:/")  # unlike "c:/data:ro", which mounts the volume c


def bound_device(volume: dict[str, Any], where: str) -> str:
    """Return the directory that a top-level volume bind-mounts, or "". Raises ComposeError."""
    options = as_labels(volume.get("driver_opts"), f"{where}.driver_opts")
    binds = "bind" in options.get("o", "").split(",") and volume.get("driver") in (None, "", "local")
    return options.get("device", "") if binds else ""


def expand_short_mount_syntax(value: Any, where: str) -> dict[str, Any]:
    """Expand SOURCE:TARGET[:MODES], or the TARGET of an anonymous volume, to the long syntax."""
    if isinstance(value, dict):
        return value
    text = as_str(value, where)
    parts = text.split(":")
    has_drive = sys.platform == "win32" and bool(_DRIVE_SOURCE.match(text))
    if has_drive:
        parts[:2] = [":".join(parts[:2])]
    if len(parts) > 3 or not all(parts):
        raise ComposeError(where, f"invalid volume {text!r}: expected SOURCE:TARGET[:MODES]")
    if len(parts) == 1:
        return {"type": "volume", "target": text}
    is_path = has_drive or parts[0].startswith(("/", ".", "~"))
    mount: dict[str, Any] = {"type": "bind" if is_path else "volume", "source": parts[0], "target": parts[1]}
    for mode in parts[2].split(",") if len(parts) == 3 else ():
        if mode in _PROPAGATIONS and is_path:
            mount["bind"] = {"propagation": mode}
        elif mode not in _MODES and mode not in _MODES_WITHOUT_COMMA:
            raise ComposeError(where, f"unknown mode {mode!r} in {text!r}")
        elif mode == "ro":
            mount["read_only"] = True
        elif mode == "nocopy":
            mount["volume"] = {"nocopy": True}
    return mount
