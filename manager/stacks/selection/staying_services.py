"""Finds the deployed services that a deploy leaves as they are, although its project does not enable them."""

from __future__ import annotations

from typing import NamedTuple

from common.model import Deployment
from common.service_selection import describe_other_services
from manager.stacks.selection.coverage import (
    advise_removal,
    describe_kept_orphans,
    find_kept_orphans,
    find_services_by_key,
    select_by_files,
)
from manager.state.vault import Vault
from manager.store.base import StoreView


class StayingServices(NamedTuple):
    """Holds compose keys. `orphans` stay only on a development node, or if the deploy names services."""

    inactive: frozenset[str] = frozenset()
    others: frozenset[str] = frozenset()
    orphans: frozenset[str] = frozenset()

    @property
    def keys(self) -> frozenset[str]:
        return self.inactive | self.undeclared

    @property
    def undeclared(self) -> frozenset[str]:
        return self.others | self.orphans


def find_staying_services(view: StoreView, name: str, deployment: Deployment, vault: Vault) -> StayingServices:
    absent = frozenset(find_services_by_key(view, name).keys() - deployment.project["services"].keys())
    others = absent.intersection(deployment.other_services)
    if deployment.files:
        others |= absent & select_by_files(view, name, deployment.files, vault).others
    inactive = absent.intersection(deployment.inactive) - others
    if deployment.only:
        # Without files, as in `stack deploy`, Swarm's rules apply to the services that stay.
        return StayingServices(inactive, others, absent - inactive - others if deployment.files else frozenset())
    if deployment.remove_orphans:
        return StayingServices(inactive)

    orphans: set[str] = set()
    if deployment.origin and not deployment.build_attempt:
        orphans = find_kept_orphans(view, name, {*deployment.project["services"], *inactive, *others})
    return StayingServices(inactive, others, frozenset(orphans))


def describe_staying_services(staying: StayingServices, deployment: Deployment) -> list[str]:
    """A deploy that names its services leaves all others alone, which needs no note."""
    if deployment.only:
        return []
    notes = [describe_kept_orphans(staying.orphans)] if staying.orphans else []
    if staying.others:
        notes.append(describe_other_services(staying.others) + advise_removal(deployment.files))
    return notes
