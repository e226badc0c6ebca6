"""Defines the versions that the client and the daemon report, and the window of releases that work together."""

import re
from typing import NamedTuple

# Between releases, this ends in ".dev0", and builds replace the 0 with their commit's time: see cli/provision/build_metadata.py.
VERSION = "0.9.0"
ENGINE_VERSION = "29.7.0"  # the Docker Engine version whose API is implemented; clients check it
_SHOAL_MARKER = "+shoal."
NODE_VERSION = f"{ENGINE_VERSION}{_SHOAL_MARKER}{VERSION}"  # reported by nodes to managers
USER_AGENT = f"shoal/{VERSION}"
OLDEST_SUPPORTED_VERSION = "0.8.0"  # of a running node; the stored data of every release stays readable


class Version(NamedTuple):
    """Orders versions. A development build precedes its release."""

    major: int
    minor: int
    patch: int
    is_final: bool
    commit_time: int  # of a development build; 0 if unknown


def parse_version(text: str) -> Version | None:
    """Parse the version at the start of `text`, such as a release's name. Return None if there is none."""
    match = re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})(?:\.dev(\d{1,14}))?", text)
    if match is None:
        return None
    return Version(int(match[1]), int(match[2]), int(match[3]), match[4] is None, int(match[4] or 0))


def is_older_version(version: str, other: str) -> bool:
    """Return whether `version` precedes `other`. An unknown version is neither older nor newer."""
    first = parse_version(version)
    second = parse_version(other)
    return first is not None and second is not None and first < second


def extract_shoal_version(engine_version: str) -> str:
    """Return Shoal's part of the version that a node reports, or "" if it has reported none."""
    if engine_version and _SHOAL_MARKER not in engine_version:
        return "0.1.0"  # it reported only the version of Docker Engine
    return engine_version.rpartition(_SHOAL_MARKER)[2]


def is_unsupported_version(version: str) -> bool:
    return is_older_version(version, OLDEST_SUPPORTED_VERSION)


def describe_unsupported_release(subject: str) -> str:
    oldest = OLDEST_SUPPORTED_VERSION
    return f"{subject} is older than Shoal {oldest}: upgrade it to {oldest} first, one minor version at a time"
