"""Implements `shoal cluster backup-schedule`, which manages the scheduled backups of the cluster's state and images."""

from __future__ import annotations

import sys

import click
import msgspec

from cli.api.clock import PollTimer
from cli.api.errors import CliError
from cli.commands.cluster.backup import read_passphrases
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.flags.usage import as_usage_error
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.units import format_timestamp_age
from cli.stack.confirm.announce import announce_remote_target
from common.notation.backups import DEFAULT_BACKUP_INTERVAL, format_retention, parse_schedule_options
from common.notation.units import duration_text
from common.protocol.cluster_recovery import BACKUP_SCHEDULE_PATH, BackupScheduleResponse, SetBackupScheduleRequest

POLL_INTERVAL = 0.5  # seconds
_detach_option = click.option("-d", "--detach", is_flag=True, help="Do not wait for the backup")
_COLUMNS: Columns = {
    "Target": ("TARGET", lambda r: escape_control_chars(r.schedule.to)),
    "Every": ("EVERY", lambda r: duration_text(r.schedule.every)),
    "Keep": ("KEEP", lambda r: format_retention(r.schedule.keep) or "all"),
    "Encryption": ("ENCRYPTED WITH", lambda r: "passphrase" if r.has_passphrase else "target key"),
    "LastBackup": (
        "LAST BACKUP",
        lambda r: format_timestamp_age(r.status.last_success_at.isoformat()) if r.status.snapshot_id else "never",
    ),
    "Snapshot": ("SNAPSHOT", lambda r: r.status.snapshot_id[:8]),
    "Error": ("ERROR", lambda r: escape_control_chars(r.status.error)),
}


@click.command(
    cls=ShoalCommand,
    usage="TARGET",
    examples=[
        "shoal cluster backup-schedule set offsite",
        "shoal cluster backup-schedule set offsite --every 1h --keep daily=7,weekly=4",
        "shoal cluster backup-schedule set offsite --new-key",
    ],
)
@click.option(
    "--every", default=DEFAULT_BACKUP_INTERVAL, metavar="DURATION", help="Interval between backups (default 24h)"
)
@click.option(
    "--keep",
    multiple=True,
    metavar="PERIOD=COUNT",
    help="Backups to keep, by period: last, hourly, daily, weekly, monthly or yearly (default: all); repeatable",
)
@click.option(
    "--passphrase-file",
    default="",
    metavar="FILE",
    help="Encrypt the state with the first line of a file (default: the current passphrase, or else the target's key)",
)
@click.option(
    "--new-key", is_flag=True, help="Print a new key for the target, and encrypt the state with it from now on"
)
@_detach_option
@name_argument("TARGET", "target")
@click.pass_obj
def set_schedule(
    session: CliSession,
    target: str,
    every: str,
    keep: tuple[str, ...],
    passphrase_file: str,
    new_key: bool,
    detach: bool,
) -> None:
    """Replaces the current schedule and takes the first backup immediately.

    A backup contains the cluster state and the registry images that services need. Volumes have their own schedules.
    """
    with as_usage_error():
        schedule = parse_schedule_options(target, every, keep)
    passphrase = read_passphrases(passphrase_file)[0] if passphrase_file else None
    request = msgspec.to_builtins(SetBackupScheduleRequest(schedule=schedule, passphrase=passphrase, new_key=new_key))
    response = msgspec.convert(session.client.post(BACKUP_SCHEDULE_PATH, request), BackupScheduleResponse)
    if new_key:
        _print_new_key(response)
    if not detach:
        echo(_wait_for_backup(session, response), err=new_key)  # the key may be redirected to a file


def _print_new_key(response: BackupScheduleResponse) -> None:
    if not response.key:
        raise CliError(
            "the schedule is set, but this manager cannot create a key: upgrade it, and run this command again"
        )
    echo(
        "Store this key outside the cluster. Only it recovers the cluster from new backups. Older cluster backups"
        " still need the key or passphrase that they were made with, and anyone who has it can still read them.",
        err=True,
    )
    print(response.key, flush=True)


@click.command(cls=ShoalCommand)
@list_format_option
@click.pass_obj
def show(session: CliSession, form: str) -> None:
    report = _fetch_schedule(session)
    print_list([report], _COLUMNS, [*_COLUMNS], form=form, minor=("Error", "Encryption", "Snapshot"), raw=_raw_schedule)
    if report.status.error and not form and sys.stdout.isatty():  # the table rarely has space for it
        echo(f"The last backup failed: {escape_control_chars(report.status.error)}", err=True)


@click.command(cls=ShoalCommand)
@_detach_option
@click.pass_obj
def run(session: CliSession, detach: bool) -> None:
    response = msgspec.convert(session.client.post(f"{BACKUP_SCHEDULE_PATH}/run"), BackupScheduleResponse)
    if not detach:
        print(_wait_for_backup(session, response))


@click.command(cls=ShoalCommand)
@click.pass_obj
def rm(session: CliSession) -> None:
    announce_remote_target(session, "Schedule")
    session.client.delete(BACKUP_SCHEDULE_PATH)


def _fetch_schedule(session: CliSession) -> BackupScheduleResponse:
    return msgspec.convert(session.client.get(BACKUP_SCHEDULE_PATH), BackupScheduleResponse)


def _wait_for_backup(session: CliSession, requested: BackupScheduleResponse) -> str:
    """Wait for the requested backup and describe its outcome. Raises CliError if it failed."""
    status = requested.status
    timer = PollTimer(session.client.clock, POLL_INTERVAL)
    while status.served_requests < requested.requests:
        timer.sleep()
        status = _fetch_schedule(session).status
    error = escape_control_chars(status.error)
    if status.failures:
        raise CliError(f"the cluster backup failed and will be retried: {error}")
    if error:
        echo(f"WARNING: {error}", err=True)
    return f"Backed up the cluster to {requested.schedule.to} as snapshot {status.snapshot_id[:8]}."


def _raw_schedule(report: BackupScheduleResponse) -> dict[str, object]:
    status = report.status
    return {
        "Every": report.schedule.every // 10**9,
        "Keep": report.schedule.keep,
        "LastBackup": status.last_success_at.isoformat() if status.snapshot_id else None,
    }
