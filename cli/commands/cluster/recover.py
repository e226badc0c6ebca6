"""Implements `shoal cluster recover`, which restores a lost cluster's state, images and volumes from a backup target."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Any

import click
import msgspec
from msgspec.structs import replace

from cli.api.errors import ApiError
from cli.commands.cluster.backup import DATA_PATH_OPTION, LISTEN_OPTION, read_passphrases
from cli.commands.volume.backup import read_backup_key_file
from cli.commands.volume.restore_warnings import print_warning, use_reserve_option
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import force_option
from cli.flags.usage import as_usage_error
from cli.membership_target import follow_restored_cluster, select_own_node
from cli.session import CliSession
from cli.show.progress import print_progress_messages
from cli.show.prompt import confirm, is_interactive
from cli.show.wrapped_table import print_wrapped_table
from cli.stack.confirm.announce import announce_remote_target
from common.notation.pairs import collect_credentials
from common.protocol.cluster_recovery import RECOVER_PATH, PlannedVolume, RecoverRequest, RecoverySummary
from common.text.sizes import format_size

_WARNING = "This node will replace all nodes of that cluster. Make sure that none of them is still running."
_RECOVERY_NOTICE = (
    "Scheduled jobs, notifications and backups will resume. If the cluster is still running, use --rehearse instead."
)
_REHEARSAL_NOTICE = (
    "This is a rehearsal: backups, scheduled jobs, notifications, certificate orders and Git deploys stay off."
)
_BLOCKED_NOTICE = "Services reach only each other: they have no outbound network."
_OUTBOUND_NOTICE = "Services start with their real secrets, and can reach whatever this machine can reach."


@click.command(
    cls=ShoalCommand,
    usage="--from REPOSITORY --key-file FILE",
    examples=[
        "shoal cluster recover --from s3:https://s3.example.com/backups --env-file s3.env --key-file offsite.key",
        "shoal cluster recover --from /mnt/backups --key-file backups.key --at 24h --dry-run",
        "shoal cluster recover --from /mnt/backups --key-file backups.key --rehearse",
    ],
)
@click.option("--from", "repository", required=True, metavar="REPOSITORY", help="Directory or restic repository")
@click.option("--key-file", required=True, metavar="FILE", help="Read the target's key from a file, or - for STDIN")
@click.option(
    "--passphrase-file", default="", metavar="FILE", help="Read the backup schedule's passphrase, if any, from a file"
)
@click.option(
    "-e",
    "--env",
    multiple=True,
    metavar="NAME[=VALUE]",
    help="Environment variable for restic (e.g. AWS_ACCESS_KEY_ID); repeatable",
)
@click.option("--env-file", multiple=True, metavar="FILE", help="Read restic's environment variables from a file")
@click.option("--cluster", default="", metavar="ID", help="Cluster to recover, if the repository has several")
@click.option(
    "--at",
    default="",
    metavar="TIME",
    help="Point in time to recover, as a date or a duration before now (default: the latest backups)",
)
@click.option("--exclude-volume", multiple=True, metavar="VOLUME", help="Do not restore this volume; repeatable")
@click.option("--dry-run", is_flag=True, help="Only show what would be restored")
@click.option("--rehearse", is_flag=True, help="Recover a copy that runs no backups, scheduled jobs or notifications")
@click.option("--allow-outbound", is_flag=True, help="Let the services of a rehearsal connect to other machines")
@click.option(
    "--backup-id", default="", metavar="ID", help="Copy of the cluster to recover, if it was recovered before"
)
@use_reserve_option
@force_option
@LISTEN_OPTION
@click.option("--advertise-addr", default="", help="Address advertised to other nodes")
@DATA_PATH_OPTION
@click.pass_obj
def recover(
    session: CliSession,
    /,
    key_file: str,
    passphrase_file: str,
    env: tuple[str, ...],
    env_file: tuple[str, ...],
    exclude_volume: tuple[str, ...],
    force: bool,
    **fields: Any,
) -> None:
    """Run this on a new node after all nodes were lost. It becomes the cluster's only node, and no task starts before all data is
    restored. A service whose data has no backup stays stopped.

    If the command is interrupted, run it again to continue.
    """
    if fields["allow_outbound"] and not fields["rehearse"]:
        raise click.UsageError("--allow-outbound requires --rehearse")
    with as_usage_error():
        variables = collect_credentials(env_file, env)
    request = RecoverRequest(
        key=read_backup_key_file(key_file).get("Key", ""),
        env=variables,
        passphrases=read_passphrases(passphrase_file) if passphrase_file else [],
        exclude_volumes=[*exclude_volume],
        **fields,
    )
    select_own_node(session, allow_standalone=not request.rehearse)
    announce_remote_target(session, "Cluster")
    should_prompt = is_interactive() and not (force or request.dry_run)
    if should_prompt:
        if not _send_request(session, replace(request, dry_run=True), show_summary=True, is_preview=True):
            return
        confirm(
            False,
            "This node will run a copy of that cluster." if request.rehearse else _WARNING,
            "Nothing was changed.",
        )
    _send_request(session, request, show_summary=not should_prompt)
    if not request.dry_run:
        follow_restored_cluster(session)


def _send_request(
    session: CliSession, request: RecoverRequest, *, show_summary: bool, is_preview: bool = False
) -> bool:
    """Send the request and print its progress. Return whether there was anything to recover.

    `is_preview` marks the dry run before a recovery, which continues although the data may not fit.
    """
    summaries: list[RecoverySummary] = []

    def extract_summary(messages: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
        for message in messages:
            if "aux" in message:
                summaries.append(msgspec.convert(message["aux"], RecoverySummary))
                if show_summary:
                    _print_summary(summaries[0])
                    print(_REHEARSAL_NOTICE if request.rehearse else _RECOVERY_NOTICE, flush=True)
                    if request.rehearse:
                        print(_BLOCKED_NOTICE if summaries[0].blocks_outbound else _OUTBOUND_NOTICE, flush=True)
                    print_warning(summaries[0].space_warning)
            yield message

    body = msgspec.json.encode(request)
    with session.client.stream("POST", RECOVER_PATH, body=body, content_type="application/json") as response:
        try:
            print_progress_messages(extract_summary(response.iter_json()))
        except ApiError:
            if not (is_preview and summaries and summaries[0].space_warning):
                raise
    return bool(summaries)


def _print_summary(summary: RecoverySummary) -> None:
    contents = ", ".join(f"{kind}: {count}" for kind, count in summary.counts.items())
    print(f"Found cluster {escape_control_chars(summary.cluster_id)} as of {_format_time(summary.time)} ({contents}).")
    if summary.other_backup_ids:
        print(f"It was recovered before. Using backup ID {escape_control_chars(summary.backup_id)}; the others are:")
        for backup_id, time in summary.other_backup_ids.items():
            print(f"  --backup-id {escape_control_chars(backup_id)}  # last cluster backup at {_format_time(time)}")
    if summary.volumes:
        print()
        print_wrapped_table([("VOLUME", "SNAPSHOT", "DATA AS OF"), *map(_volume_row, summary.volumes)])
    if summary.stopped_services:
        print("\nThese services stay stopped until you restore their data and run `shoal start SERVICE`:")
        for name, reason in summary.stopped_services.items():
            print(escape_control_chars(f"  {name}: {reason}"))
    print(f"\nData to restore: {format_size(summary.size)}", flush=True)


def _volume_row(volume: PlannedVolume) -> tuple[str, str, str]:
    outcome = f"not restored: {volume.skip_reason}" if volume.skip_reason else _format_time(volume.time)
    return escape_control_chars(volume.name), volume.snapshot[:8] or "-", escape_control_chars(outcome)


def _format_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
