"""Decides which stack owns a network, secret or config that several stacks declare under one name.

The first stack keeps it for as long as that stack exists. The others use it unchanged, and the next one to deploy after that adopts it.
"""

from __future__ import annotations

from common.compose.names import STACK_LABEL
from common.model import Config, Network, Secret, Service, Stack
from manager.store.base import StoreView


def is_owned_by_other_stack(view: StoreView, resource: Network | Secret | Config, stack: str) -> bool:
    owner = resource.spec.labels.get(STACK_LABEL, "")
    return owner not in ("", stack) and _stack_exists(view, owner)


def _stack_exists(view: StoreView, name: str) -> bool:
    """A stack that Docker's client has deployed has services, but no record."""
    has_services = any(not service.pending_delete for service in view.find(Service, "stack", name))
    return has_services or bool(view.find(Stack, "name", name))
