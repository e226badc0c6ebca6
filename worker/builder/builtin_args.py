"""Defines the predefined ARGs: proxy variables for every command, platform ARGs, and SOURCE_DATE_EPOCH. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime

from common.errors import InvalidArgument
from worker.images.distribution.platforms import Platform

EPOCH_ARG = "SOURCE_DATE_EPOCH"
PROXY_ARGS = frozenset(
    name
    for lower in ("http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy")
    for name in (lower, lower.upper())
)


def platform_build_args(build: Platform, target: Platform, stage: str) -> dict[str, str]:
    """Return the BUILD* (this node) and TARGET* (the image) ARGs. `stage` is the name of the target stage."""
    args = {"TARGETSTAGE": stage or "default"}
    for prefix, platform in (("BUILD", build), ("TARGET", target)):
        args[f"{prefix}PLATFORM"] = str(platform)
        args[f"{prefix}OS"] = platform.os
        args[f"{prefix}OSVERSION"] = ""
        args[f"{prefix}ARCH"] = platform.architecture
        args[f"{prefix}VARIANT"] = platform.variant
    return args


def parse_source_date_epoch(args: Mapping[str, str | None]) -> datetime | None:
    """Return SOURCE_DATE_EPOCH, the upper bound for the image's timestamps, if it is set. Raises InvalidArgument."""
    text = args.get(EPOCH_ARG)
    if not text:
        return None
    try:
        return datetime.fromtimestamp(int(text), UTC)
    except (ValueError, OverflowError, OSError):
        raise InvalidArgument(f"invalid {EPOCH_ARG} {text!r}: must be a Unix timestamp in seconds") from None
