"""Shows, follows and cancels the import of a Docker Compose project. The cluster carries it out, also without this client."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_INTERRUPTED, ApiError, CliError, ConnectError, SilentExit
from cli.api.urls import object_path
from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.stack.checks.finding import Finding, Severity
from common.composefile.project_paths import find_project_paths
from common.fs.local_files import to_posix_path
from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import SYMLINK, FileEntry, Listing, decode_listing, relative_name, scan_path
from common.projectfiles.node_files import describe_missing_files
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.imports import ComposeImportJson, ImportedVolumeJson, ImportReportJson, ImportStatusJson
    from common.responses.plans import FieldChange, Plan, Step

POLL_INTERVAL = 0.3  # seconds
RECONNECT_TIMEOUT = 60.0  # seconds
_ADVANCE_PATH = "/shoal/v1/imports/advance"  # common/protocol/compose_import_api.py imports the model
_STATE_DESCRIPTIONS = {
    "preparing": "Copying images",
    "copying": "Copying data",
    "switching": "Stopping Compose's containers, and copying the last changes",
    "verifying": "Testing the stack with its ports closed",
    "restarting": "Restarting the stack with its node-local ports",
    "starting": "Publishing the stack",
    "reverting": "Returning to Compose's containers",
}
_CONSEQUENCES = """The site is down from the stop of Compose's containers until the stack has passed its test.
Files that containers wrote outside their volumes and mounts are not copied."""


def add_import_steps(client: DaemonClient, project: ComposeProject, plan: Plan) -> Plan:
    """Have the node check and measure a planned import, and add it to the plan. Raises CliError if it would be refused."""
    record = plan.get("Import")
    if record is None:
        raise CliError("the manager has planned no import: run the command again")
    report: ImportReportJson = client.post(_ADVANCE_PATH, record)
    if error := report.get("Error") or _compare_read_only_paths(project, record, report):
        raise CliError(f"cannot import project {plan['Name']}: {escape_control_chars(error)}")

    fields = [_describe_copy(volume, report) for volume in record.get("Volumes", ())]
    fields += [{"Name": "keep image", "New": image} for image in record.get("KeptImages", ())]
    fields += [
        {"Name": "replace", "New": f"container {container.get('Name')}"} for container in record.get("Containers", ())
    ]
    name = f"from Compose on node {record.get('NodeName')}"
    step: Step = {"Kind": "import", "Name": name, "Action": "create", "Fields": fields, "Shown": fields}
    notes = [*map(escape_control_chars, plan.get("Notes") or ())]
    if project.options.name:
        notes.append(f"Unless the compose file has `name: {project.name}`, every later command needs -p too")
    return {**plan, "Steps": [step, *plan["Steps"]], "Notes": notes}


def _describe_copy(volume: ImportedVolumeJson, report: ImportReportJson) -> FieldChange:
    size = report.get("Sizes", {}).get(volume.get("Name", ""), 0)
    sources = ", ".join(volume.get("Sources", {}).values())
    return {"Name": "copy", "New": f"{volume.get('Title')} ({format_size(size, 3)}) from {sources}"}


def _compare_read_only_paths(project: ComposeProject, record: ComposeImportJson, report: ImportReportJson) -> str:
    locations = {path: location for location, path in find_project_paths(project.compose).by_source.items()}
    for source, encoded in report.get("ReadOnlyFiles", {}).items():
        files = decode_listing({name: FileEntry(*fields) for name, fields in encoded.items()})
        location = locations[record.get("CheckoutPaths", {})[source]]
        if problem := describe_missing_files(source, files, _scan_checkout(location, files)):
            return problem
    return ""


def _scan_checkout(location: str, names: Iterable[str]) -> Listing:
    """List only the named files, because the path can also contain a local database."""
    listing = {}
    for name in names:
        path = os.path.normpath(os.path.join(location, relative_name(name)))
        with suppress(OSError, KeyError):  # the comparison reports it
            if name != CONTENT_NAME and os.path.islink(path):
                listing[name] = FileEntry(SYMLINK, 0o777, content=to_posix_path(os.readlink(path)))
            else:
                listing[name] = scan_path(path).listing[CONTENT_NAME]
    return listing


def format_unaccepted_differences(plan: Plan) -> list[str]:
    lines = [f"  ! {escape_control_chars(text)}" for text in list_unaccepted_differences(plan)]
    return ["The import stops unless you accept these differences from the running project:", *lines] if lines else []


def review_import(plan: Plan) -> list[Finding]:
    """Stop an import that would differ from the running project."""
    if list_unaccepted_differences(plan):
        text = (
            f"Stack {plan['Name']} would differ from the running project, as `shoal plan --import` shows. "
            f"To avoid that, use the same compose files as on the server. {_CONSEQUENCES}"
        )
        return [Finding(text, Severity.STOP, needs_flag=True)]
    return []


def list_unaccepted_differences(plan: Plan) -> list[str]:
    return [*plan.get("Import", {}).get("Unaccepted", ())]


def has_active_import(client: DaemonClient, stack: str) -> bool:
    try:
        status: ImportStatusJson = client.get(_import_path(stack))
        return status["Active"]
    except ApiError as error:
        if error.status != 404:
            raise
        return False


def follow_import(client: DaemonClient, stack: str) -> None:
    """Show the import's progress until it ends. Ctrl-C cancels it, unless it is committed. Raises CliError if it fails."""
    try:
        status = _wait_for_end(client, stack)
    except KeyboardInterrupt:
        echo("\nCanceling the import", err=True)
        client.delete(_import_path(stack))
        _wait_for_end(client, stack)
        raise SilentExit(EXIT_INTERRUPTED) from None

    for note in status["Notes"]:
        echo(escape_control_chars(note), err=True)
    if status["Error"]:
        raise CliError(f"project {stack} was not imported: {escape_control_chars(status['Error'])}")
    echo(f"Imported project {stack}. Its data now changes only in the stack: do not start it with Compose.", err=True)


def _wait_for_end(client: DaemonClient, stack: str) -> ImportStatusJson:
    shown = set()
    while (status := _fetch_status(client, stack))["Active"]:
        description = _STATE_DESCRIPTIONS.get(status["State"], status["State"])
        for line in (description, status["Message"] and f"  {status['Message']}"):
            if line and line not in shown:
                echo(escape_control_chars(line), err=True)
                shown.add(line)
        client.clock.sleep(POLL_INTERVAL)
    return status


def _fetch_status(client: DaemonClient, stack: str) -> ImportStatusJson:
    deadline = client.clock.monotonic() + RECONNECT_TIMEOUT
    while True:
        try:
            status: ImportStatusJson = client.get(_import_path(stack))
        except (ConnectError, ApiError) as error:
            if isinstance(error, ApiError) and error.status != 503:
                raise
            if client.clock.monotonic() > deadline:
                hint = "The cluster finishes or reverts the import: run `shoal up --import` again to follow it"
                raise CliError(f"{error.message}\n{hint}") from None
            client.clock.sleep(1)
        else:
            return status


def _import_path(stack: str) -> str:
    return "/shoal/v1/cluster" + object_path("imports", stack)
