"""Checks that one release may replace another. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterator

from cli.provision.build_metadata import UNDATED_SUFFIX
from cli.provision.bundle import NO_DASHBOARD_SUFFIX, release_version
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.nodes import ClusterFacts
from common.version import describe_unsupported_release, is_older_version, is_unsupported_version, parse_version


def check_downgrade(host: str, installed: str, release: str, *, is_allowed: bool) -> Iterator[Finding]:
    """Report it if `release` is older than the version or release `installed`, or would remove its dashboard."""
    version = release_version(release)
    if is_older_version(release, installed):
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
    old = parse_version(installed)
    new = parse_version(release)
    if is_unsupported_version(installed):
        yield Finding(host, describe_unsupported_release("this node"))
    elif old and new and old.major == new.major and old.minor > new.minor + 1:
        yield Finding(host, f"runs Shoal {installed}, and only adjacent releases interoperate: upgrade the client")


def check_cluster_release(cluster: ClusterFacts) -> Iterator[Finding]:
    """Refuse to add hosts to a cluster in which an unsupported release runs. A worker that is down may never return."""
    for node in cluster.nodes:
        if is_unsupported_version(node.version) and (node.role == "manager" or node.is_ready):
            yield Finding("", describe_unsupported_release(f"{node.role} {node.hostname}"))


def _is_known_to_have_dashboard(installed: str) -> bool:
    """Return False for a plain version, and for an undated build, whose name may predate the suffix."""
    version = release_version(installed)
    return installed != version and not version.endswith(UNDATED_SUFFIX) and not installed.endswith(NO_DASHBOARD_SUFFIX)
