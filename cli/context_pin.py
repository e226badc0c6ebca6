"""Stores what a context knows about its cluster, under the key "Cluster" of its endpoint."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

from cli import contexts
from cli.api.errors import CliError

_MAX_WORKER_CANDIDATES = 4  # each unreachable one delays an error by the connection timeout
# Contexts that Shoal wrote stand for the whole cluster. In those of earlier releases, only the description shows this.
_GENERATED_DESCRIPTION = re.compile(r"Created by shoal cluster \w+|User \S+ of a Shoal cluster|Signed in as .*")


class PinnedContext:
    """Represents one of Shoal's own contexts. It has no `cluster_id` until it has reached a manager.

    `verified` has the addresses at which this user has reached nodes, and `derived` likely addresses of the other nodes, by node ID.
    `home` is the address of a context that the user created for one node. `is_development` is what the manager last reported,
    or None if no manager has.
    """

    def __init__(self, context: dict[str, Any]) -> None:
        self._context = context
        stored = context["Endpoints"]["docker"].get("Cluster") or {}
        self.name: str = context["Name"]
        self.addresses = contexts.context_addresses(context)
        self.cluster_id: str = stored.get("ID", "")
        self.manager_ids: list[str] = stored.get("Managers", [])
        self.verified: dict[str, str] = dict(stored.get("Verified", {}))
        self.derived: dict[str, str] = dict(stored.get("Derived", {}))
        self.home: str = stored.get("Home", "")
        self.is_development: bool | None = stored.get("Development")

        description = (context.get("Metadata") or {}).get("Description") or ""
        if not stored and len(self.addresses) == 1 and not _GENERATED_DESCRIPTION.fullmatch(description):
            self.home = self.addresses[0]

    @property
    def node_addresses(self) -> dict[str, str]:
        return self.derived | self.verified

    def list_candidates(self) -> list[str]:
        """Return the addresses to try. Some workers come last, because they may have been promoted since the last command."""
        workers = [address for address in self.node_addresses.values() if address and address not in self.addresses]
        return [*self.addresses, *workers[:_MAX_WORKER_CANDIDATES]]

    def record_address(self, node_id: str, address: str) -> None:
        """Record that `address` leads to the node. It replaces the node's previous address."""
        previous = self.node_addresses.get(node_id)
        self.addresses = [*dict.fromkeys(address if listed == previous else listed for listed in self.addresses)]
        self.derived.pop(node_id, None)
        self.verified[node_id] = address

    def update_nodes(self, derived: dict[str, str], manager_ids: list[str]) -> None:
        """Replace the nodes with the keys of `derived`, and list the managers. An address whose node is unknown stays listed."""
        known = set(self.node_addresses.values())
        self.verified = {id: address for id, address in self.verified.items() if id in derived}
        self.derived = {id: address for id, address in derived.items() if id not in self.verified}
        self.manager_ids = manager_ids

        managers = [address for id, address in self.node_addresses.items() if id in manager_ids and address]
        kept = [address for address in self.addresses if address in managers or address not in known]
        self.addresses = [*dict.fromkeys([*kept, *managers])]

    def try_first(self, address: str) -> None:
        """Rotate the addresses, so that those before `address` are tried last."""
        if address not in self.addresses:
            self.addresses.insert(0, address)
        index = self.addresses.index(address)
        self.addresses = self.addresses[index:] + self.addresses[:index]

    def reset_to(self, address: str) -> None:
        """Forget the cluster, because the node at `address` has left it."""
        self.addresses = [address]
        self.cluster_id = ""

    def save(self) -> None:
        context = contexts.with_addresses(self._context, self.addresses)
        docker = context["Endpoints"]["docker"]
        docker.pop("Cluster", None)
        if self.cluster_id:
            docker["Cluster"] = {
                "ID": self.cluster_id,
                "Managers": self.manager_ids,
                "Verified": self.verified,
                "Derived": self.derived,
                "Home": self.home,
                "Development": self.is_development,
            }
        if context != self._context:
            with suppress(CliError):  # the configuration directory may be read-only
                contexts.save_context(context)


def load_pinned_context(name: str) -> PinnedContext | None:
    """Return None for the default context, and for any other that is only an address."""
    if name not in contexts.list_contexts():
        return None
    context = contexts.load_context(name)
    return PinnedContext(context) if contexts.is_pinnable(context) else None
