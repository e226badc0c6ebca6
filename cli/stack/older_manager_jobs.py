"""Chooses the jobs that `start` and `restart` skip, only for managers of release 0.7.0 or older.

Later managers decide that themselves (manager/state/services/rerun_decision.py). The older ones record neither projects nor canceled jobs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from cli.names.dependencies import list_dependency_keys
from cli.names.services import Service


def find_skipped_jobs(services: Mapping[str, Service], enabled: Collection[str], exited: Collection[str]) -> set[str]:
    """Return the services that are not enabled, and have exited or would wait for one, unless an enabled service would wait for them."""
    stopped = {key: service for key, service in services.items() if service.get("Stopped")}
    optional = services.keys() - set(enabled) - _find_awaited(enabled, stopped)
    skipped = optional.intersection(exited)
    return skipped.union(key for key in optional if _find_awaited([key], stopped) & skipped)


def _find_awaited(keys: Iterable[str], stopped: Mapping[str, Service]) -> set[str]:
    """Return the stopped services among `keys`, and those that have to start before them."""
    awaited = set()
    pending = [*keys]
    while pending:
        key = pending.pop()
        if key in stopped and key not in awaited:
            awaited.add(key)
            pending += list_dependency_keys(stopped[key], only_blocking=True)
    return awaited


def describe_skipped_jobs(keys: Collection[str]) -> str:
    pronoun = "it" if len(keys) == 1 else "them"
    names = ", ".join(sorted(keys))
    return f"not running {names} again: no active profile or file enables {pronoun}; name {pronoun} to run {pronoun}"
