"""Stores the user name of a followed repository's URL, as in https://NAME@host/path.

The name can be a token, so it is encrypted, and the stored URL lacks it. Like the stack's secret, it is kept until a request has
another name or another server.
"""

from __future__ import annotations

from collections.abc import Iterable

from common.follow_settings import is_same_server
from common.model import Stack
from common.model.feature_gates import GIT_LOGINS
from manager.state.vault import Vault
from manager.store.base import StoreView
from manager.validation.version_skew import check_managers_support


def seal_login(view: StoreView, stack: Stack, url: str, login: str, vault: Vault) -> bytes:
    """Return the stack's `sealed_login` once it follows `url`. `login` is that of the request. Raises Conflict."""
    if not login:
        return stack.sealed_login if _is_login_for(stack, url) else b""
    check_managers_support(view, GIT_LOGINS, "a user name in a Git URL")
    return vault.seal(stack.id, login.encode())


def unseal_login(stack: Stack, url: str, vault: Vault) -> str:
    """Return the stored name if it belongs to the server of `url`, or "". Raises Unavailable."""
    return vault.unseal(stack.id, stack.sealed_login).decode() if _is_login_for(stack, url) else ""


def find_login(stacks: Iterable[Stack], url: str, vault: Vault) -> str:
    """Return the first name that one of the stacks has stored for the server of `url`, or ""."""
    return next(filter(None, (unseal_login(stack, url, vault) for stack in stacks)), "")


def _is_login_for(stack: Stack, url: str) -> bool:
    return bool(stack.sealed_login) and stack.follow is not None and is_same_server(stack.follow.url, url)
