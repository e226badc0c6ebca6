"""Implements `shoal rmi`."""

from __future__ import annotations

from cli.api.errors import ApiError
from cli.api.urls import image_api_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import names_argument
from cli.session import CliSession
from cli.show.objects import for_each_name


@command(usage="IMAGE [IMAGE...]", examples=["shoal rmi web:old"])
@grammar.option(
    "-f",
    "--force",
    is_flag=True,
    help="Also remove images of stopped containers; do not fail if the image does not exist",
)
@grammar.option("--no-prune", is_flag=True, help="Do not delete untagged parents")
@names_argument("IMAGE")
@grammar.pass_session
def rm(session: CliSession, force: bool, no_prune: bool, names: tuple[str, ...]) -> None:
    def remove(name: str) -> None:
        try:
            removed = session.client.delete(image_api_path(name), force=force, noprune=no_prune)
        except ApiError as error:
            if not force or error.status != 404:
                raise
            grammar.echo(error.message, err=True)
        else:
            print_removed_images(removed)

    for_each_name(names, remove, None)


def print_removed_images(removed: list[dict[str, str]] | None) -> None:
    for step in removed or []:
        for verb in ("Untagged", "Deleted"):
            if step.get(verb):
                print(f"{verb}: {step[verb]}")
