"""Implements `shoal cp`."""

from __future__ import annotations

import os
import sys

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.copy.pack import pack_tar
from cli.copy.paths import CopyPath, PathExistence, copies_directory_contents, parse_copy_path, resolve_copy_destination
from cli.copy.remote import download_archive, follow_container_symlink, resolve_container_copy_target, upload_archive
from cli.copy.unpack import extract_tar
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.names.arguments import name_argument
from cli.names.containers import resolve_container_id
from cli.session import CliSession
from cli.show.files import open_input, read_chunks, save_stream
from cli.stack.confirm.announce import announce_remote_target

copy_options = option_group(
    click.option("-a", "--archive", is_flag=True, help="Preserve user and group IDs"),
    click.option("-L", "--follow-link", is_flag=True, help="Follow symbolic links in the source"),
    name_argument("SOURCE", "source"),
    name_argument("TARGET", "target"),
)


@click.command(
    cls=ShoalCommand,
    usage="CONTAINER:PATH PATH|-  or  PATH|- CONTAINER:PATH",
    examples=[
        "shoal cp web:/var/log/app.log .",
        "shoal cp shop_web:/etc/hosts .",
        "shoal cp ./site/. web:/srv",
        "tar c site | shoal cp - web:/srv",
    ],
)
@copy_options
@click.pass_obj
def cp(session: CliSession, archive: bool, follow_link: bool, source: str, target: str) -> None:
    """Use `-` to read a tar archive from STDIN or write one to STDOUT."""
    src, dest = parse_copy_path(source), parse_copy_path(target)
    if src.container and dest.container:
        raise CliError("copying between containers is not supported: copy to this machine first")
    client = session.client
    if src.container:
        src = src._replace(container=resolve_container_id(client, src.container))
    elif dest.container:
        announce_remote_target(session, "Target", dest.container)
        dest = dest._replace(container=resolve_container_id(client, dest.container))
    else:
        raise click.UsageError("must specify at least one container source, as CONTAINER:PATH")
    copy_files(client, src, dest, owners=archive, follow=follow_link)
    if dest.container and sys.stderr.isatty():
        echo(f"Copied to {target}", err=True)


def copy_files(client: DaemonClient, src: CopyPath, dest: CopyPath, *, owners: bool, follow: bool) -> None:
    """Copy between this machine and a container, whose ID is in one of the two paths."""
    copy = _copy_from_container if src.container else _copy_to_container
    copy(client, src, dest, owners=owners, follow=follow)


def _copy_from_container(client: DaemonClient, src: CopyPath, dest: CopyPath, *, owners: bool, follow: bool) -> None:
    if follow and not copies_directory_contents(src.path):
        src = follow_container_symlink(client, src)
    if dest.is_stdio:
        save_stream(lambda: download_archive(client, src)[0], "")
        return
    response, src_stat = download_archive(client, src, sparse=True)
    with response:
        dest_kind = PathExistence(os.path.exists(dest.path), os.path.isdir(dest.path))
        extract_tar(
            response.chunks(), resolve_copy_destination(src.path, src_stat.is_dir, dest.path, dest_kind), owners=owners
        )


def _copy_to_container(client: DaemonClient, src: CopyPath, dest: CopyPath, *, owners: bool, follow: bool) -> None:
    dest, dest_kind = resolve_container_copy_target(client, dest)
    if src.is_stdio:
        if not dest_kind.is_dir:
            raise CliError(f"destination {dest.container}:{dest.path} must be a directory when copying from STDIN")
        with open_input("-", "an archive") as file:
            upload_archive(client, dest.container, dest.path, read_chunks(file), owners=owners)
        return
    if not os.path.lexists(src.path):
        raise CliError(f"no such file or directory: {src.path}")
    source = (
        os.path.realpath(src.path) if follow or copies_directory_contents(src.path) else src.path.rstrip("/") or "/"
    )
    is_dir = os.path.isdir(source) and not os.path.islink(source)
    target = resolve_copy_destination(src.path, is_dir, dest.path, dest_kind)
    upload_archive(client, dest.container, target.directory, pack_tar(source, target.name), owners=owners)
