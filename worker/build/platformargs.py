"""The ARGs that exist without being declared: proxies in every command, platforms where a stage declares them, the image's time. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime

from common.errors import InvalidArgument
from worker.distribution.platforms import Platform

EPOCH_ARG = "SOURCE_DATE_EPOCH"
PROXY_ARGS = frozenset(
    name
    for lower in ("http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy")
    for name in (lower, lower.upper())
)


def platform_args(build: Platform, target: Platform, stage: str) -> dict[str, str]:
    """BUILD… is where the build runs, TARGET… what it is for; `stage` is the target stage's name."""
    found = {"TARGETSTAGE": stage or "default"}
    for prefix, platform in (("BUILD", build), ("TARGET", target)):
        found[f"{prefix}PLATFORM"] = str(platform)
        found[f"{prefix}OS"] = platform.os
        found[f"{prefix}ARCH"] = platform.architecture
        found[f"{prefix}VARIANT"] = platform.variant
    return found


def parse_source_date_epoch(args: Mapping[str, str | None]) -> datetime | None:
    """No time in the image is later than the one that the build is given, in seconds. Raises InvalidArgument."""
    text = args.get(EPOCH_ARG)
    if not text:
        return None
    try:
        return datetime.fromtimestamp(int(text), UTC)
    except (ValueError, OverflowError, OSError):
        raise InvalidArgument(f"invalid {EPOCH_ARG}: {text!r} is no number of seconds since 1970") from None
