"""Maps OIDC groups to roles according to --oidc-groups: GROUP=ROLE or GROUP=deploy:STACK:STACK."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from common.auth.caller import DEPLOY, ROLES
from common.compose.names import check_stack_name
from common.errors import InvalidArgument

ANY_GROUP = "*"


class GroupMapping(NamedTuple):
    group: str
    role: str
    stacks: tuple[str, ...] = ()


def parse_group_mapping(text: str) -> GroupMapping:
    """Parse one value of --oidc-groups. Raises InvalidArgument."""
    group, _, rights = text.rpartition("=")
    role, *stacks = rights.split(":")
    if not group or role not in ROLES or (role == DEPLOY) != bool(stacks):
        raise InvalidArgument(
            f"invalid oidc-groups {text!r}: it looks like admins=admin or team=deploy:shop:blog, with the role admin, deploy and "
            "its stacks, view or metrics"
        )
    return GroupMapping(group, role, tuple(sorted({check_stack_name(name) for name in stacks})))


def role_for_groups(grants: Iterable[GroupMapping], groups: Collection[str]) -> tuple[str, list[str]] | None:
    """Return the role and stacks for a member of `groups`, or None. If several roles apply, the first in ROLES wins."""
    found = [grant for grant in grants if grant.group in groups or grant.group == ANY_GROUP]
    if not found:
        return None
    role = min((grant.role for grant in found), key=ROLES.index)
    return role, sorted({stack for grant in found if grant.role == role for stack in grant.stacks})
