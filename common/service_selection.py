"""Holds what clients and managers share about the services that a command covers. manager/stacks/selection/coverage.py has the rule."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable

FOLLOWED_DIRECTORY = "(followed)"  # the ProjectIdentity.directory of a followed commit, whose checkout is temporary
SELECTION_FEATURE = "selecting services by compose files"
SELECTION_RELEASE = "0.9.0"
_PROJECT_ID_LENGTH = 16


def derive_project_id(repository: str, path: str, file_names: Iterable[str]) -> str:
    """Return the `ProjectIdentity.id`. Stacks have stored it, so the derivation must never change."""
    return hashlib.sha256(ascii((repository, path, [*file_names])).encode()).hexdigest()[:_PROJECT_ID_LENGTH]


def describe_other_services(keys: Collection[str]) -> str:
    return f"leaving {_join(keys)} alone: deployed from other compose files"


def describe_needed_services(keys: Collection[str]) -> str:
    return f"leaving {_join(keys)} alone: needed by services of other compose files"


def describe_unselected(keys: Collection[str]) -> str:
    return f"including services that the files and profiles do not enable: {_join(keys)}"


def _join(keys: Collection[str]) -> str:
    return ", ".join(sorted(keys))
