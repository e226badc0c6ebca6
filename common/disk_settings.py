"""Parses the daemon settings that control disk space, and the memory of builds. Invalid values raise InvalidArgument."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import timedelta
from typing import NamedTuple

from common.errors import InvalidArgument
from common.model.image_collection import ImageRetentionPolicy
from common.notation.units import parse_bytes, parse_duration

MAX_DISK_PERCENTAGE = 50
_PERCENTAGE_PATTERN = re.compile(r"([0-9]{1,3}(?:\.[0-9]+)?)%")


class DiskAmount(NamedTuple):
    """Holds an amount of disk space as a percentage of the disk, as bytes, or as the smaller of both."""

    percentage: float | None = None
    size: int | None = None

    def resolve(self, disk_size: int) -> int:
        share = None if self.percentage is None else int(disk_size * self.percentage / 100)
        return min(amount for amount in (share, self.size) if amount is not None)


MIN_FREE_INODES = DiskAmount(percentage=5, size=50_000)


def parse_disk_amount(setting: str, text: str) -> DiskAmount:
    return _parse_amount(setting, text, "the disk", MAX_DISK_PERCENTAGE)


def parse_build_memory(text: str) -> DiskAmount:
    return _parse_amount("build-memory", text, "the node's memory", 100)


def _parse_amount(setting: str, text: str, whole: str, max_percentage: int) -> DiskAmount:
    """Parse a size such as 2g, a percentage such as 5%, or both separated by a comma."""
    percentages, sizes = list[float](), list[int]()
    with suppress(ValueError):
        for part in map(str.strip, text.split(",")):
            if match := _PERCENTAGE_PATTERN.fullmatch(part):
                percentages.append(float(match[1]))
            else:
                sizes.append(parse_bytes(part))
        if max(percentages, default=0) <= max_percentage and min(sizes, default=0) >= 0:
            return DiskAmount(min(percentages, default=None), min(sizes, default=None))
    raise InvalidArgument(
        f"invalid {setting} {text!r}: expected a size such as 2g, a percentage of {whole} up to "
        f"{max_percentage}%, or both, as in 5%,2g"
    )


def parse_image_retention(text: str) -> ImageRetentionPolicy | None:
    """Parse --image-retention. Return None for "forever"."""
    if text == "forever":
        return None
    try:
        return ImageRetentionPolicy.from_retention(timedelta(microseconds=parse_duration(text) // 1000))
    except ValueError:
        raise InvalidArgument(
            f"invalid image-retention {text!r}: expected a duration such as 30m or 72h, or forever"
        ) from None
