"""Implements `shoal cluster backup` and `restore`. Backups are encrypted on the client, so no daemon sees the passphrase."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.membership_target import follow_restored_cluster, select_own_node
from cli.session import CliSession
from cli.show.files import open_input, read_input_bytes
from cli.stack.confirm.announce import announce_remote_target
from common.backup_keys import parse_backup_key
from common.errors import ShoalError
from common.fs.durable import write_file_atomically
from common.fs.textfiles import decode_text
from common.protocol import cluster_backup as files

RESTORE_PATH = "/shoal/v1/cluster/restore"
PASSPHRASE_OPTION = click.option(
    "--passphrase-file",
    default="",
    metavar="FILE",
    help="Read the passphrase from the first line of a file instead of prompting",
)
LISTEN_OPTION = click.option(
    "--listen-addr", default="", help="Listen address, as ADDRESS[:PORT] (default 0.0.0.0:2377)"
)
DATA_PATH_OPTION = click.option(
    "--data-path-addr", default="", help="Address or interface to use for data path traffic"
)


@click.command(
    cls=ShoalCommand,
    usage="FILE",
    examples=[
        "shoal cluster backup cluster.backup",
        "shoal cluster backup --passphrase-file /root/passphrase /backups/$(date +%F)",
    ],
)
@PASSPHRASE_OPTION
@click.option(
    "--unencrypted",
    is_flag=True,
    help="Do not encrypt the backup, which leaves all secrets readable",
)
@click.argument("file", metavar="FILE")
@click.pass_obj
def backup(session: CliSession, file: str, passphrase_file: str, unencrypted: bool) -> None:
    """The backup is a consistent snapshot of all services, networks, secrets, configs and nodes, plus the cluster's keys.

    Protect it as you would a manager's disk.
    """
    path = Path(file)
    if path.is_dir() or not path.parent.is_dir():
        raise CliError(f"invalid path {file!r}: must be a file in an existing directory")
    if unencrypted and passphrase_file:
        raise click.UsageError("--unencrypted and --passphrase-file are mutually exclusive")
    passphrase = b"" if unencrypted else read_passphrases(passphrase_file, confirm=True)[0]
    data = _download_backup(session.client)
    try:
        header = files.read_backup_header(data)
        write_file_atomically(path, data if unencrypted else files.encrypt_backup(data, passphrase))
    except ShoalError as error:
        raise CliError(error.message) from None
    except OSError as error:
        raise CliError(f"cannot write {file}: {error.strerror or error}") from None
    if unencrypted:
        echo(
            f"WARNING! {file} is not encrypted and contains the cluster's keys and secrets.",
            err=True,
        )
    print(f"Backed up cluster {header.cluster_id} to {file} (state as of {header.created_at}).")


@click.command(
    cls=ShoalCommand,
    usage="FILE",
    examples=["shoal cluster restore cluster.backup", "shoal cluster restore --advertise-addr 10.0.0.1 cluster.backup"],
)
@PASSPHRASE_OPTION
@LISTEN_OPTION
@click.option(
    "--advertise-addr",
    default="",
    help="Address advertised to other nodes, preferably that of a former manager",
)
@DATA_PATH_OPTION
@click.argument("file", metavar="FILE")
@click.pass_obj
def restore(
    session: CliSession, file: str, passphrase_file: str, listen_addr: str, advertise_addr: str, data_path_addr: str
) -> None:
    """This node becomes the cluster's only manager.

    Stop all former managers first. A former manager that reconnects later becomes a worker.
    """
    header, data = read_backup(file, passphrase_file)
    select_own_node(session, allow_standalone=True)
    announce_remote_target(session, "Cluster")
    query = {"listen": listen_addr, "advertise": advertise_addr, "dataPath": data_path_addr}
    with session.client.stream(
        "POST", RESTORE_PATH, query=query, body=data, content_type="application/octet-stream"
    ) as response:
        node: str = response.json()
    print(
        f"Restored cluster {header.cluster_id} to its state as of {header.created_at}. Node {node} is its only manager."
    )
    follow_restored_cluster(session)


def read_backup(file: str, passphrase_file: str) -> tuple[files.BackupHeader, bytes]:
    """Read a backup file and return its original header and its decrypted content."""
    with open_input(file, "a backup") as stream:
        data = stream.read()
    try:
        header = files.read_backup_header(data)
        if header.encryption is not None:
            data = files.decrypt_backup_with_any(data, read_passphrases(passphrase_file))
        return header, data
    except ShoalError as error:
        raise CliError(f"{file}: {error.message}") from None


def _download_backup(client: DaemonClient) -> bytes:
    with client.stream("GET", files.BACKUP_PATH) as response:
        return response.read()


def _prompt_passphrase(confirm: bool) -> str:
    try:
        return str(click.prompt("Backup passphrase", hide_input=True, confirmation_prompt=confirm, err=True))
    except click.Abort:
        raise KeyboardInterrupt from None


def read_passphrases(file: str, *, confirm: bool = False) -> list[bytes]:
    """Return the passphrases to try, from `file` or a prompt. Raises CliError if there is none.

    The first is the passphrase as a user would type it. If decoding changes the line, such as by removing a byte-order mark, the raw
    line is also returned, because earlier releases encrypted with it. If the line is a backup target's key, so are its parts, one of
    which encrypts the scheduled backups.
    """
    if file:
        candidates = _passphrase_candidates(read_input_bytes(file, "the passphrase"))
    elif not sys.stdin.isatty():
        raise CliError("a passphrase is required: pass --passphrase-file FILE")
    else:
        candidates = [os.fsencode(_prompt_passphrase(confirm))]
    if not candidates[0]:
        raise CliError("the passphrase is empty")

    key = parse_backup_key(candidates[0].decode(errors="replace"))
    if key.passphrase:
        candidates += [key.passphrase.encode(), key.password.encode()]
    return candidates


def _passphrase_candidates(data: bytes) -> list[bytes]:
    raw = data.partition(b"\n")[0].rstrip(b"\r\n")
    try:
        typed = decode_text(data, "surrogateescape").partition("\n")[0].encode(errors="surrogateescape")
    except ValueError:  # binary data is still a valid passphrase
        return [raw]
    return [typed] if typed == raw else [typed, raw]
