"""Loads the project for a deploy, and warns about its env files."""

from __future__ import annotations

import io
import sys
from contextlib import redirect_stderr
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.find import ComposeProject, ProjectLoader
from cli.escape import echo, escape_control_chars
from cli.session import CliSession
from cli.stack.checkout.variables import warn_about_env_files
from cli.stack.confirm.announce import announce_target
from cli.stack.previews import fetch_variables_for_deploy
from common.fs.local_git import describe_unreadable_repository

if TYPE_CHECKING:
    from cli.stack.checkout.server_env import ServerEnvFiles


def open_server_env(client: DaemonClient, loader: ProjectLoader) -> ServerEnvFiles:
    from cli.stack.checkout.server_env import ServerEnvFiles  # only an import needs it

    return ServerEnvFiles(client, loader)


def load_and_announce_project(
    session: CliSession, loader: ProjectLoader, server_env: ServerEnvFiles | None = None
) -> ComposeProject:
    """Load the project, and announce its target before any warnings about its files. Raises CliError."""
    stored = fetch_variables_for_deploy(session.client, loader.find_name())
    if server_env and stored.preview_group:
        raise CliError("a preview cannot take over another project's data: omit --import")
    loader = loader.with_stored(server_env.read(stored) if server_env else stored)
    warnings = io.StringIO()
    try:
        with redirect_stderr(warnings):
            project = loader.load()
        announce_target(session, project.name, project.files)
    except CliError:
        if stored.access_error:  # the likely cause of a missing variable
            echo(f"Cannot read the stack's variables: {escape_control_chars(stored.access_error)}", err=True)
        raise
    finally:
        sys.stderr.write(warnings.getvalue())
    if project.compose.jobs and not project.compose["services"]:
        raise CliError("the project has nothing to deploy: start a manual job with `shoal compose run JOB`")
    if project.compose.jobs:
        from cli.stack.offline_checks import check_manual_jobs  # importing it is slow

        check_manual_jobs(project)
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
