"""Turns the settings of a followed repository into the options with which `shoal up` would load its checkout."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from cli.api.errors import CliError
from cli.compose.find import BASE_FILE_NAMES, ComposeProject, ComposeProjectOptions, ProjectLoader
from cli.escape import echo
from common.compose.variables import DOTENV, StoredVariables, project_variables, stored_compose_files
from common.composefile.load import sanitize_project_name
from common.protocol.checkout_job import CheckoutJob

_DEFAULT_PATH = "compose.yaml"  # that of a GitOpsSource without --path


def find_followed_name(job: CheckoutJob) -> str:
    """Return the name that `shoal up` gives the project in a clone. The job's stack names the clone. Raises CliError."""
    checkout_name = sanitize_project_name(os.path.basename(os.getcwd()))
    name = ProjectLoader(_enter_project(job), shell={}).find_name()
    return job["stack"] if name == checkout_name else name


def load_followed_project(job: CheckoutJob, stored: StoredVariables, deployed: Mapping[str, Any]) -> ComposeProject:
    """Load the checkout in the working directory. `deployed` is the stack's summary. Raises CliError."""
    options = _enter_project(job)._replace(name=job["stack"], commit=job["source"]["Commit"])

    def create_loader(*files: str) -> ProjectLoader:
        return ProjectLoader(options._replace(files=files), shell={}).with_stored(stored)

    default = create_loader()
    listed = stored_compose_files(project_variables(stored.values))
    if options.files:
        path = os.path.abspath(options.files[0])
        if any(path.endswith(os.sep + os.path.normpath(name)) for name in listed):
            return default.load()
        if listed:
            echo(f"WARNING: --path {job['path']} overrides the stored COMPOSE_FILE", err=True)
        return create_loader(*options.files).load()._replace(files_source="--path")

    if not listed and (base := _find_sole_deployed_file(deployed)):
        skipped = [name for name in default.find_files().names if name not in (base, DOTENV)]
        if skipped:
            echo(
                f"Skipping {', '.join(skipped)}, which the last deploy did not use: store COMPOSE_FILE to add files",
                err=True,
            )
            return create_loader(base).load()._replace(files_source="--path")
    return default.load()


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


def _find_sole_deployed_file(deployed: Mapping[str, Any]) -> str:
    """Return the default file if the stack was deployed from it alone. No user is there to confirm a development override."""
    if not deployed.get("Revision"):
        return ""
    origin = deployed.get("Origin") or {}
    files = {*origin.get("Files", ())} - {*(origin.get("EnvFiles") or ()), DOTENV}
    return next(filter(os.path.isfile, BASE_FILE_NAMES), "") if files <= {*BASE_FILE_NAMES} else ""
