"""Implements `shoal pull`, `shoal push` and `shoal search`."""

from __future__ import annotations

import click

from cli.api.urls import image_api_path as image_path
from cli.credentials import image_auth_headers
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option, no_progress_option, no_trunc_option
from cli.names.arguments import name_argument
from cli.pull import pull_image
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.progress import print_progress_messages
from cli.show.units import ellipsize
from common.notation.references import split_image_reference


@click.command(
    cls=ShoalCommand,
    usage="[NAME[:TAG|@DIGEST]]",
    examples=[
        "shoal pull nginx",
        "shoal pull --platform linux/arm64 registry.example.com/web:1.2",
        "shoal pull -a web",
    ],
)
@click.option("-a", "--all-tags", is_flag=True, help="Download all tagged images in the repository")
@click.option("--platform", help="Platform to pull (e.g. linux/arm64)")
@click.option("-q", "--quiet", is_flag=True, help="Only print the image name")
@name_argument("NAME[:TAG|@DIGEST]", "image", required=False, default=None)
@click.pass_obj
def pull(session: CliSession, all_tags: bool, platform: str | None, quiet: bool, image: str | None) -> None:
    """Without a name, pulls the images of the project in the current directory."""
    if image is None:
        from cli.stack.build.pull import pull_services
        from cli.stack.current import load_current_project, require_current_project

        if all_tags or platform:
            raise click.UsageError("--all-tags and --platform require an image name")
        require_current_project(session, "NAME[:TAG|@DIGEST]")
        pull_services(session, load_current_project(session), quiet=quiet)
        return
    repository, tag = _repository_and_tag(image, all_tags=all_tags, quiet=quiet)
    pull_image(session.client, repository, tag, platform=platform, quiet=quiet)
    print(repository if all_tags else f"{repository}{'@' if ':' in tag else ':'}{tag}")


def _repository_and_tag(image: str, *, all_tags: bool, quiet: bool) -> tuple[str, str]:
    """Split an image into (repository, tag). The tag defaults to "latest" and is empty with `all_tags`."""
    repository, tag = split_image_reference(image)
    if all_tags and tag:
        raise click.UsageError("tag can't be used with --all-tags/-a")
    if not tag and not all_tags:
        tag = "latest"
        if not quiet:
            print(f"Using default tag: {tag}")
    return repository, tag


@click.command(
    cls=ShoalCommand,
    usage="NAME[:TAG]",
    examples=["shoal push registry.example.com/web:1.2", "shoal push -a localhost:5000/web"],
)
@click.option("-a", "--all-tags", is_flag=True, help="Push all tags of the repository")
@no_progress_option
@name_argument("NAME[:TAG]", "image")
@click.pass_obj
def push(session: CliSession, all_tags: bool, quiet: bool, image: str) -> None:
    repository, tag = _repository_and_tag(image, all_tags=all_tags, quiet=quiet)
    push_image(session, repository, tag, quiet=quiet)
    if quiet:
        print(f"{repository}:{tag}" if tag else repository)


def push_image(session: CliSession, repository: str, tag: str, *, quiet: bool) -> None:
    """Push one tag, or all of them if `tag` is empty."""
    path = image_path(repository, "push")
    with session.client.stream(
        "POST", path, query={"tag": tag or None}, headers=image_auth_headers(repository)
    ) as response:
        print_progress_messages(response.iter_json(), quiet=quiet)


@click.command(
    cls=ShoalCommand, usage="TERM", examples=["shoal search nginx", "shoal search --limit 5 -f is-official=true python"]
)
@filter_option("is-official=true, stars=3")
@list_format_option
@click.option("--limit", type=int, help="Maximum number of results (default 25)")
@no_trunc_option
@name_argument("TERM", "term")
@click.pass_obj
def search(
    session: CliSession, filters: dict[str, list[str]], form: str, limit: int | None, no_trunc: bool, term: str
) -> None:
    query = {"term": term, "limit": limit, "filters": filters}
    with session.client.stream("GET", "/images/search", query=query, headers=image_auth_headers(term)) as response:
        results = response.json()
    results.sort(key=lambda row: -row["star_count"])
    print_list(results, _search_columns(not no_trunc), ["Name", "Description", "StarCount", "IsOfficial"], form=form)


def _search_columns(trunc: bool) -> Columns:
    return {
        "Name": ("NAME", lambda r: r["name"]),
        "Description": ("DESCRIPTION", lambda r: _format_description(r["description"], trunc)),
        "StarCount": ("STARS", lambda r: str(r["star_count"])),
        "IsOfficial": ("OFFICIAL", lambda r: "[OK]" if r["is_official"] else ""),
    }


def _format_description(text: str, trunc: bool) -> str:
    line = " ".join(text.split())
    return ellipsize(line, 45) if trunc else line
