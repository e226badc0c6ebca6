"""Plans and commits a deployment, as the options of its command require."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from cli.api.errors import CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.names.actions import request_start
from cli.stack.checkout.checkout import Checkout
from cli.stack.commit.plan import describe_removed_services
from cli.stack.commit.request import DeploymentBody, build_deployment, send_deployment, with_notes
from cli.stack.deployed.deployed_images import Image
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.stack import DeployedStack

if TYPE_CHECKING:
    from common.responses.plans import Plan, Step


class CommitOptions(NamedTuple):
    """Holds what a command adds to its request.

    - `fields`: further fields of the Deployment.
    - `body`: the whole request, for a command that encodes its own.
    - `one_off`: see send_deployment().
    """

    fields: Mapping[str, Any] = {}
    body: DeploymentBody | None = None
    one_off: Mapping[str, bool | str] | None = None
    no_start: bool = False
    exit_code: int = EXIT_INVALID_COMPOSE


class DeploymentSender:
    """Sends a checkout's deployment against one snapshot of its stack. Its methods raise CliError."""

    def __init__(
        self, node: DeployTargetNode, checkout: Checkout, stack: DeployedStack, options: CommitOptions
    ) -> None:
        self._node = node
        self._checkout = checkout
        self._stack = stack
        self._options = options

    def encode(self, images: Mapping[str, Image]) -> DeploymentBody:
        return self._options.body or build_deployment(self._checkout, self._stack, images)

    def plan(self, images: Mapping[str, Image], *, resolves_images: bool = True) -> Plan:
        body = self.encode(images)
        if not resolves_images:  # an empty pin skips the lookup, so a file can be checked before its images are loaded
            body = {**body, "Images": {name: {} for name in body["Project"]["services"]} | body["Images"]}
        return self._send(body, dry_run=True)

    def predict_stops(self, images: Mapping[str, Image]) -> list[str]:
        """Return the stops that the managers can foresee without resolving images. The commit reports any others, and any error."""
        if self._stack.sent_project is None or self._options.body:
            return []
        try:
            return self.plan(images, resolves_images=False).get("Stops", [])
        except CliError:
            return []

    def commit(self, body: DeploymentBody) -> Plan:
        """Send the deployment and return its plan. The services that --no-recreate keeps are only started."""
        if self._options.one_off is None:
            body = {**body, "CheckedRevisions": self._stack.revision_ids}
        if self._options.no_start:
            body = {**body, "NoStart": True}

        plan: Plan = {"Name": self._stack.name, "Changed": False, "Steps": [], "Notes": []}
        if self._stack.sent_project:
            plan = self._send(body)
        self._start_kept_services(plan)
        if self._options.body:
            return plan  # `stack deploy` prints each step
        return with_notes(plan, describe_removed_services(plan))

    def _send(self, body: DeploymentBody, *, dry_run: bool = False) -> Plan:
        return send_deployment(
            self._node,
            self._checkout.project,
            body,
            self._stack.path_plan,
            dry_run=dry_run,
            exit_code=self._options.exit_code,
            one_off=self._options.one_off,
        )

    def _start_kept_services(self, plan: Plan) -> None:
        starts = not self._options.no_start
        kept = [*self._stack.kept_services.values()]
        for service in kept:
            step: Step = {"Kind": "service", "Name": service["Spec"]["Name"], "Action": "keep"}
            if starts and service.get("Stopped"):
                step |= {"Action": "update", "Fields": [{"Name": "state", "Old": "stopped", "New": "running"}]}
                plan["Changed"] = True
            plan["Steps"].append(step)
        if starts and kept:
            request_start(self._node.client, kept)
