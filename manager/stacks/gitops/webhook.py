"""Store changes for the webhook of a followed stack, which has the leader poll the repository early.

A call sets `has_webhook_call`, and writes nothing if it is already set. The leader clears it just before it polls
(manager/controllers/gitops.py), so each call is followed by a poll that starts after it. Unlike `sync_requests`, a call retries nothing.
"""

from __future__ import annotations

import secrets

from msgspec.structs import replace

from common.errors import Conflict, NotFound
from common.model import Stack
from common.web.dashboard import WEBHOOK_PATH_PREFIX
from manager.stacks.revisions import find_stack
from manager.state.vault import Vault
from manager.state.web.dashboard_domain import get_dashboard_domain
from manager.store.base import Change, PutObject, StoreView

SECRET_SIZE = 32  # bytes


def generate_webhook_secret() -> str:
    return secrets.token_hex(SECRET_SIZE)


def check_can_create_webhook(view: StoreView, stack: Stack) -> None:
    """Raise Conflict if the stack has a webhook, or the cluster cannot serve one."""
    name = stack.spec.name
    if stack.webhook_secret:
        raise Conflict(
            f"stack {name} already has a webhook: to replace its secret, run `shoal stack webhook rotate {name}`"
        )
    if get_dashboard_domain(view) is None:
        raise Conflict(
            "webhooks are served at the dashboard's domain, which is not enabled: "
            "run `shoal cluster dashboard enable HOSTNAME` first"
        )


def check_has_webhook(stack: Stack) -> None:
    name = stack.spec.name
    if not stack.webhook_secret:
        raise NotFound(f"stack {name} has no webhook: create one with `shoal stack webhook create {name}`")


def with_webhook_secret(stack: Stack, secret: str, vault: Vault) -> Stack:
    """Also forget the last call, which would suggest that the Git server has this secret."""
    return replace(stack, webhook_secret=vault.seal(stack.id, secret.encode()), webhook_called_at=None)


def without_webhook(stack: Stack) -> Stack:
    return replace(stack, webhook_secret=b"", webhook_called_at=None, has_webhook_call=False)


def read_webhook_secret(view: StoreView, name: str, vault: Vault) -> bytes:
    """Return b"" if the stack does not exist or has no webhook."""
    stack = find_stack(view, name)
    if stack is None or not stack.webhook_secret:
        return b""
    return vault.unseal(stack.id, stack.webhook_secret)


def find_webhook_url(view: StoreView, stack: Stack) -> str:
    """Return "" while the dashboard has no domain."""
    domain = get_dashboard_domain(view)
    return f"{domain.url}{WEBHOOK_PATH_PREFIX}{stack.spec.name}" if domain else ""


def record_webhook_call(view: StoreView, name: str) -> list[Change]:
    """Request a poll. The view must be current, or a request that the leader has already taken would hide this one."""
    stack = find_stack(view, name)
    if stack is None or not stack.webhook_secret:
        return []
    is_first_with_secret = stack.webhook_called_at is None
    if stack.has_webhook_call and not is_first_with_secret:
        return []
    return [PutObject(replace(stack, has_webhook_call=True, webhook_called_at=view.now))]
