"""Describes a job that runs a service on copies of set-aside volumes (`shoal volume salvage`).

The plan is not part of the job's spec, so no client can write one. The spec has an empty anonymous volume in place of each of the
service's volumes and host paths, which keeps the job out of their placement. Its node replaces those according to the plan.
"""

from __future__ import annotations

from common.model.base import Spec


class SalvageMount(Spec, frozen=True, kw_only=True):
    """Describes what the service mounts at `target`: a `volume` with an optional `subpath`, or a `host_path`.

    `copy_of` is the set-aside volume that stands in for `volume`, if there is one.
    """

    target: str = ""
    volume: str = ""
    subpath: str = ""
    host_path: str = ""
    copy_of: str = ""


class SalvagePlan(Spec, frozen=True, kw_only=True):
    """`slot_name`, such as `shop_db.1`, is set if the service's tasks derive their hostname from it."""

    mounts: tuple[SalvageMount, ...] = ()
    slot_name: str = ""
