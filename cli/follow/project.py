"""Turns the settings of a followed repository into the options with which `shoal up` would load its checkout."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import (
    EXIT_NO_COMPOSE_FILE,
    ComposeProject,
    ComposeProjectOptions,
    InvalidProjectName,
    ProjectLoader,
)
from cli.escape import echo
from cli.follow.missing_files import MissingComposeFile
from cli.follow.variables import (
    list_example_variables,
    list_missing_env_files,
    list_project_variables,
    list_raw_env_files,
    read_without_required_values,
)
from cli.stack.deployed.node import DeployTargetNode
from common.compose.file_names import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES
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
    name = _read_name(job, _enter_project(job))
    return job["stack"] if name == checkout_name else name


def _read_name(job: CheckoutJob, options: ComposeProjectOptions) -> str:
    if not job.get("finds_variables"):
        return ProjectLoader(options, shell={}).find_name()

    files = _find_files_for_form(job, options, _with_entered_files(job, StoredVariables()))
    try:
        return ProjectLoader(ComposeProjectOptions(files=files), shell={}).find_name()
    except InvalidProjectName:
        raise CliError("it must start with a letter or digit, and contain only letters, digits, - and _") from None


def describe_followed_project(
    job: CheckoutJob, stored: StoredVariables, node: DeployTargetNode
) -> Iterator[dict[str, Any]]:
    """Yield the BuildEvents that list the compose files and, if the job requests them, the variables. Raises CliError."""
    stored = _with_entered_files(job, stored)
    options = _enter_project(job)
    if job.get("finds_variables"):
        _find_files_for_form(job, options, stored)
    options = _choose_files(job, options, stored, node)
    yield _describe_files(job, options, stored, node)
    if not job.get("finds_variables"):
        return

    compose = read_without_required_values(_create_loader(options, stored))
    with reporting_compose_errors(file=compose):
        yield from ({"Variable": variable} for variable in list_project_variables(compose))
        yield from ({"MissingEnvFile": name} for name in list_missing_env_files(compose))
        yield from ({"RawEnvFile": name} for name in list_raw_env_files(compose))
        yield from ({"Example": variable} for variable in list_example_variables(compose))


def _with_entered_files(job: CheckoutJob, stored: StoredVariables) -> StoredVariables:
    files = job.get("compose_files")
    return stored._replace(values={**stored.values, "COMPOSE_FILE": files}) if files else stored


def _find_files_for_form(job: CheckoutJob, options: ComposeProjectOptions, stored: StoredVariables) -> list[str]:
    """Return the paths of the compose files. Raises MissingComposeFile, whose message names no flag, and CliError."""
    entered = job.get("compose_files", "")
    if options.files and entered:
        if not _is_listed(options.files[0], entered.split(":")):
            message = f"{job['path']} is not among the compose files that you entered: enter only its directory"
            raise MissingComposeFile(message, "Path")
        options = options._replace(files=())

    try:
        found = _create_loader(options._replace(name=job["stack"]), stored).for_selection().find_files()
    except CliError as error:
        if error.exit_code != EXIT_NO_COMPOSE_FILE:
            raise
        raise _explain_missing_file(job, stored) from None
    return [os.path.relpath(os.path.join(found.directory, name)) for name in found.names if name != DOTENV]


def _explain_missing_file(job: CheckoutJob, stored: StoredVariables) -> MissingComposeFile:
    place = f"directory {os.path.basename(os.getcwd())}" if job["explicit_path"] else "the repository's root"
    listed = stored_compose_files(project_variables(stored.values))
    if not listed:
        return MissingComposeFile(f"{place} has no compose.yaml or docker-compose.yml", "Path")

    missing = ", ".join(name for name in listed if not os.path.isfile(name))
    if job.get("compose_files"):
        return MissingComposeFile(f"{place} has no file {missing}", "ComposeFiles")
    message = f"{place} has no file {missing}, which the stack's stored COMPOSE_FILE lists: enter the files to deploy"
    return MissingComposeFile(message, "ComposeFiles")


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
    options = _choose_files(job, _enter_project(job), stored, node)
    project = _create_loader(options, stored).load()
    return project._replace(files_source="--path") if options.files else project


def _create_loader(options: ComposeProjectOptions, stored: StoredVariables) -> ProjectLoader:
    return ProjectLoader(options, shell={}).with_stored(stored)


def _choose_files(
    job: CheckoutJob, options: ComposeProjectOptions, stored: StoredVariables, node: DeployTargetNode
) -> ComposeProjectOptions:
    options = options._replace(name=job["stack"], commit=job["source"]["Commit"])
    listed = stored_compose_files(project_variables(stored.values))
    if options.files:
        path = os.path.abspath(options.files[0])
        is_new_list = bool(job.get("compose_files"))
        if _is_listed(path, listed) and (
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


def _is_listed(path: str, listed: list[str]) -> bool:
    return any(os.path.abspath(path).endswith(os.sep + os.path.normpath(name)) for name in listed)


def _has_overridden_stored_files(node: DeployTargetNode, stack: str, path: str) -> bool:
    """Return whether the last commit used `path` alone despite today's COMPOSE_FILE, as in a follow that 0.3.0 started."""
    deployed = node.fetch_stack_summary(stack)
    directory = (deployed.get("Origin") or {}).get("Directory", "")
    if {os.path.join(directory, name) for name in _list_deployed_files(deployed)} != {path}:
        return False
    variables: list[VariableJson] = node.client.get(stack_api_path(stack, "variables"))
    return not any(variable["Unapplied"] for variable in variables if variable["Name"] == "COMPOSE_FILE")


def _enter_project(job: CheckoutJob) -> ComposeProjectOptions:
    """Change to the directory of --path, and return the options that select its file, if it names one."""
    path = os.path.normpath(job["path"].lstrip("/"))
    if path == _DEFAULT_PATH and not job["explicit_path"]:
        return ComposeProjectOptions()
    if os.path.isdir(path):
        os.chdir(path)
        return ComposeProjectOptions()
    if not os.path.isfile(path):
        if job.get("finds_variables"):
            raise MissingComposeFile(f"the repository has no file or directory {path}", "Path")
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
