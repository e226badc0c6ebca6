"""Defines the versions that the client and the daemon report."""

# Between releases, this ends in ".dev0", and builds replace the 0 with their commit's time: see cli/provision/build_metadata.py.
VERSION = "0.9.0.dev0"
ENGINE_VERSION = "29.7.0"  # the Docker Engine version whose API is implemented; clients check it
NODE_VERSION = f"{ENGINE_VERSION}+shoal.{VERSION}"  # reported by nodes to managers
OLDEST_SUPPORTED_VERSION = "0.2.0"  # of a running node; the stored data of every release stays readable


def is_unsupported_version(version: str) -> bool:
    """Return whether `version` precedes the oldest supported release, as its development builds do. "" does not."""
    if version.startswith(f"{OLDEST_SUPPORTED_VERSION}.dev"):
        return True
    return [] < _parse_release_numbers(version) < _parse_release_numbers(OLDEST_SUPPORTED_VERSION)


def _parse_release_numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".")[:2] if part.isdecimal()]


def describe_unsupported_release(subject: str) -> str:
    oldest = OLDEST_SUPPORTED_VERSION
    return f"{subject} is older than Shoal {oldest}: upgrade it to {oldest} first, then one minor version at a time"
