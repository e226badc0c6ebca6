"""Holds what a deploy knows about the checkout that it runs in."""

from __future__ import annotations

import os
from copy import copy
from functools import cached_property
from typing import Any

from cli.compose.find import ComposeProject
from cli.stack.checkout.command_files import CommandFilesBody, describe_project_files
from cli.stack.checkout.commit_history import CheckoutCommit
from cli.stack.checkout.compose_files import ComposeSettings
from cli.stack.checkout.files import VersionedFiles
from cli.stack.checkout.git_status import read_checkout_source
from cli.stack.checkout.repository import describe_git_failure
from cli.stack.checkout.value_files import INTERPOLATION, ValueFile, ValueReads
from common.compose.variables import COMMIT_VARIABLE, DOTENV, StoredVariables
from common.fs.checkout_identity import CheckoutIdentity

# What chose the compose files, unless they have the default names.
BY_COMMIT = "commit"  # COMPOSE_FILE in a committed .env
BY_USER = "user"


class Checkout:
    """Holds a loaded project with its files and their state in Git. Each fact is read once, when it is first used.

    Its methods raise ComposeError.
    """

    def __init__(self, project: ComposeProject) -> None:
        self.project = project
        self.identity = CheckoutIdentity(project.files.directory)
        self.commit = project.compose.variables.layers.git.get(COMMIT_VARIABLE, "")
        self.head = CheckoutCommit(project.compose.directory, self.commit)
        self.files = VersionedFiles(project, self.commit)
        self.settings = ComposeSettings(project.compose)
        self.reads = ValueReads(project, self.files)

        self.compose_files = [*map(self.files.at, project.compose.paths)]
        included = project.compose.files - {*map(os.path.realpath, project.compose.paths)}
        self.included_files = [*map(self.files.at, sorted(included))]

    def with_deployed_records(self, newer: StoredVariables) -> Checkout:
        """Return the same files and values, with the sources of a newer revision. The files may have changed since the build."""
        compose = self.project.compose
        variables = compose.variables._replace(stored=compose.variables.stored.with_records_of(newer))
        clone = copy(self)
        clone.project = self.project._replace(compose=compose.with_variables(variables))
        return clone

    @cached_property
    def source(self) -> dict[str, Any] | None:
        """The JSON form of the RevisionSource, or None outside of a commit."""
        return read_checkout_source(self.project.compose.directory)

    @cached_property
    def command_files(self) -> CommandFilesBody:
        return describe_project_files(self.project)

    @cached_property
    def git_failure(self) -> str:
        """Why the checkout's repository or commit is unknown, or "" if Git has not failed."""
        return describe_git_failure(self.command_files["Project"], misses_commit=not self.commit)

    @cached_property
    def chosen_by(self) -> str:
        if not self.project.files_source:
            return ""
        if self.project.files_source == DOTENV:
            path = os.path.join(os.path.abspath(self.project.options.directory), DOTENV)
            dotenv = ValueFile(INTERPOLATION, self.files.at(path), self.project.compose.reader)
            if dotenv.file.is_tracked and not dotenv.has_edit("COMPOSE_FILE"):
                return BY_COMMIT
        return BY_USER
