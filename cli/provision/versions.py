"""Orders releases, and checks that one may replace another. All functions are pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from cli.provision.build_metadata import UNDATED_SUFFIX
from cli.provision.bundle import NO_DASHBOARD_SUFFIX, release_version
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.nodes import ClusterFacts
from common.version import describe_unsupported_release, is_unsupported_version


class _Version(NamedTuple):
    major: int
    minor: int
    patch: int
    is_final: bool
    commit_time: int  # of a development build; 0 if unknown


def is_downgrade(installed: str, release: str) -> bool:
    """Compare two versions or release names. An unknown version is neither older nor newer."""
    old = _parse_version(installed)
    new = _parse_version(release)
    return old is not None and new is not None and new < old


def check_downgrade(host: str, installed: str, release: str, *, is_allowed: bool) -> Iterator[Finding]:
    """Report it if `release` is older than the version or release `installed`, or would remove its dashboard."""
    version = release_version(release)
    if is_downgrade(installed, release):
        problem = f"runs Shoal {release_version(installed)}, which is newer than this client ({version})"
        remedy = "install the client from a Git checkout" if version.endswith(UNDATED_SUFFIX) else "upgrade the client"
    elif release.endswith(NO_DASHBOARD_SUFFIX) and _is_known_to_have_dashboard(installed):
        problem = "would lose the dashboard, which this client lacks"
        remedy = "reinstall the client with the dashboard (in a development checkout, run `make dashboard`)"
    else:
        return

    if is_allowed:
        yield Finding(host, problem, WARNING)
    else:
        yield Finding(host, f"{problem}: {remedy}, or pass --allow-downgrade", ERROR)


def check_version_gap(host: str, installed: str, release: str) -> Iterator[Finding]:
    """Refuse to skip a minor version, in either direction."""
    old = _parse_version(installed)
    new = _parse_version(release)
    if old and new and old.major == new.major and abs(new.minor - old.minor) > 1:
        if new > old:
            remedy = f"upgrade with the client of version {old.major}.{old.minor + 1} first"
        else:
            remedy = "it is newer than this client, so upgrade the client"
        yield Finding(host, f"runs Shoal {installed}, and only adjacent releases interoperate: {remedy}")


def check_cluster_release(cluster: ClusterFacts) -> Iterator[Finding]:
    """Refuse to add hosts to a cluster in which an unsupported release runs. A worker that is down may never return."""
    for node in cluster.nodes:
        if is_unsupported_version(node.version) and (node.role == "manager" or node.is_ready):
            yield Finding("", describe_unsupported_release(f"{node.role} {node.hostname}"))


def _is_known_to_have_dashboard(installed: str) -> bool:
    """Return False for a plain version, and for an undated build, whose name may predate the suffix."""
    version = release_version(installed)
    return installed != version and not version.endswith(UNDATED_SUFFIX) and not installed.endswith(NO_DASHBOARD_SUFFIX)


def _parse_version(text: str) -> _Version | None:
    match = re.match(r"(\d+)\.(\d+)\.(\d+)(?:\.dev(\d+))?", text)
    if match is None:
        return None
    return _Version(int(match[1]), int(match[2]), int(match[3]), match[4] is None, int(match[4] or 0))
