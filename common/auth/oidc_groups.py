"""Maps OIDC groups to roles according to --oidc-groups: GROUP=ROLE or GROUP=deploy:STACK:STACK."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from common.auth.caller import DEPLOY, ROLES
from common.compose.names import check_stack_name
from common.errors import InvalidArgument

ANY_GROUP = "*"


class OidcGroupMapping(NamedTuple):
    group: str
    role: str
    stacks: tuple[str, ...] = ()


def parse_group_mapping(text: str) -> OidcGroupMapping:
    """Parse one value of --oidc-groups. Raises InvalidArgument."""
    group, _, permissions = text.rpartition("=")
    role, *stacks = permissions.split(":")
    if not group or role not in ROLES or (role == DEPLOY) != bool(stacks):
        raise InvalidArgument(
            f"invalid oidc-groups {text!r}: expected GROUP=admin, GROUP=view, GROUP=metrics or GROUP=deploy:STACK[:STACK...]"
        )
    return OidcGroupMapping(group, role, tuple(sorted({check_stack_name(name) for name in stacks})))


def role_for_groups(mappings: Iterable[OidcGroupMapping], groups: Collection[str]) -> tuple[str, list[str]] | None:
    """Return the role and stacks for a member of `groups`, or None. If several roles apply, the first in ROLES wins."""
    matching = [mapping for mapping in mappings if mapping.group in groups or mapping.group == ANY_GROUP]
    if not matching:
        return None
    role = min((mapping.role for mapping in matching), key=ROLES.index)
    return role, sorted({stack for mapping in matching if mapping.role == role for stack in mapping.stacks})
