"""Turns the settings of a followed repository into the options with which `shoal up` would load its checkout."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES, ComposeProject, ComposeProjectOptions, ProjectLoader
from cli.escape import echo
from cli.follow.variables import list_missing_env_files, list_project_variables, read_without_required_values
from cli.stack.deployed.node import DeployTargetNode
from common.compose.variables import DOTENV, StoredVariables, project_variables, stored_compose_files
from common.composefile.load import sanitize_project_name
from common.protocol.checkout_job import CheckoutJob

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson
    from common.responses.variables import VariableJson

_DEFAULT_PATH = "compose.yaml"  # that of a GitOpsSource without --path


def find_followed_name(job: CheckoutJob) -> str:
    """Return the name that `shoal up` gives the project in a clone. The job's stack names the clone. Raises CliError."""
    checkout_name = sanitize_project_name(os.path.basename(os.getcwd()))
    name = ProjectLoader(_enter_project(job), shell={}).find_name()
    return job["stack"] if name == checkout_name else name


def describe_followed_project(
    job: CheckoutJob, stored: StoredVariables, node: DeployTargetNode
) -> Iterator[dict[str, Any]]:
    """Yield the BuildEvents that list the compose files and, if the job requests them, the variables. Raises CliError."""
    if files := job.get("compose_files"):
        stored = stored._replace(values={**stored.values, "COMPOSE_FILE": files})
    options = _choose_files(job, stored, node)
    yield _describe_files(job, options, stored, node)
    if not job.get("finds_variables"):
        return

    compose = read_without_required_values(_create_loader(options, stored))
    with reporting_compose_errors(file=compose):
        yield from ({"Variable": variable} for variable in list_project_variables(compose))
        yield from ({"MissingEnvFile": name} for name in list_missing_env_files(compose))


def _describe_files(
    job: CheckoutJob, options: ComposeProjectOptions, stored: StoredVariables, node: DeployTargetNode
) -> dict[str, Any]:
    """Return the BuildEvent that lists the compose files, with the override file if the stack does not use it yet."""
    names = [name for name in _create_loader(options, stored).for_selection().find_files().names if name != DOTENV]

    is_chosen = options.files or stored_compose_files(project_variables(stored.values))
    deployed = _list_deployed_files(node.fetch_stack_summary(job["stack"]))
    overrides = [name for name in names if name in OVERRIDE_FILE_NAMES and name not in deployed and not is_chosen]
    return {"Files": names, "NewOverrideFile": "".join(overrides[:1])}


def load_followed_project(job: CheckoutJob, stored: StoredVariables, node: DeployTargetNode) -> ComposeProject:
    """Load the checkout in the working directory. Raises CliError."""
    options = _choose_files(job, stored, node)
    project = _create_loader(options, stored).load()
    return project._replace(files_source="--path") if options.files else project


def _create_loader(options: ComposeProjectOptions, stored: StoredVariables) -> ProjectLoader:
    return ProjectLoader(options, shell={}).with_stored(stored)


def _choose_files(job: CheckoutJob, stored: StoredVariables, node: DeployTargetNode) -> ComposeProjectOptions:
    options = _enter_project(job)._replace(name=job["stack"], commit=job["source"]["Commit"])
    listed = stored_compose_files(project_variables(stored.values))
    if options.files:
        path = os.path.abspath(options.files[0])
        is_listed = any(path.endswith(os.sep + os.path.normpath(name)) for name in listed)
        is_new_list = bool(job.get("compose_files"))
        if is_listed and (
            len(listed) == 1 or is_new_list or not _has_overridden_stored_files(node, job["stack"], path)
        ):
            return options._replace(files=())
        if listed:
            echo(f"WARNING: --path {job['path']} overrides the stored COMPOSE_FILE", err=True)
        return options

    if not listed and (base := _find_sole_deployed_file(node.fetch_stack_summary(job["stack"]))):
        skipped = [name for name in _create_loader(options, stored).find_files().names if name not in (base, DOTENV)]
        if skipped:
            echo(
                f"Skipping {', '.join(skipped)}, which the last deploy did not use: store COMPOSE_FILE to add files",
                err=True,
            )
            return options._replace(files=[base])
    return options


def _has_overridden_stored_files(node: DeployTargetNode, stack: str, path: str) -> bool:
    """Return whether the last commit used `path` alone despite today's COMPOSE_FILE, as in a follow that 0.3.0 started."""
    deployed = node.fetch_stack_summary(stack)
    directory = (deployed.get("Origin") or {}).get("Directory", "")
    if {os.path.join(directory, name) for name in _list_deployed_files(deployed)} != {path}:
        return False
    variables: list[VariableJson] = node.client.get(stack_api_path(stack, "variables"))
    return not any(variable.get("Unapplied") for variable in variables if variable["Name"] == "COMPOSE_FILE")


def _enter_project(job: CheckoutJob) -> ComposeProjectOptions:
    """Change to the directory of --path, and return the options that select its file, if it names one."""
    path = os.path.normpath(job["path"].lstrip("/"))
    if path == _DEFAULT_PATH and not job["explicit_path"]:
        return ComposeProjectOptions()
    if os.path.isdir(path):
        os.chdir(path)
        return ComposeProjectOptions()
    if not os.path.isfile(path):
        raise CliError(f"cannot read {path}: the repository has no such file or directory: correct --path")
    os.chdir(os.path.dirname(path) or ".")
    return ComposeProjectOptions(files=[os.path.basename(path)])


def _find_sole_deployed_file(deployed: StackSummaryJson) -> str:
    """Return the default file if the stack was deployed from it alone. No user is there to confirm a development override."""
    if not deployed.get("Revision"):
        return ""
    files = _list_deployed_files(deployed)
    return next(filter(os.path.isfile, BASE_FILE_NAMES), "") if files <= {*BASE_FILE_NAMES} else ""


def _list_deployed_files(deployed: StackSummaryJson) -> set[str]:
    """Return the compose files in a stack's summary."""
    origin = deployed.get("Origin") or {}
    return {*origin.get("Files", ())} - {*(origin.get("EnvFiles") or ()), DOTENV}
