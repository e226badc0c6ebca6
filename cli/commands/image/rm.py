"""Implements `shoal rmi`."""

from __future__ import annotations

import click

from cli.api.errors import ApiError
from cli.api.urls import image_api_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.objects import for_each_name
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="IMAGE [IMAGE...]", examples=["shoal rmi web:old"])
@click.option(
    "-f",
    "--force",
    is_flag=True,
    help="Also remove images of stopped containers; do not fail if the image does not exist",
)
@click.option("--no-prune", is_flag=True, help="Do not delete untagged parents")
@names_argument("IMAGE")
@click.pass_obj
def rm(session: CliSession, force: bool, no_prune: bool, names: tuple[str, ...]) -> None:
    def remove(name: str) -> None:
        try:
            removed = session.client.delete(image_api_path(name), force=force, noprune=no_prune)
        except ApiError as error:
            if not force or error.status != 404:
                raise
            echo(error.message, err=True)
        else:
            print_removed_images(removed)

    announce_remote_target(session, "Image", *names)
    for_each_name(names, remove, None)


def print_removed_images(removed: list[dict[str, str]] | None) -> None:
    for step in removed or []:
        for verb in ("Untagged", "Deleted"):
            if step.get(verb):
                print(f"{verb}: {step[verb]}")
