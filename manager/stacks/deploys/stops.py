"""Stops a deploy whose plan would do harm, unless the user has accepted each stop. The client and the dashboard ask for that.

A stop is for a change, never for a state that is already deployed. Its text identifies it, so it must not vary between a plan and
the deploy that follows.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import Conflict
from common.model import Deployment, Node
from manager.stacks.deploys.backup_stops import find_ignored_backup_stops, find_unknown_target_stops
from manager.stacks.deploys.database_ports import find_database_port_stops
from manager.stacks.deploys.empty_volumes import ReplacementFinder, describe_replacements
from manager.stacks.deploys.footprints import find_deployed_footprints
from manager.stacks.deploys.one_off_images import find_one_off_image_stops
from manager.stacks.plans.plan import DeployPlan
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.volumes.detached_volumes import Detachment
from manager.store.base import StoreView
from manager.validation.node_policy import is_development_cluster


class DeployStopped(Conflict):
    def __init__(self, stops: Sequence[str]) -> None:
        super().__init__("\n".join([*stops, "Nothing was changed. Plan the deploy again, and confirm it."]))
        self.stops = stops


class Stops(NamedTuple):
    """Holds a plan's stops. They name the `detachments`, which therefore need no note.

    With `needs_reports`, one is about a volume that seems new, which another node may just have restored.
    """

    texts: Sequence[str] = ()
    detachments: Sequence[Detachment] = ()
    needs_reports: bool = False


def find_deploy_stops(
    view: StoreView,
    planned: StoreView,
    prepared: PreparedDeployment,
    whole: PreparedDeployment,
    detachments: Sequence[Detachment],
) -> Stops:
    """`whole` also has the services that the deploy does not select."""
    deployment = prepared.deployment
    if is_development_cluster(view) or deployment.keep_networks:  # the latter marks `stack deploy`
        return Stops()

    whole = whole._replace(services=whole.services | prepared.services)
    deployed = find_deployed_footprints(view, whole)
    replacements = []
    if not deployment.renew_volumes:
        finder = ReplacementFinder(view, planned, whole, deployed)
        replacements = finder.find(prepared.services, prepared.services.values(), detachments)
    replacing = {each.new.source for each in replacements}
    ignored = [text for name, text in find_ignored_backup_stops(view, prepared).items() if name not in replacing]

    texts = [*find_database_port_stops(prepared, deployed)]
    texts += describe_replacements(prepared.name, replacements)
    texts += ignored
    texts += find_unknown_target_stops(view, prepared, deployed)
    is_accepted = {*ignored} <= {*(deployment.accepted_stops or ())}
    return Stops(
        [*dict.fromkeys(texts)],
        [each.detachment for each in replacements if each.detachment],
        needs_reports=not is_accepted and view.count(Node) > 1,
    )


def find_one_off_stops(view: StoreView, prepared: PreparedDeployment, whole: PreparedDeployment) -> list[str]:
    """A one-off command updates no service and starts no schedule, but it can publish ports, and create or convert volumes."""
    if is_development_cluster(view):
        return []

    deployed = find_deployed_footprints(view, whole)
    replacements = ReplacementFinder(view, view, whole, deployed).find((), prepared.services.values())
    texts = [*find_database_port_stops(prepared, deployed)]
    texts += describe_replacements(prepared.name, replacements)
    texts += find_ignored_backup_stops(view, prepared).values()
    texts += find_one_off_image_stops(view, prepared)
    return [*dict.fromkeys(texts)]


def check_stops_accepted(plan: DeployPlan, deployment: Deployment) -> None:
    """Raise DeployStopped. A deployment without `accepted_stops`, such as that of `stack deploy`, never stops."""
    if deployment.accepted_stops is None:
        return
    if stops := [stop for stop in plan.stops if stop not in deployment.accepted_stops]:
        raise DeployStopped(stops)


def with_stops_as_notes(plan: DeployPlan, deployment: Deployment) -> DeployPlan:
    """Report the stops of a committed deploy to a client that does not handle them, as those of 0.8.0 do not."""
    if deployment.accepted_stops is not None:
        return plan
    return replace(plan, stops=[], notes=[*plan.notes, *(f"WARNING: {stop}" for stop in plan.stops)])
