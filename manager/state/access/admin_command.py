"""Names the command that gives a followed stack's commits the admin role."""

from __future__ import annotations

import shlex

from common.auth.caller import ADMIN
from common.model import Stack
from manager.state.access.commit_inputs import find_restricting_user
from manager.store.base import StoreView


def format_admin_command(view: StoreView, stack: Stack) -> str:
    """Return the command that lets a refused commit through, or "" if the next step is an approval or there is none."""
    follow = stack.follow
    if follow is None or follow.role == ADMIN or find_restricting_user(view, stack):
        return ""
    if not (follow.role or follow.user):
        return ""
    return shlex.join(["shoal", "stack", "follow", "--admin", "-p", stack.spec.name, follow.url])


def advise_admin_command(command: str) -> str:
    return f"remove those settings, or give everyone who can push to the branch the admin role with `{command}`"
