"""Parses devices, block I/O rates and weights, GPUs and ulimits."""

from __future__ import annotations

from typing import Any

from common.notation.fields import parse_csv_options
from common.notation.units import parse_bytes, parse_uint


def parse_device(text: str) -> dict[str, str]:
    """Parse /dev/a[:/dev/b][:rwm] to a DeviceMapping."""
    parts = text.split(":")
    path, target, permissions = parts[0], "", "rwm"
    for part in parts[1:]:
        if part.startswith("/") and not target:
            target = part
        elif part and not set(part) - set("rwm"):
            permissions = part
        else:
            raise ValueError(f"invalid device {text!r}: expected HOST_PATH[:CONTAINER_PATH][:rwm]")
    if not path.startswith("/") or len(parts) > 3:
        raise ValueError(f"invalid device {text!r}: expected HOST_PATH[:CONTAINER_PATH][:rwm]")
    return {"PathOnHost": path, "PathInContainer": target or path, "CgroupPermissions": permissions}


def parse_device_or_cdi_name(text: str) -> dict[str, Any]:
    """Parse a device path to a DeviceMapping, or a CDI name (vendor.com/class=name) to a DeviceRequest."""
    kind, equals, name = text.partition("=")
    if equals and name and "/" in kind.strip("/") and not text.startswith("/"):
        return {"Driver": "cdi", "DeviceIDs": [text]}
    return dict(parse_device(text))


def parse_blkio_weight_device(text: str) -> dict[str, Any]:
    path, value = _path_and_value(text, "WEIGHT")
    return {"Path": path, "Weight": parse_uint(value)}


def parse_device_byte_rate(text: str) -> dict[str, Any]:
    """Parse a limit in bytes per second, such as /dev/sda:1mb."""
    path, value = _path_and_value(text, "BYTES")
    return {"Path": path, "Rate": parse_bytes(value)}


def parse_device_iops(text: str) -> dict[str, Any]:
    path, value = _path_and_value(text, "COUNT")
    return {"Path": path, "Rate": parse_uint(value)}


def parse_gpus(text: str) -> list[dict[str, Any]]:
    """Parse `all`, a count, or options such as device=0,capabilities=utility."""
    request: dict[str, Any] = {"Count": 0, "Capabilities": [["gpu"]]}
    if text == "all" or text.isdigit():
        request["Count"] = -1 if text == "all" else int(text)
        return [request]
    for name, value in parse_csv_options(text, ("device", "count", "driver", "capabilities")):
        setting = value or ""
        if name == "device":
            request["DeviceIDs"] = setting.split(",")
        elif name == "count":
            request["Count"] = -1 if setting == "all" else parse_uint(setting)
        elif name == "driver":
            request["Driver"] = setting
        else:
            request["Capabilities"] = [["gpu", *setting.split(",")]]
    return [request]


def parse_ulimit(text: str) -> dict[str, Any]:
    """Parse nofile=1024:2048 to a Ulimit. A single number sets both limits."""
    name, equals, limits = text.partition("=")
    soft, colon, hard = limits.partition(":")
    try:
        low, high = int(soft), int(hard if colon else soft)
    except ValueError:
        raise ValueError(f"invalid ulimit {text!r}: expected NAME=SOFT[:HARD]") from None
    if not name or not equals:
        raise ValueError(f"invalid ulimit {text!r}: expected NAME=SOFT[:HARD]")
    if high != -1 and (low > high or low == -1):
        raise ValueError(f"invalid ulimit {text!r}: the soft limit exceeds the hard limit")
    return {"Name": name, "Soft": low, "Hard": high}


def _path_and_value(text: str, placeholder: str) -> tuple[str, str]:
    path, colon, value = text.rpartition(":")
    if not colon or not path.startswith("/dev/"):
        raise ValueError(f"invalid argument {text!r}: expected /dev/PATH:{placeholder}")
    return path, value
