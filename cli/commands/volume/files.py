"""Implements `shoal volume files` and `download`, which read a backup without restoring it."""

from __future__ import annotations

import json
import stat
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import CliError
from cli.api.response import DaemonResponse
from cli.commands.volume.backup import (
    key_file_option,
    on_node_option,
    read_backup_key_file,
    resolve_backed_up_volume,
    resolve_backup_node_id,
)
from cli.copy.download import save_download
from cli.copy.paths import copies_directory_contents
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.flags.shared import list_format_option, no_progress_option
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from common.protocol.backup_files import (
    DOWNLOAD_PATH,
    END_FRAME,
    ERROR_FRAME,
    FILES_PATH,
    DownloadFrameDecoder,
)
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.backups import BackupDownloadJson, BackupFileJson, BackupFilesJson, BackupSnapshotJson

_INCOMPLETE_MESSAGE = "the daemon closed the connection before the response was complete: try again"
_FILE_TYPES = {
    "dir": stat.S_IFDIR,
    "symlink": stat.S_IFLNK,
    "fifo": stat.S_IFIFO,
    "socket": stat.S_IFSOCK,
    "dev": stat.S_IFBLK,
    "chardev": stat.S_IFCHR,
}
COLUMNS: ColumnsOf[BackupFileJson] = {
    "Mode": ("MODE", lambda file: stat.filemode(_FILE_TYPES.get(file["Type"], stat.S_IFREG) | file["Mode"])),
    "Owner": ("OWNER", lambda file: f"{file['UID']}:{file['GID']}"),
    "Size": ("SIZE", lambda file: format_size(file["Size"]) if file["Type"] == "file" else ""),
    "Modified": ("MODIFIED", lambda file: file["Modified"][:19] + "Z"),
    "Path": ("PATH", lambda file: file["Path"]),
    "Type": ("TYPE", lambda file: file["Type"]),
}
DEFAULT_COLUMNS = ("Mode", "Owner", "Size", "Modified", "Path")

selection_options = option_group(
    click.option(
        "--from",
        "target",
        default="",
        metavar="TARGET",
        help="Backup target to read from (default: the target of the volume's backup schedule)",
    ),
    click.option(
        "--at",
        default="",
        metavar="TIME",
        help="Point in time to read, as a date or a duration before now (default: the latest backup)",
    ),
    click.option(
        "--snapshot", default="", metavar="ID", help="Read this snapshot, as listed by `shoal volume snapshots`"
    ),
    click.option(
        "--from-node",
        "node",
        default="",
        metavar="NODE",
        help="Read a backup taken on this node (default: prefer backups of the existing volume)",
    ),
    on_node_option,
    key_file_option,
)


def _select_backup(
    session: CliSession, volume: str, *, target: str, at: str, snapshot: str, node: str, on: str, key_file: str
) -> dict[str, Any]:
    """Return the request fields for `selection_options`."""
    if snapshot and at:
        raise click.UsageError("--snapshot and --at are mutually exclusive")
    source = {"Target": target, "On": on, **read_backup_key_file(key_file)}
    return {
        "Volume": resolve_backed_up_volume(session, source, volume),
        "At": f"snapshot:{snapshot}" if snapshot else at,
        "Node": resolve_backup_node_id(session, node),
        **source,
    }


def _post(session: CliSession, path: str, request: dict[str, Any]) -> DaemonResponse:
    return session.client.stream("POST", path, body=json.dumps(request).encode(), content_type="application/json")


def _describe_backup(snapshot: BackupSnapshotJson) -> str:
    taken = snapshot["Time"][:19].replace("T", " ")
    return f"backup of {snapshot['Volume']} taken at {taken} UTC (snapshot {snapshot['ID'][:8]})"


