"""Provides helpers shared by the swarm commands: the join address, the unlock key and spec updates."""

from __future__ import annotations

from typing import Any

from cli.session import CliSession


def manager_address(session: CliSession) -> str:
    """Return the manager address to use in a join command, preferring this node's address."""
    swarm = session.client.get("/info")["Swarm"]
    managers = {m.get("NodeID", ""): str(m["Addr"]) for m in swarm.get("RemoteManagers") or []}
    return managers.get(swarm.get("NodeID", "")) or next(iter(managers.values()), "")


def show_unlock_key(session: CliSession) -> None:
    print_unlock_key(session.client.get("/swarm/unlockkey")["UnlockKey"])


def print_unlock_key(key: str) -> None:
    print(
        "To unlock a swarm manager after it restarts, run the `shoal swarm unlock` command and provide the following key:\n"
    )
    print(f"    {key}\n")
    print("Keep it in a safe place: without it, a restarted manager cannot be unlocked.")


def update_swarm(session: CliSession, changes: dict[str, Any], **query: Any) -> Any:
    """Merge changes into the swarm's spec. The request fails if the spec was modified concurrently."""
    swarm = session.client.get("/swarm")
    spec = swarm["Spec"]
    for section, values in changes.items():
        spec[section] = {**(spec.get(section) or {}), **values}
    return session.client.post("/swarm/update", spec, version=swarm["Version"]["Index"], **query)
