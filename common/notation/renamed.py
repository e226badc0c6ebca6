"""Lists the keys, labels and flags that were renamed, and converts between their spellings.

Users may write either spelling. Parsers, help and messages use the current spelling. Stored specs and requests use the old spelling,
so that specs stay unchanged when a user switches and nodes of earlier releases can read them. docs/reference/renamed.md is generated
from these tables.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import TypeVar

T = TypeVar("T")


class RenamedKeys:
    """Maps the old names of one `place`, such as the keys of a route, to their current names.

    With `dashes`, a current name may also be written with dashes instead of underscores.
    """

    def __init__(self, place: str, current_by_old: Mapping[str, str], *, dashes: bool = False) -> None:
        self.place, self.current_by_old = place, current_by_old
        self._old_by_current = {current: old for old, current in current_by_old.items()}
        if dashes:
            self._old_by_current |= {current.replace("_", "-"): old for old, current in current_by_old.items()}

    def current_name(self, name: str) -> str:
        return self.current_by_old.get(self.old_name(name), name)

    def old_name(self, name: str) -> str:
        return self._old_by_current.get(name, name)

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


NO_RENAMES = RenamedKeys("", {})

_VOLUME = {"after": "failover_after", "before": "pre_copy", "behind": "post_copy"}
_ROUTE_LABEL = {"also": "redirect_from", "users": "basic_auth_users", "login": "forward_auth"}
_ROUTE = {**_ROUTE_LABEL, "accounts": "basic_auth_secret", "errors": "error_pages", "raw": "haproxy_config"}

VOLUME_KEYS = RenamedKeys("`volumes.NAME.x-shoal`", _VOLUME)
SERVICE_KEYS = RenamedKeys("`services.NAME.x-shoal`", {"one_by_one": "ordered_start"})
ROUTE_KEYS = RenamedKeys("`services.NAME.x-shoal.web`", _ROUTE)
UPDATE_KEYS = RenamedKeys(
    "`services.NAME.deploy.update_config`", {"then": "promote_after", "x-then": "x-promote_after"}
)

MOUNT_LABELS = RenamedKeys(
    "Label of a mount", {f"shoal.{old}": f"shoal.{new}" for old, new in {**_VOLUME, "anew": "reprovision"}.items()}
)
SERVICE_LABELS = RenamedKeys(
    "Label of a service", {f"shoal.web.{old}": f"shoal.web.{new}" for old, new in _ROUTE_LABEL.items()}, dashes=True
)

ROUTE_FIELDS = RenamedKeys("Field of `--web`", {old: new.replace("_", "-") for old, new in _ROUTE.items()})
VOLUME_POLICIES = RenamedKeys("`shoal swarm update --volumes`", {"home": "pinned"})
NOTIFICATION_TOPICS = RenamedKeys("`shoal notify add --only`", {"accounts": "credentials"})
REGISTRY_COMMANDS = RenamedKeys("`shoal registry`", {"accounts": "credentials"})
FLAGS = (  # a command accepts the old flag if it declares the current one
    RenamedKeys("`shoal cluster backup`", {"--unsealed": "--unencrypted"}),
    RenamedKeys("`shoal registry update`", {"--patience": "--replace-after"}),
    RenamedKeys(
        "`shoal service create`, `update`",
        {"--one-by-one": "--ordered-start", "--update-then": "--update-promote-after"},
    ),
    RenamedKeys("`shoal stack follow`", {"--account": "--registry-auth"}),
    RenamedKeys("`shoal volume restore`", {"--node": "--from-node", "--set-aside": "--rename-existing"}),
    RenamedKeys("`shoal web update`", {"--account": "--eab-key-id", "--account-key-file": "--eab-key-file"}),
)


def flag_renames(declared: Container[str]) -> RenamedKeys:
    """Return the renamed flags among those that one command declares."""
    return RenamedKeys(
        "", {old: new for table in FLAGS for old, new in table.current_by_old.items() if new in declared}
    )
