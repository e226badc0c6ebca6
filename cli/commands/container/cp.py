"""Implements `shoal cp`."""

from __future__ import annotations

import os
import sys

from cli.api.client import Client
from cli.api.errors import CliError
from cli.copy.pack import pack_tar
from cli.copy.paths import CopyPath, PathKind, is_contents_only, parse_copy_path, resolve_destination
from cli.copy.remote import download_archive, follow_source_link, resolve_container_target, upload_archive
from cli.copy.unpack import extract_tar
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.names.containers import resolve_container_id
from cli.session import Session
from cli.show.files import open_input, read_chunks, save_stream


@command(
    usage="CONTAINER:PATH PATH|-  or  PATH|- CONTAINER:PATH",
    examples=[
        "shoal cp web:/var/log/app.log .",
        "shoal cp shop_web:/etc/hosts .",
        "shoal cp ./site/. web:/srv",
        "tar c site | shoal cp - web:/srv",
    ],
)
@grammar.option("-a", "--archive", is_flag=True, help="Keep user and group ids")
@grammar.option("-L", "--follow-link", is_flag=True, help="Follow symbolic links in the source")
@name_argument("SOURCE", "source")
@name_argument("TARGET", "target")
@grammar.pass_session
def cp(session: Session, archive: bool, follow_link: bool, source: str, target: str) -> None:
    """`-` stands for a tar archive on standard input or output."""
    origin, goal = parse_copy_path(source), parse_copy_path(target)
    if origin.container and goal.container:
        raise CliError("copying between containers is not supported: copy to this machine first")
    client = session.client
    if origin.container:
        origin = origin._replace(container=resolve_container_id(client, origin.container))
        _copy_from_container(client, origin, goal, owners=archive, follow=follow_link)
    elif goal.container:
        goal = goal._replace(container=resolve_container_id(client, goal.container))
        _copy_to_container(client, origin, goal, owners=archive, follow=follow_link)
        if sys.stderr.isatty():
            grammar.echo(f"Copied to {target}", err=True)
    else:
        raise grammar.UsageError("must specify at least one container source, as CONTAINER:PATH")


def _copy_from_container(client: Client, origin: CopyPath, goal: CopyPath, *, owners: bool, follow: bool) -> None:
    if follow and not is_contents_only(origin.path):
        origin = follow_source_link(client, origin)
    if goal.is_stream:
        save_stream(lambda: download_archive(client, origin)[0], "")
        return
    response, found = download_archive(client, origin, sparse=True)
    with response:
        here = PathKind(os.path.exists(goal.path), os.path.isdir(goal.path))
        extract_tar(response.chunks(), resolve_destination(origin.path, found.is_dir, goal.path, here), owners=owners)


def _copy_to_container(client: Client, origin: CopyPath, goal: CopyPath, *, owners: bool, follow: bool) -> None:
    goal, there = resolve_container_target(client, goal)
    if origin.is_stream:
        if not there.folder:
            raise CliError(f"the target {goal.container}:{goal.path} must be a folder for an archive")
        with open_input("-", "an archive") as file:
            upload_archive(client, goal.container, goal.path, read_chunks(file), owners=owners)
        return
    if not os.path.lexists(origin.path):
        raise CliError(f"no such file or folder: {origin.path}")
    source = (
        os.path.realpath(origin.path) if follow or is_contents_only(origin.path) else origin.path.rstrip("/") or "/"
    )
    is_folder = os.path.isdir(source) and not os.path.islink(source)
    where = resolve_destination(origin.path, is_folder, goal.path, there)
    upload_archive(client, goal.container, where.folder, pack_tar(source, where.name), owners=owners)
