"""Stops the removal or demotion of the last admin, unless the user consents."""

from __future__ import annotations

from collections.abc import Collection

from common.auth.caller import ADMIN
from common.errors import Conflict
from common.model import User
from manager.state.access.user_credentials import iter_credentials
from manager.store.base import StoreView


def find_last_admin_stops(view: StoreView, leaving: Collection[User]) -> list[str]:
    """Return the harm, if any, of taking the admin role from these users."""
    admins = {user.id: user for user in view.all(User) if user.spec.role == ADMIN and _can_sign_in(view, user)}
    if not admins or admins.keys() - {user.id for user in leaving}:
        return []
    names = ", ".join(sorted(user.spec.name for user in admins.values()))
    return [
        f"Without {names}, no admin can sign in, and only the command line on a manager can administer the cluster. "
        "Create another admin first."
    ]


def check_other_admin_remains(view: StoreView, user: User) -> None:
    """Raise Conflict if the user is the last admin."""
    if stops := find_last_admin_stops(view, [user]):
        raise Conflict(f"{stops[0]} If this is intended, repeat the request with force=1.", ("user", user.spec.name))


def _can_sign_in(view: StoreView, user: User) -> bool:
    """An OIDC user counts only with a session, because the stored role outlasts the groups and the account at the provider."""
    return any(credential.expires_at > view.now for _, credential in iter_credentials(user))
