"""Endpoints that deploy, plan and roll back stacks. A deploy is atomic. This is an extension to the Docker API."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import optional_struct_json, struct_json, timestamp_json
from common.auth import caller
from common.compose.import_choice import IMPORT_PROJECT
from common.compose.names import check_stack_name
from common.errors import NotFound, Unavailable
from common.fs.gitsource import split_git_login
from common.ids import random_object_id
from common.model import Deployment, GitOpsSource, Node, Revision, Service, ServiceSpec, Stack
from common.model.variables import VariablesUpdate
from common.net.tunnel_api import NodeLocation
from common.protocol.project_files_api import VOLUME_PRIMARY_PATH
from common.reasons import ERROR_CODE_HEADER, ErrorCode
from common.responses.plans import ComposeErrorJson, DeployErrorJson
from common.responses.stacks import (
    GitOpsSourceJson,
    GitOpsStateJson,
    OriginJson,
    SourceJson,
    StackDetailJson,
    StackJson,
    StackOriginsJson,
    StackSummaryJson,
)
from common.revision_notes import ROLLBACK_NOTE_PREFIX
from manager.api.base import Endpoints
from manager.api.networks.ports import local_port_owners
from manager.api.services.locate import node_location_fields
from manager.api.stacks.deploy_checks import DeployMode, DeployRequest, Stage, run_checks
from manager.dispatcher.liveness import current_heartbeat_timing, session_heartbeat_timing
from manager.stacks.checkouts.deployed_builds import record_deployed_builds
from manager.stacks.compose_import.planning import (
    describe_possible_projects,
    plan_import,
    without_imported_ports,
)
from manager.stacks.deploys.apply_variables import plan_apply_variables
from manager.stacks.deploys.capacity import add_capacity_errors_to_plan
from manager.stacks.deploys.mounted_files import keep_unedited_files, with_service_files
from manager.stacks.deploys.no_start import without_starting_services
from manager.stacks.deploys.plan_id import check_plan_confirmed, identify_plan
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy, plan_one_off
from manager.stacks.deploys.ports import check_port_conflicts
from manager.stacks.deploys.reported_notes import without_reported_notes
from manager.stacks.deploys.rollback import (
    describe_undone_rollback,
    find_directly_updated_services,
)
from manager.stacks.deploys.side_effects import with_side_effects
from manager.stacks.deploys.stale_deploy import identify_revision
from manager.stacks.deploys.stops import DeployStopped, check_stops_accepted, with_stops_as_notes
from manager.stacks.deploys.template_authors import (
    authorize_new_values,
    find_edited_deployment,
    with_template_authors,
)
from manager.stacks.gitops.builds import describe_sync_failure
from manager.stacks.gitops.commit_role import describe_commit_role
from manager.stacks.gitops.gitops import (
    disable_gitops_sync,
    enable_gitops_sync,
    plan_commit_deploy,
    validate_gitops_settings,
    with_following_note,
)
from manager.stacks.gitops.settings_update import FollowUpdate, check_settings_unchanged
from manager.stacks.history.history import build_stack_history, deploys_json
from manager.stacks.history.serving import describe_serving
from manager.stacks.old_builds import check_builds_exist
from manager.stacks.paths.project_paths import describe_deployed_paths
from manager.stacks.plans.plan import DeployPlan, DeployRejected
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.stacks.revisions import (
    default_rollback_revision,
    find_stack,
    get_stack_revision,
    untracked_services,
    with_kept_contents,
)
from manager.stacks.rollbacks.rollback_variables import RollbackVariables
from manager.stacks.selection.sources import derive_command_files
from manager.stacks.services.base_images import describe_service_bases
from manager.stacks.services.one_off import OneOffOptions
from manager.stacks.services.rerun import list_exited_services
from manager.stacks.services.services import VolumeMismatch
from manager.stacks.strict import is_stack_strict
from manager.stacks.variables.unused_variables import describe_unused_at_first_deploy
from manager.stacks.variables.variable_scope import record_shared_scope
from manager.stacks.volumes.shared_volumes import check_no_second_data_store_starts
from manager.state.access import audit
from manager.state.scoped_view import view_for_caller
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import Change, PutObject, StoreView
from manager.validation import confinement
from manager.validation.references import check_image_restorable

PATH = "/shoal/v1/cluster/stacks"
REPORT_COMMIT_TIME = 0.3  # seconds from a heartbeat until its node description is stored
MAX_REPORT_WAIT = 3.0  # seconds
MAX_VOLUME_RETRIES = 4  # one per node heartbeat


class _StaleVolumeReports(Exception):
    """Aborts a deploy's transaction, because its notes depend on data that the nodes may not have reported yet."""


class StacksApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self.list),
            web.get(f"{PATH}/{{name}}", self.inspect),
            web.post(f"{PATH}/{{name}}", self.deploy),
            web.get(f"{PATH}/{{name}}/paths", self.describe_paths),
            web.get(VOLUME_PRIMARY_PATH, self.locate_volume_primary),
            web.post(f"{PATH}/{{name}}/rollback", self.roll_back),
            web.post(f"{PATH}/{{name}}/variables/apply", self.apply_variables),
            web.post(f"{PATH}/{{name}}/run", self.run_one_off),
            web.post(f"{PATH}/{{name}}/follow", self.enable_gitops),
            web.post(f"{PATH}/{{name}}/follow/settings", self.update_gitops),
            web.delete(f"{PATH}/{{name}}/follow", self.disable_gitops),
        ]

    async def list(self, request: web.Request) -> web.Response:
        """List all stacks, including those created by `docker stack deploy`, which have no revision."""
        view = self._context.view
        counts = view.sizes(Service, "stack")
        stacks = {stack.spec.name: stack for stack in view.all(Stack)}
        return http.json_response(
            [_stack_json(stacks.get(name), name, counts.get(name, 0)) for name in sorted({*counts, *stacks})]
        )

    async def inspect(self, request: web.Request) -> web.Response:
        """Return a stack with its retained revisions, excluding the contents of secrets and configs.

        `projects=0` also excludes the revisions' projects, and `summary=1` the whole history. `output=1` adds the
        output of failed tasks to the current revision's message.
        """
        view, name = self._context.view, request.match_info["name"]
        stack, services = find_stack(view, name), len(view.find(Service, "stack", name))
        if stack is None and not services:
            raise NotFound(f"nothing found in stack: {name}", ("stack", name), code=ErrorCode.NO_SUCH_STACK)
        origins: StackOriginsJson = {
            "Directories": stack.directories if stack else {},
            "ProjectIDs": stack.project_ids if stack else {},
            "Origin": optional_struct_json(stack.origin, OriginJson) if stack else None,
        }
        if http.query_bool(request, "summary"):
            summary: StackSummaryJson = {
                **_stack_json(stack, name, services),
                **origins,
                "RevisionID": identify_revision(stack),
                "EnabledServices": stack.enabled_services if stack else None,
                "ExitedServices": list_exited_services(view, name) if http.query_bool(request, "exited") else None,
            }
            return http.json_response(summary)
        with_projects = http.query_bool(request, "projects", default=True)
        serving = describe_serving(view, stack) if stack else []
        with_output = http.query_bool(request, "output")
        revisions = []
        if stack:
            revisions = await build_stack_history(view, stack, with_projects=with_projects, with_output=with_output)
        detail: StackDetailJson = {
            **_stack_json(stack, name, services),
            "Revisions": revisions,
            "History": deploys_json(stack, revisions) if stack else [],
            "Serving": serving,
            "Strict": is_stack_strict(view, name),
            **origins,
            **_gitops_json(view, stack),
        }
        return http.json_response(detail)

    async def describe_paths(self, request: web.Request) -> web.Response:
        name = check_stack_name(request.match_info["name"])
        confinement.check_stack_access(name, caller.current_caller())
        with suppress(Unavailable):  # the deploy that follows reports a lost quorum
            await self._context.store.barrier()
        return http.json_response(describe_deployed_paths(self._context.store.view(), name).to_json())

    async def locate_volume_primary(self, request: web.Request) -> web.Response:
        """Tell the local daemon which node to compare a project's files on. The response is null if there is none."""
        view = self._context.store.view()
        placement = find_volume_placement(view, request.query.get("name", ""))
        node = view.get(Node, placement.primary) if placement else None
        return http.json_response(NodeLocation(**node_location_fields(self._context, node)) if node else None)

    async def deploy(self, request: web.Request) -> web.Response:
        name = check_stack_name(request.match_info["name"])
        confinement.check_stack_access(name, caller.current_caller())
        body = await http.read_json(request, Deployment)
        body = replace(body, files=body.files or derive_command_files(body))
        mode = _read_deploy_mode(request, body)
        checked = DeployRequest(name, replace(body, author=revision_author(body.author)), mode, self._context.vault)
        prepared = await self._check_and_translate(checked)

        def build(view: StoreView) -> PlannedDeploy:
            run_checks(view, checked, Stage.TRANSACTION)
            edited = find_edited_deployment(view, prepared, self._context.vault)
            authored = with_template_authors(prepared, edited)
            if body.build_attempt:
                return plan_commit_deploy(view, authored, self._context.vault)
            deployment = with_kept_contents(view, name, authored.deployment, self._context.vault)
            unused = describe_unused_at_first_deploy(view, name, deployment, self._context.vault)
            deployment = replace(
                deployment, notes=[*deployment.notes, *unused, *describe_possible_projects(view, prepared)]
            )
            if body.import_choice == IMPORT_PROJECT:
                is_plan = mode is DeployMode.IMPORT_PLAN
                return plan_import(
                    view, prepared._replace(deployment=deployment), self._context.vault, is_dry_run=is_plan
                )
            complete = keep_unedited_files(view, prepared._replace(deployment=deployment), self._context.vault)
            planned = plan_deploy(view, complete, self._context.vault)
            authorize_new_values(view, name, edited, deployment, planned.changes)
            planned = with_following_note(view, planned, "deploy", "push the same files")
            if deployment.origin is None:
                recording = record_shared_scope(view, name, self._context.vault)
                planned = planned._replace(changes=[*planned.changes, *recording])
            return without_starting_services(view, planned) if deployment.no_start else planned

        def build_with_bases(view: StoreView) -> PlannedDeploy:
            planned = build(view)
            return planned._replace(plan=replace(planned.plan, bases=describe_service_bases(view, prepared)))

        if body.build_attempt and body.source:
            _audit_as_commit(body.source.commit)
        return await self._plan_or_apply(request, build_with_bases if body.describes_bases else build, body)

    async def run_one_off(self, request: web.Request) -> web.Response:
        """Create a temporary job from the service in `Only`. The plan's only service step names the job."""
        name = check_stack_name(request.match_info["name"])
        confinement.check_stack_access(name, caller.current_caller())
        body = await http.read_json(request, Deployment)
        prepared = await self._check_and_translate(DeployRequest(name, body, DeployMode.ONE_OFF, self._context.vault))
        detach, use_aliases = http.query_bool(request, "detach"), http.query_bool(request, "use-aliases")
        options = OneOffOptions(random_object_id()[:8], detach, use_aliases, request.query.get("name", ""))

        def build(view: StoreView) -> PlannedDeploy:
            planned = plan_one_off(view, prepared, self._context.vault, options)
            if not http.query_bool(request, "dry-run"):
                check_stops_accepted(planned.plan, body)
            return planned

        return await self._plan_or_apply(request, build)

    async def roll_back(self, request: web.Request) -> web.Response:
        """Roll back to revision `to`, by default the last one that succeeded. After a `service update`, that is the current one."""
        name, to, author = (
            request.match_info["name"],
            http.query_int(request, "to"),
            revision_author(request.query.get("by", "")),
        )
        confinement.check_stack_access(name, caller.current_caller())

        def build(view: StoreView) -> PlannedDeploy:
            stack = find_stack(view, name)
            if stack is None:
                raise NotFound(_explain_missing_history(view, name), ("stack", name))
            if to is not None:
                return plan_revision(view, stack, to)
            if updated := find_directly_updated_services(view, stack):
                planned = plan_revision(view, stack, stack.current_revision.number)
                if any(step.restart_causes and step.name in updated for step in planned.plan.steps):
                    return planned

            number = default_rollback_revision(stack)
            planned = plan_revision(view, stack, number)
            notes = [*planned.plan.notes, *describe_undone_rollback(stack, number)]
            return planned._replace(plan=replace(planned.plan, notes=notes))

        def plan_revision(view: StoreView, stack: Stack, number: int) -> PlannedDeploy:
            revision = get_stack_revision(stack, number)
            check_builds_exist(view, stack, revision)
            variables = RollbackVariables(view, stack, revision, self._context.vault, author)
            prepared = prepare_deployment(name, variables.deployment)._replace(spared=untracked_services(view, stack))
            prepared = with_service_files(prepared, variables.files)
            live_specs = variables.find_live_specs() if to is None else {}
            note = f"{ROLLBACK_NOTE_PREFIX}{number}"
            planned = plan_deploy(
                view, prepared, self._context.vault, note=note, restored=revision, live_specs=live_specs
            )
            variables.authorize(planned)
            for change in planned.changes:
                if isinstance(change, PutObject) and isinstance(service := change.object, Service):
                    current = view.get(Service, service.id)
                    check_image_restorable(view, service.spec, current.spec if current else ServiceSpec())
            return with_following_note(view, variables.complete(planned), "rollback", "revert the change in Git")

        return await self._plan_or_apply(request, build)

    async def apply_variables(self, request: web.Request) -> web.Response:
        """Change the stored variables, and deploy the running definitions with them, in one transaction."""
        name = check_stack_name(request.match_info["name"])
        confinement.check_stack_access(name, caller.current_caller())
        update = await http.read_json(request, VariablesUpdate)
        vault = self._context.vault

        def build(view: StoreView) -> PlannedDeploy:
            return plan_apply_variables(view, name, update, vault, revision_author(update.author))

        return await self._plan_or_apply(request, build)

    async def enable_gitops(self, request: web.Request) -> web.Response:
        """Enable GitOps sync: the leader deploys the stack from the repository."""
        name = check_stack_name(request.match_info["name"])
        requested = await http.read_json(request, GitOpsSource)
        source = validate_gitops_settings(requested)
        login = split_git_login(requested.url).name
        credentials = request.headers.get("X-Registry-Config", "")

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            return enable_gitops_sync(view, name, source, self._context.vault, credentials, login=login), None

        return await self._commit_and_respond(build)

    async def update_gitops(self, request: web.Request) -> web.Response:
        """Enable GitOps sync with only the settings that change, provided that the stack still has the expected ones."""
        name = check_stack_name(request.match_info["name"])
        update = await http.read_json(request, FollowUpdate)
        is_dry_run = http.query_bool(request, "dry-run")

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            check_settings_unchanged(view, name, update.expected)
            source = update.settings.apply_to(update.expected)
            changes = enable_gitops_sync(view, name, source, self._context.vault, login=update.settings.login)
            return () if is_dry_run else changes, None

        return await self._commit_and_respond(build)

    async def disable_gitops(self, request: web.Request) -> web.Response:
        """Disable GitOps sync and leave the stack running."""
        name = request.match_info["name"]
        return await self._commit_and_respond(lambda view: (disable_gitops_sync(view, name), None))

    async def _check_and_translate(self, request: DeployRequest) -> PreparedDeployment:
        run_checks(self._context.store.view(), request, Stage.RECEIVED)
        request.prepared = await asyncio.to_thread(prepare_deployment, request.name, request.deployment)
        run_checks(self._context.store.view(), request, Stage.TRANSLATED)
        return request.prepared

    async def _plan_or_apply(
        self, request: web.Request, build: Callable[[StoreView], PlannedDeploy], deployment: Deployment | None = None
    ) -> web.Response:
        """Respond with the deploy's plan, and apply it unless the request is a `dry-run`, or confirms another `plan`."""
        dry_run, owners = http.query_bool(request, "dry-run"), await local_port_owners(request)
        vault = self._context.vault
        if deployment and deployment.import_choice == IMPORT_PROJECT:
            owners = without_imported_ports(owners, deployment, self._context.node_id)

        def build_changes(view: StoreView, has_fresh_reports: bool) -> tuple[Sequence[Change], DeployPlan]:
            planned = check_port_conflicts(view, build(view), self._context.node_id, owners)
            confinement.authorize_stack_changes(view, planned.plan.name, planned.changes, caller.current_caller())
            if planned.detaches_empty_volumes and not has_fresh_reports:
                raise _StaleVolumeReports
            planned = with_side_effects(view, planned)
            if dry_run:
                check_no_second_data_store_starts(view, planned.changes)
                plan_id = identify_plan(view, vault, planned.plan, planned.changes)
                return (), replace(add_capacity_errors_to_plan(view, planned), id=plan_id)

            check_plan_confirmed(view, vault, planned.plan, planned.changes, request.query.get("plan"))
            changes = [*planned.changes]
            if deployment:
                check_stops_accepted(planned.plan, deployment)
                planned = planned._replace(plan=with_stops_as_notes(planned.plan, deployment))
                changes += record_deployed_builds(
                    view_for_caller(view, caller.current_caller()), planned.plan.name, deployment
                )
            return changes, without_reported_notes(view, planned.plan)

        try:
            return http.json_response(await self._commit_with_fresh_reports(build_changes))
        except DeployRejected as rejection:
            errors: list[ComposeErrorJson] = [
                {"Where": error.where, "Message": error.message} for error in rejection.errors
            ]
            rejected: DeployErrorJson = {"message": rejection.message, "Faults": errors}
            response = http.json_response(rejected, rejection.status)
            response.headers[ERROR_CODE_HEADER] = str(rejection.errors[0].code)
            return response
        except DeployStopped as stop:
            stopped: DeployErrorJson = {"message": stop.message, "Stops": stop.stops}
            return http.json_response(stopped, stop.status)

    async def _commit_with_fresh_reports(
        self, build: Callable[[StoreView, bool], tuple[Sequence[Change], DeployPlan]]
    ) -> DeployPlan:
        """Commit a deploy. If it detaches a volume that seems empty, first wait for the heartbeats that report new data."""
        try:
            return await self._commit_when_volumes_match(lambda view: build(view, False))
        except _StaleVolumeReports:
            interval = session_heartbeat_timing(self._context.store, 0).interval
            await asyncio.sleep(min(interval + REPORT_COMMIT_TIME, MAX_REPORT_WAIT))
        return await self._commit_when_volumes_match(lambda view: build(view, True))

    async def _commit_when_volumes_match(
        self, build: Callable[[StoreView], tuple[Sequence[Change], DeployPlan]]
    ) -> DeployPlan:
        """Commit a deploy, retrying on volume mismatches: nodes report new or removed volumes only in later heartbeats."""
        for _ in range(MAX_VOLUME_RETRIES):
            try:
                return await self._context.transact(build, in_thread=True)
            except DeployRejected as rejection:
                if not all(isinstance(error, VolumeMismatch) for error in rejection.errors):
                    raise
            await asyncio.sleep(current_heartbeat_timing(self._context.view, 0).interval)
        return await self._context.transact(build, in_thread=True)