@click.command(
    cls=ShoalCommand,
    usage="VOLUME [PATH]",
    examples=["shoal volume files shop_data", "shoal volume files ./media photos --at 24h --recursive"],
)
@selection_options
@click.option("-r", "--recursive", is_flag=True, help="Also list the contents of subdirectories")
@list_format_option
@click.option("-q", "--quiet", is_flag=True, help="Only show paths")
@name_argument("VOLUME", "volume")
@click.argument("path", required=False, default="", metavar="[PATH]")
@click.pass_obj
def files(
    session: CliSession, /, volume: str, path: str, recursive: bool, form: str, quiet: bool, **selection: str
) -> None:
    """Reads the backup that `shoal volume restore` would use. PATH is relative to the volume."""
    request = {**_select_backup(session, volume, **selection), "Path": path, "Recursive": recursive}
    rows: list[BackupFileJson] = []
    message: BackupFilesJson = {}
    with _post(session, FILES_PATH, request) as response:
        for message in response.iter_json():
            if "Snapshot" in message and not quiet:
                echo(f"Files in the {_describe_backup(message['Snapshot'])}", err=True)
            rows += message.get("Files", [])
    if not message.get("Complete"):
        raise CliError(message.get("error", _INCOMPLETE_MESSAGE))

    if quiet and form in ("", "table"):
        for row in rows:
            print(escape_control_chars(row["Path"]))
        return
    raw = raw_fields(Size="Size", Modified="Modified", Mode="Mode")
    print_list(rows, COLUMNS, DEFAULT_COLUMNS, form=form, trunc=False, raw=raw)


@click.command(
    cls=ShoalCommand,
    usage="VOLUME PATH DESTINATION|-",
    examples=[
        "shoal volume download ./media prices.txt .",
        "shoal volume download shop_data uploads ./uploads --at 24h",
        "shoal volume download shop_data . - > data.tar",
    ],
)
@selection_options
@no_progress_option
@name_argument("VOLUME", "volume")
@click.argument("path", metavar="PATH")
@click.argument("destination", metavar="DESTINATION", type=click.Path(readable=False))
@click.pass_obj
def download(session: CliSession, /, volume: str, path: str, destination: str, quiet: bool, **selection: str) -> None:
    """Reads the backup that `shoal volume restore` would use. PATH is relative to the volume.

    DESTINATION works as in `shoal cp`, and `-` writes a tar archive to STDOUT. Nothing is overwritten, except a file that
    DESTINATION itself names.
    """
    if not destination:
        raise click.UsageError("DESTINATION is empty: use . for the current directory")
    if destination == "-" and sys.stdout.isatty():
        raise CliError("cowardly refusing to write a tar archive to a terminal: redirect it, or name a destination")

    request = {**_select_backup(session, volume, **selection), "Path": path, "Archive": True}
    with _post(session, DOWNLOAD_PATH, request) as response:
        payloads = _read_payloads(response)
        head: BackupDownloadJson = json.loads(next(payloads))
        if destination == "-":
            sys.stdout.buffer.writelines(payloads)
            sys.stdout.buffer.flush()
            saved = head["Name"]
        else:
            is_dir = head["File"]["Type"] == "dir"
            source = f"{head['Name']}/." if copies_directory_contents(path) else head["Name"]
            saved = save_download(payloads, source, is_dir, destination)
    if not quiet:
        echo(escape_control_chars(f"Downloaded {saved} from the {_describe_backup(head['Snapshot'])}"), err=True)


def _read_payloads(response: DaemonResponse) -> Iterator[bytes]:
    """Yield the download's head, and then its content. Raises CliError unless the content is complete."""
    decoder = DownloadFrameDecoder()
    try:
        for chunk in response.chunks():
            for frame in decoder.feed(chunk):
                if frame.kind == ERROR_FRAME:
                    raise CliError(f"the download failed: {frame.payload.decode(errors='replace')}")
                if frame.kind == END_FRAME:
                    return
                yield frame.payload
    except OSError as error:
        raise CliError(f"the download failed: {error.strerror or error}. Try again") from None
    raise CliError(_INCOMPLETE_MESSAGE)
