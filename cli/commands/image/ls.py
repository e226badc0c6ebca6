"""Implements `shoal images`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option, no_trunc_option, quiet_option
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.units import format_age, format_local_time, format_rfc3339, short_id
from common.notation.references import split_image_reference
from common.text.sizes import format_size

_NONE = "<none>"


@click.command(
    cls=ShoalCommand,
    usage="[REPOSITORY[:TAG]]",
    examples=["shoal images", "shoal images -f dangling=true -q", "shoal images 'web*'"],
)
@click.option("-a", "--all", "everything", is_flag=True, help="Show all images (default hides intermediate images)")
@click.option("--digests", is_flag=True, help="Show digests")
@filter_option("dangling=true, label=key, before=IMAGE, since=IMAGE, reference=PATTERN")
@list_format_option
@no_trunc_option
@quiet_option
@click.argument("reference", required=False, default="")
@click.pass_obj
def ls(
    session: CliSession,
    everything: bool,
    digests: bool,
    filters: dict[str, list[str]],
    form: str,
    no_trunc: bool,
    quiet: bool,
    reference: str,
) -> None:
    if reference:
        filters.setdefault("reference", []).append(reference)
    digests = digests or ".Digest" in form
    images = session.client.get("/images/json", all=everything, digests=digests, filters=filters)
    rows = sorted((row for image in images for row in image_rows(image, digests)), key=lambda i: -i["Created"])
    if quiet:
        rows = list({image["Id"]: image for image in rows}.values())
    visible = ["Repository", "Tag", *(["Digest"] if digests else []), "ID", "CreatedSince", "Size"]
    print_list(
        rows,
        image_list_columns(not no_trunc),
        visible,
        form=form,
        quiet="ID" if quiet else "",
        trunc=not no_trunc,
        minor=("CreatedSince",),
        raw=raw_image_fields,
    )


def image_rows(image: dict[str, Any], digests: bool = False) -> Iterator[dict[str, Any]]:
    """Yield one row per name of the image, with Repository, Tag and Digest set."""
    references = {split_image_reference(name) for name in image.get("RepoTags") or [] if not name.startswith(_NONE)}
    by_repository = dict(split_image_reference(name) for name in image.get("RepoDigests") or [])
    if not references:
        references = {(repository, _NONE) for repository in by_repository if repository != _NONE} or {(_NONE, _NONE)}
    for repository, tag in sorted(references):
        digest = by_repository.get(repository, _NONE) if digests else _NONE
        yield {**image, "Repository": repository, "Tag": tag, "Digest": digest}


def image_list_columns(trunc: bool) -> Columns:
    return {
        "Repository": ("REPOSITORY", lambda i: i["Repository"]),
        "Tag": ("TAG", lambda i: i["Tag"]),
        "Digest": ("DIGEST", lambda i: i["Digest"]),
        "ID": ("IMAGE ID", lambda i: short_id(i["Id"]) if trunc else i["Id"]),
        "CreatedSince": ("CREATED", lambda i: format_age(i["Created"])),
        "CreatedAt": ("CREATED AT", lambda i: format_local_time(i["Created"])),
        "Size": ("SIZE", lambda i: format_size(i["Size"], 3)),
        "Containers": ("CONTAINERS", lambda i: "N/A" if i.get("Containers", -1) < 0 else str(i["Containers"])),
        "SharedSize": (
            "SHARED SIZE",
            lambda i: "N/A" if i.get("SharedSize", -1) < 0 else format_size(i["SharedSize"], 3),
        ),
        "UniqueSize": ("UNIQUE SIZE", lambda i: "N/A"),
    }


def raw_image_fields(image: dict[str, Any]) -> dict[str, object]:
    return {"CreatedAt": format_rfc3339(image["Created"]), "Size": image["Size"]}
