"""Reads the local file of `shoal env import`, whose references can also use the shell."""

from __future__ import annotations

import os
from typing import Any

from cli.compose.diagnostics import reporting_compose_errors
from cli.escape import echo
from common.compose.variables import DOTENV, StoredVariables, project_variables, variables_of_file
from common.composefile.env_import.entries import parse_entries
from common.composefile.env_import.imported_file import ImportedFile, expand_entries
from common.composefile.env_import.target import ImportTarget, accepts_empty_file, choose_stored_file
from common.composefile.reader import ProjectFileReader


def print_import_note(note: str) -> None:
    echo(note, err=True)


@reporting_compose_errors()
def read_import_update(path: str, target: ImportTarget, stored: StoredVariables, *, is_named: bool) -> dict[str, Any]:
    """Return the JSON form of the VariablesUpdate that stores the file. Raises CliError."""
    label = "standard input" if path == "-" else path
    text = ProjectFileReader().read_text(path)
    # An empty pipe usually means that its command has failed.
    allows_empty = os.path.isfile(path) and accepts_empty_file(target, stored)
    entries = parse_entries(text, label, print_import_note, is_raw=target.is_raw, allows_empty=allows_empty)

    name = choose_stored_file(target, [entry.name for entry in entries], stored, print_import_note, is_named=is_named)
    file = expand_entries(entries, name, stored, shell=os.environ)

    _report_copied_values(file)
    _report_replaced_values(file, stored)
    file.warn_about_split_values(print_import_note)
    return file.build_update()


def _report_copied_values(file: ImportedFile) -> None:
    copied = file.list_copied_names()
    if copied:
        print_import_note(f"Every checkout gets this shell's current values of {', '.join(copied)}")
    if "PWD" in copied:
        print_import_note(
            "WARNING: ${PWD} names only this checkout: write paths in the project as ./PATH, and import again"
        )


def _report_replaced_values(file: ImportedFile, stored: StoredVariables) -> None:
    is_shared = file.name in ("", DOTENV)
    before = project_variables(stored.values) if is_shared else variables_of_file(stored.values, file.name)
    if replaced := [name for name, value in file.values.items() if before.get(name, value) != value]:
        print_import_note(f"The file replaces the stored values of {', '.join(replaced)}")
