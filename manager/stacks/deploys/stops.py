"""Stops a deploy whose plan would do harm, unless the user has accepted each stop. The client and the dashboard ask for that.

A stop is for a change, never for a state that is already deployed. Its text identifies it, so it must not vary between a plan and
the deploy that follows.
"""

from __future__ import annotations

from collections.abc import Sequence

from common.errors import Conflict
from common.model import Deployment
from manager.stacks.deploys.database_ports import find_database_port_stops
from manager.stacks.plans.plan import DeployPlan
from manager.stacks.plans.translate import PreparedDeployment
from manager.store.base import StoreView
from manager.validation.node_policy import is_development_cluster


class DeployStopped(Conflict):
    def __init__(self, stops: Sequence[str]) -> None:
        super().__init__("\n".join([*stops, "Nothing was changed. Plan the deploy again, and confirm it."]))
        self.stops = stops


def find_stops(view: StoreView, prepared: PreparedDeployment) -> list[str]:
    if is_development_cluster(view):
        return []
    return [*dict.fromkeys(find_database_port_stops(view, prepared))]


def check_stops_accepted(plan: DeployPlan, deployment: Deployment) -> None:
    """Raise DeployStopped. A deployment without `accepted_stops`, such as that of `stack deploy`, never stops."""
    if deployment.accepted_stops is None:
        return
    if stops := [stop for stop in plan.stops if stop not in deployment.accepted_stops]:
        raise DeployStopped(stops)
