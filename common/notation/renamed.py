"""Lists the keys, labels and flags that were renamed.

Users' files and flags must have the current spelling, and an old one is rejected with a hint from these tables. Stored specs,
revisions and requests have the old spelling for good: a renamed mount label would replace tasks, and a stored label that is no longer
known would silently lose its effect. The API accepts both spellings, because clients send stored specs back.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import TypeVar

T = TypeVar("T")


class RenamedKeys:
    """Maps the old names of one place, such as the keys of a route, to their current names.

    With `dashes`, a current name may also be written with dashes instead of underscores.
    """

    def __init__(self, current_by_old: Mapping[str, str], *, dashes: bool = False) -> None:
        self.current_by_old = current_by_old
        self._old_by_current = {current: old for old, current in current_by_old.items()}
        if dashes:
            self._old_by_current |= {current.replace("_", "-"): old for old, current in current_by_old.items()}

    def current_name(self, name: str) -> str:
        return self.current_by_old.get(self.old_name(name), name)

    def old_name(self, name: str) -> str:
        return self._old_by_current.get(name, name)

    def describe_rename(self, old: str) -> str:
        return f"{old} was renamed: use {self.current_by_old[old]}"

    def check_current(self, name: str) -> None:
        """Raise ValueError if `name` is an old spelling."""
        if name in self.current_by_old:
            raise ValueError(self.describe_rename(name))

    def check_unambiguous(self, names: Iterable[str]) -> None:
        """Raise ValueError if `names` has two spellings of one name."""
        seen: dict[str, str] = {}
        for name in names:
            if (first := seen.setdefault(self.old_name(name), name)) != name:
                raise ValueError(
                    f"{first} and {name} are two names for one setting: keep only {self.current_name(name)}"
                )

    def with_old_keys(self, entry: Mapping[str, T]) -> dict[str, T]:
        """Return `entry` in the spelling that is stored. Raises ValueError if it has two spellings of one key."""
        self.check_unambiguous(entry)
        return {self.old_name(key): value for key, value in entry.items()}

    def with_old_names(self, names: Iterable[str]) -> list[str]:
        """Return the current `names`, followed by the old spellings of those that have one."""
        current = [*names]
        return [*current, *(old for old, name in self.current_by_old.items() if name in current)]


NO_RENAMES = RenamedKeys({})

_VOLUME = {"after": "failover_after", "before": "pre_copy", "behind": "post_copy"}
_ROUTE_LABEL = {"also": "redirect_from", "users": "basic_auth_users", "login": "forward_auth"}
_ROUTE = {**_ROUTE_LABEL, "accounts": "basic_auth_secret", "errors": "error_pages", "raw": "haproxy_config"}

VOLUME_KEYS = RenamedKeys(_VOLUME)
SERVICE_KEYS = RenamedKeys({"one_by_one": "ordered_start"})
ROUTE_KEYS = RenamedKeys(_ROUTE)
UPDATE_KEYS = RenamedKeys({"then": "promote_after", "x-then": "x-promote_after"})

MOUNT_LABELS = RenamedKeys({f"shoal.{old}": f"shoal.{new}" for old, new in {**_VOLUME, "anew": "reprovision"}.items()})
SERVICE_LABELS = RenamedKeys({f"shoal.web.{old}": f"shoal.web.{new}" for old, new in _ROUTE_LABEL.items()}, dashes=True)

ROUTE_FIELDS = RenamedKeys({old: new.replace("_", "-") for old, new in _ROUTE.items()})  # of --web
VOLUME_POLICIES = RenamedKeys({"home": "pinned"})
NOTIFICATION_TOPICS = RenamedKeys({"accounts": "credentials"})
REGISTRY_COMMANDS = RenamedKeys({"accounts": "credentials"})
_OLD_FLAG_BY_CURRENT = {
    "--unencrypted": "--unsealed",
    "--replace-after": "--patience",
    "--ordered-start": "--one-by-one",
    "--update-promote-after": "--update-then",
    "--registry-auth": "--account",
    "--from-node": "--node",
    "--rename-existing": "--set-aside",
    "--eab-key-id": "--account",
    "--eab-key-file": "--account-key-file",
}


def flag_renames(declared: Container[str]) -> RenamedKeys:
    """Return the renamed flags among those that one command declares."""
    return RenamedKeys({old: current for current, old in _OLD_FLAG_BY_CURRENT.items() if current in declared})
