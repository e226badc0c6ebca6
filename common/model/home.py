"""Homes of volumes: on which node a service's data is, which others have copies, and what is wanted of it."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Object, Spec

DEFAULT_FAILOVER_AFTER = 60 * 10**9  # ns, where the volume does not say how long its home may be silent


class BackupPlan(Spec, frozen=True, kw_only=True):
    """`to`: the name of a target. `every`: ns between backups. `keep`: how many restic keeps, by "last", "hourly", "daily", "weekly",
    "monthly" and "yearly"; all where it is empty."""

    to: str = ""
    every: int = 0
    keep: dict[str, int] = {}


class VolumeHomeSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """As the services say that mount the volume.

    `copies`: so many other nodes have the data, too. `after`: nanoseconds for which the home may be silent before a copy takes its place.
    `pause`: containers that write to the volume stand still for the end of a copy. Where they do not, `before` and `behind` are commands
    that run around it, each only in the tasks that declare it. `anew`: without a copy, a task begins with an empty volume then.
    """

    name: str = ""
    copies: int = 0
    after: int = DEFAULT_FAILOVER_AFTER
    pause: bool = True
    before: list[str] = []
    behind: list[str] = []
    anew: bool = False
    backup: BackupPlan | None = None


class VolumeState(Spec, frozen=True, kw_only=True):
    """What a node has of a volume, in its own words. `number`: of the home that the data is from. `taken`: the moment of which a copy's
    data is; EPOCH for the volume itself. `size` in bytes. `aside`: names of volumes with data of an earlier home, which were set aside.
    `backed_up`: when the last backup began that went well. `saving`: when the one began that goes on, of which `saved` percent are done, in
    tens; EPOCH where there is none. `trouble`: why the last copy or backup did not. `handed`: of a home that was
    closed, its `closing` as of which the next home has all of the data. Nothing but defaults: the node has nothing of the volume.
    """

    number: int = 0
    taken: datetime = EPOCH
    size: int = 0
    aside: list[str] = []
    backed_up: datetime = EPOCH
    saving: datetime = EPOCH
    saved: int = 0
    trouble: str = ""
    handed: int = 0


class VolumeHome(Object, frozen=True, kw_only=True):
    """`number` counts the volume's homes: what a node has of an earlier one is older. `copies`: ids of nodes that are to have copies.
    `states` by node.

    `moving`: the id of the node that is to be the next home, one of `copies`. `closed`: until it is, no task uses the volume; `closing`
    counts how often that was so. `since`: when the move began, or the volume was closed for it. `note`: why the last move was given up.
    `leaving`: the volume is to go from all nodes. `released`: tasks may begin anew elsewhere (manager/loops/anew.py).

    `addresses`: host:port at which these nodes take connections from others. Only nodes are told them, the store has none.
    """

    spec: VolumeHomeSpec
    node_id: str = ""
    number: int = 1
    copies: list[str] = []
    moving: str = ""
    closed: bool = False
    closing: int = 0
    since: datetime = EPOCH
    note: str = ""
    leaving: bool = False
    released: bool = False
    states: dict[str, VolumeState] = {}
    addresses: dict[str, str] = {}
