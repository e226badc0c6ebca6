"""Stores the user name of a followed repository's URL, as in https://NAME@host/path.

The name can be a token, so it is encrypted, and the stored URL lacks it. It is kept until a request has another name or another
repository.
"""

from __future__ import annotations

from collections.abc import Iterable

from common.fs.gitsource import normalize_git_url
from common.model import Stack
from manager.state.vault import Vault


def seal_login(stack: Stack, url: str, login: str, vault: Vault) -> bytes:
    """Return the stack's `sealed_login` once it follows `url`. `login` is that of the request."""
    if not login:
        return stack.sealed_login if _is_login_for(stack, url) else b""
    return vault.seal(stack.id, login.encode())


def unseal_login(stack: Stack, url: str, vault: Vault) -> str:
    """Return the stored name if it belongs to the repository `url`, or "". Raises Unavailable."""
    return vault.unseal(stack.id, stack.sealed_login).decode() if _is_login_for(stack, url) else ""


def find_login(stacks: Iterable[Stack], url: str, vault: Vault) -> str:
    """Return the first name that one of the stacks has stored for the repository `url`, or ""."""
    return next(filter(None, (unseal_login(stack, url, vault) for stack in stacks)), "")


def _is_login_for(stack: Stack, url: str) -> bool:
    if not stack.sealed_login or stack.follow is None:
        return False
    return _repository_of(stack.follow.url) == _repository_of(url)


def _repository_of(url: str) -> str:
    return normalize_git_url(url).rstrip("/").removesuffix(".git")
