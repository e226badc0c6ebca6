"""Loads the project for a deploy, and checks this checkout against the deployed stack."""

from __future__ import annotations

import io
import sys
from contextlib import redirect_stderr
from typing import TYPE_CHECKING

from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject, ProjectLoader
from cli.escape import echo, escape_control_chars
from cli.session import CliSession
from cli.stack.checkout.repository import describe_missing_commit, find_project_id, has_commit
from cli.stack.checkout.server_env import ServerEnvFiles
from cli.stack.checkout.user import deploying_user
from cli.stack.checkout.variables import fetch_stored_variables, warn_about_env_files
from cli.stack.checks.first_deploy_variables import find_defaulted_variables
from cli.stack.checks.guard.check import find_setting_differences
from cli.stack.checks.split_variables import find_split_variables
from cli.stack.confirm.announce import announce_target
from cli.stack.confirm.differences import CheckoutDifference, confirm_differences
from cli.stack.confirm.target import find_other_files
from cli.stack.deployed.node import DeployTargetNode
from common.fs.local_git import describe_unreadable_repository

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


def load_and_announce_project(
    session: CliSession, loader: ProjectLoader, server_env: ServerEnvFiles | None = None
) -> ComposeProject:
    """Load the project, and announce its target before any warnings about its files. Raises CliError."""
    stored = fetch_stored_variables(session.client, loader.find_name())
    loader = loader.with_stored(server_env.read(stored) if server_env else stored)
    warnings = io.StringIO()
    try:
        with redirect_stderr(warnings):
            project = loader.load()
        announce_target(session, project.name, project.files)
    finally:
        sys.stderr.write(warnings.getvalue())
    _warn_about_unreadable_repository(project)
    warn_about_env_files(project)
    return project


def _warn_about_unreadable_repository(project: ComposeProject) -> None:
    if project.compose.variables.layers.git:
        return
    if cause := describe_unreadable_repository(project.compose.directory):
        effects = (
            "SHOAL_COMMIT is not set, other clones count as other projects, and uncommitted edits are not protected"
        )
        echo(f"WARNING: Git cannot read this checkout, so {effects}: {escape_control_chars(cause)}", err=True)


def confirm_project_origin(node: DeployTargetNode, project: ComposeProject) -> None:
    """Act like `confirm_origin` before a deploy, but raise CliError in a script if the checkout would strip the stack."""
    deployed = node.fetch_stack_summary(project.name)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        differences = find_setting_differences(node.client, project, deployed)
        differences += find_split_variables(project)

    prompt = not project.is_confirmed
    is_clone = _is_other_clone(project, deployed)
    if not is_clone and not any(difference.stops_script for difference in differences):
        services = (project.only or project.compose["services"]) if project.keep_orphans else ()
        differences += find_other_files(deployed, project.name, project.files, services, "replaces", prompt=prompt)
    differences += _find_missing_commit(project, deployed)
    if not deployed.get("Revision"):
        differences += find_defaulted_variables(project)
    confirm_differences(differences, prompt=prompt)


def _is_other_clone(project: ComposeProject, deployed: StackSummaryJson) -> bool:
    """Return whether the last deploy read the same compose files in another checkout of this repository."""
    origin = deployed.get("Origin")
    if not origin or origin.get("Directory", "") == project.files.directory:
        return False
    if deployed_id := deployed.get("ProjectIDs", {}).get(origin.get("Directory", "")):
        return bool(deployed_id == find_project_id(project))

    # Followed repositories and versions before 0.4.0 record no ID.
    source = deployed.get("Source")
    has_same_files = {*origin.get("Files", ()), ".env"} == {*project.files.names, ".env"}
    return bool(source and has_same_files and has_commit(project.compose.directory, source["Commit"]))


def _find_missing_commit(project: ComposeProject, deployed: StackSummaryJson) -> list[CheckoutDifference]:
    """Report a checkout that is behind the stack. Users can amend or leave the commits that they deployed themselves."""
    origin = deployed.get("Origin") or {}
    is_own_deploy = origin.get("Directory") == project.files.directory and deployed.get("By") == deploying_user()
    if is_own_deploy or project.is_followed:
        return []
    warning = describe_missing_commit(project, deployed.get("Source"))
    return [CheckoutDifference(escape_control_chars(warning))] if warning else []
