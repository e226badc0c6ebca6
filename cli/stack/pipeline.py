"""Runs the steps of a deploy: read the checkout, read the stack, check, confirm, build and commit.

`up`, `plan`, `watch`, `compose run`, `compose create`, `stack deploy` and followed commits differ only in their checks, their image
plan and their commit options. Watching the result is left to the command.

A commit names the revision that was checked. If another deploy has replaced it, the checks run again, but the builds do not.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from cli.api.errors import ApiError, CliError
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.consent import require_consent
from cli.stack.build.plan import ImagePlan, ProjectImages
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.directory_record import record_directory
from cli.stack.checkout.variables import fetch_stored_variables
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.missing_commit import is_behind_service
from cli.stack.checks.registry import CHECKS, DeployMode
from cli.stack.checks.unfetched import describe_unfetched_files
from cli.stack.commit.commit import CommitOptions, DeploymentSender
from cli.stack.commit.plan import read_stops
from cli.stack.commit.request import with_notes
from cli.stack.confirm.confirmation import Confirmation, list_notes, list_stops
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.stack import DeployedStack, Forecast
from cli.stack.previews import check_preview_not_removed, register_preview
from common.reasons import ErrorCode

if TYPE_CHECKING:
    from common.responses.plans import Plan

# An attempt fails only if another deploy succeeds, so this many deploys of one stack can overlap.
MAX_COMMIT_ATTEMPTS = 50


class Deploy:
    """Takes one project through the steps. Its methods raise CliError, and SilentExit if the user declines."""

    def __init__(
        self,
        node: DeployTargetNode,
        project: ComposeProject,
        images: ImagePlan,
        options: CommitOptions | None = None,
        *,
        mode: DeployMode = DeployMode.UP,
        confirmation: Confirmation | None = None,
    ) -> None:
        self._node = node
        self._images = images
        self._options = options or CommitOptions()
        self._is_preview = bool(project.compose.preview_group)
        self._mode = mode
        self._findings: list[Finding] = []
        is_strict = project.compose.variables.stored.is_strict
        self.confirmation = confirmation or Confirmation(yes=project.is_confirmed, is_strict=is_strict)

        self._checkout = Checkout(project)
        self._stack = self._read_stack()

    def run(self) -> Plan:
        self.confirm()
        return self.build_and_commit()

    def check(self) -> list[Finding]:
        if self._mode is not DeployMode.ONE_OFF and not self._options.body:
            self._stack.require_selection()

        self._findings = []
        try:
            with reporting_compose_errors(self._options.exit_code, self._checkout.project.compose):
                for check in CHECKS:
                    if check.applies(self._mode, self._checkout, self._stack):
                        self._findings += check.find(self._checkout, self._stack)
        except CliError:
            self.confirmation.warn(self._findings)
            raise
        return self._findings

    def confirm(self, find_more: Callable[[], list[Finding]] = list, *, precedes_changes: bool = False) -> None:
        """Check, and ask at most once. `find_more` adds the command's own findings, unless the checks have found an error.

        With `precedes_changes`, the command makes other changes before it commits, so the managers' stops cannot wait for that.
        """
        if self._is_preview and self._stack.sent_project:  # its conflicts come before any registration or build
            self._sender.plan(self._images.predict(), resolves_images=False)
        findings = self.check()
        self.confirmation.raise_errors(findings)
        findings = [*findings, *find_more()]
        if precedes_changes or self._is_commit_delayed(findings):
            findings += self.fetch_stops()
        self.confirmation.confirm(findings)

    def build_and_commit(self, fields: Mapping[str, Any] | None = None) -> Plan:
        """Call it after `confirm`. `fields` are added to the Deployment."""
        fields = {**self._options.fields, **(fields or {})}
        if self._options.one_off is None and "Source" not in fields:
            fields["Source"] = self._checkout.source  # the user may commit during the build
            fields["History"] = self._checkout.head.history

        preview_id = register_preview(self._node.client, self._checkout.project)
        has_waited = self._images.has_pending_builds or self.confirmation.has_asked
        images = self._images.build()
        if has_waited and preview_id:
            check_preview_not_removed(self._node.client, self._stack.name, preview_id)
        if has_waited and self._stack.path_plan:
            self._check_again()  # both the user and the services may have changed the project's files

        for _ in range(MAX_COMMIT_ATTEMPTS - 1):
            try:
                return self._commit(images, fields)
            except ApiError as error:
                if error.code == ErrorCode.STALE_REVISION:
                    self._check_again()
                elif stops := read_stops(error):
                    self.confirmation.confirm([Finding(stop, Severity.STOP) for stop in stops])
                else:
                    raise
        return self._commit(images, fields)

    def fetch_stops(self) -> list[Finding]:
        """Return the managers' stops, from a dry run."""
        return [Finding(stop, Severity.STOP) for stop in self._sender.predict_stops(self._images.predict())]

    def is_behind_service(self, service: str, has_build_of_commit: bool) -> bool:
        return is_behind_service(self._checkout, self._stack, service, has_build_of_commit=has_build_of_commit)

    def plan(self, *, resolves_images: bool = True) -> Plan:
        """Check, and return the plan without building or changing anything."""
        self.confirmation.raise_errors(self.check())
        self._record_directory()
        try:
            plan = self.predict_plan(resolves_images=resolves_images)
        except CliError:
            self.confirmation.warn(self._findings)
            raise
        if stops := [*list_stops(self._findings), *plan.get("Stops", ())]:
            require_consent(stops, yes=True)
            plan["Stops"] = stops
        return plan

    def predict_plan(self, *, resolves_images: bool = True) -> Plan:
        """Return the plan with the notes of the last check."""
        plan = self._sender.plan(self._images.predict(), resolves_images=resolves_images)
        notes = list_notes(self._findings, with_repeats=True)
        return self._images.annotate(with_notes(plan, notes))

    def _read_stack(self) -> DeployedStack:
        forecast = Forecast(
            lambda: self._sender.plan(self._images.predict())["Steps"],
            self._images.find_unfetched,
            self._images.predict_platforms,
        )
        return DeployedStack(self._node, self._checkout, forecast)

    def _check_again(self) -> None:
        """Read the stack again, and confirm the findings that are new."""
        client = self._node.client
        self._checkout = self._checkout.with_deployed_records(fetch_stored_variables(client, self._stack.name))
        self._node = DeployTargetNode(client)
        self._stack = self._read_stack()
        self.confirmation.confirm(self.check())

    def _is_commit_delayed(self, findings: list[Finding]) -> bool:
        """Return whether a question, a build or an upload comes first. Otherwise, the commit finds the managers' stops."""
        paths = self._stack.path_plan
        has_uploads = paths is not None and any(delivery.needs_upload for delivery in paths.deliveries)
        return self.confirmation.needs_consent(findings) or self._images.has_pending_builds or has_uploads

    def _commit(self, images: ProjectImages, fields: Mapping[str, Any]) -> Plan:
        self._record_directory()
        records = {"BuildInputs": images.build_inputs, "BuildFiles": images.build_files}
        body = {**self._sender.encode(images.built), **records, **fields}
        if unfetched := describe_unfetched_files(self._stack):
            body["UnfetchedFiles"] = unfetched
        if not self._options.body:  # as in Swarm, the managers never stop `stack deploy`
            body["AcceptedStops"] = self.confirmation.passed
        return with_notes(self._sender.commit(body), list_notes(self._findings))

    def _record_directory(self) -> None:
        if self._stack.path_plan:
            record_directory(self._checkout.project)

    @property
    def _sender(self) -> DeploymentSender:
        return DeploymentSender(self._node, self._checkout, self._stack, self._options)
