"""The control loops; `all_loops()` is what a leader runs."""

from __future__ import annotations

from collections.abc import Callable

from common.ids import object_id
from manager.loops.allocator import Allocator
from manager.loops.balance import Balance
from manager.loops.base import Loop
from manager.loops.copies import Copies, IdleBlobs
from manager.loops.dependencies import Dependencies
from manager.loops.enforcer import Enforcer
from manager.loops.globals import Global
from manager.loops.homes import Homes
from manager.loops.jobs import Jobs
from manager.loops.key_rotation import KeyRotation
from manager.loops.leaving import Leaving
from manager.loops.orphans import Orphans
from manager.loops.reaper import Reaper
from manager.loops.replicated import Replicated
from manager.loops.restart import Restart
from manager.loops.roles import Roles
from manager.loops.root_rotation import RootRotation
from manager.loops.scheduler import Scheduler
from manager.loops.schedules import Schedules
from manager.loops.updater import Updater
from manager.scheduler.usage import Usage
from manager.state.slots import Ids
from manager.state.vault import Vault


def all_loops(
    ids: Ids = object_id, vault: Vault | None = None, silence: Callable[[str], float] = lambda node_id: 0.0
) -> list[Loop]:
    """One of each, in the order in which work runs through them; that of the cluster's key where there is one. `silence`: see Homes."""
    usage = Usage()
    return [
        Homes(silence),
        Enforcer(),
        Replicated(ids),
        Global(ids),
        Schedules(),
        Jobs(ids),
        Updater(ids),
        Dependencies(),
        Restart(ids),
        Allocator(),
        Balance(usage, ids),
        Scheduler(usage),
        Orphans(),
        Reaper(),
        Leaving(),
        RootRotation(),
        Roles(),
        Copies(),
        IdleBlobs(),
        *([KeyRotation(vault)] if vault else []),
    ]