def revision_author(claimed: str) -> str:
    """Return USER@ADDRESS for a remote caller, as in the audit log. For local callers, who are all root, return `claimed`."""
    user = caller.current_caller()
    return f"{user.name}@{user.address}" if user.address else claimed


def _read_deploy_mode(request: web.Request, deployment: Deployment) -> DeployMode:
    if deployment.import_choice != IMPORT_PROJECT:
        return DeployMode.DEPLOY
    return DeployMode.IMPORT_PLAN if http.query_bool(request, "dry-run") else DeployMode.IMPORT


def _audit_as_commit(commit: str) -> None:
    identity = caller.current_caller()
    if identity.role == caller.ADMIN:
        caller.set_caller(replace(identity, role="repository"))
    audit.set_audit_action(f"deploy commit {commit}")


def _stack_json(stack: Stack | None, name: str, services: int) -> StackJson:
    current = stack.current_revision if stack else Revision(number=0)
    return {
        "Name": name,
        "Services": services,
        "Revision": current.number,
        "By": current.author,
        "At": timestamp_json(current.at),
        "Source": optional_struct_json(current.source, SourceJson),
    }


def _gitops_json(view: StoreView, stack: Stack | None) -> GitOpsStateJson:
    if stack is None or stack.follow is None:
        return {}
    return {
        "Follow": struct_json(stack.follow, GitOpsSourceJson),
        "Commit": stack.commit,
        "CommitRole": describe_commit_role(view, stack),
        "IsNewFollow": stack.is_new_follow,
        "Trouble": describe_sync_failure(stack),
    }


def _explain_missing_history(view: StoreView, name: str) -> str:
    if view.find(Service, "stack", name):
        return f"stack {name} has no revisions: `docker stack deploy` does not record them"
    if name.isdecimal():
        return f"stack {name} does not exist: to roll back to revision {name}, pass --to {name}"
    return f"stack {name} does not exist: `shoal stack ls` lists the stacks"
