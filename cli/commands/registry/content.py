"""Implements `shoal registry ls`, `tags` and `rm`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.errors import CliError, ConnectError
from cli.consent import require_consent, yes_option
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_trunc_option, quiet_option
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.objects import for_each_name
from cli.show.units import format_timestamp_age, short_id
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.cluster import ReferenceJson
    from common.responses.registry import RegistryTagJson, RegistryUsageJson, RepositoryUsageJson

_REGISTRY_PATH = "/shoal/v1/registry"
_REFERENCES_PATH = "/shoal/v1/cluster/references"
_REPOSITORY_COLUMNS: ColumnsOf[RepositoryUsageJson] = {
    "Name": ("REPOSITORY", lambda r: r["name"]),
    "Tags": ("TAGS", lambda r: str(r["tags"])),
    "Manifests": ("MANIFESTS", lambda r: str(r["manifests"])),
    "Blobs": ("BLOBS", lambda r: str(r["blobs"])),
    "Size": ("SIZE", lambda r: format_size(r["size"])),
}


@click.command(cls=ShoalCommand, examples=["shoal registry ls", "shoal registry ls --format '{{.Name}} {{.Size}}'"])
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    usage: RegistryUsageJson = session.client.get(f"{_REGISTRY_PATH}/usage")
    rows = usage["repositories"]
    print_list(
        rows,
        _REPOSITORY_COLUMNS,
        [*_REPOSITORY_COLUMNS],
        form=form,
        quiet="Name" if quiet else "",
        raw=raw_fields(Tags="tags", Manifests="manifests", Blobs="blobs", Size="size"),
    )


def _tag_columns(*, trunc: bool) -> ColumnsOf[RegistryTagJson]:
    def digest(tag: RegistryTagJson) -> str:
        return short_id(tag["digest"].partition(":")[2]) if trunc else tag["digest"]

    return {
        "Tag": ("TAG", lambda t: t["tag"]),
        "Digest": ("DIGEST", digest),
        "Type": ("TYPE", lambda t: "index" if "index" in t["media_type"] or "list" in t["media_type"] else "image"),
        "UpdatedAt": ("PUSHED", lambda t: format_timestamp_age(t["at"])),
    }


@click.command(
    cls=ShoalCommand,
    usage="REPOSITORY",
    examples=["shoal registry tags team/app", "shoal registry tags localhost:5000/team/app -q"],
)
@name_argument("REPOSITORY", "repository")
@list_format_option
@no_trunc_option
@quiet_option
@click.pass_obj
def tags(session: CliSession, repository: str, form: str, no_trunc: bool, quiet: bool) -> None:
    columns = _tag_columns(trunc=not (no_trunc or form == "json"))
    rows: list[RegistryTagJson] = session.client.get(
        f"{_REGISTRY_PATH}/tags", repository=strip_registry_host(repository)
    )
    print_list(rows, columns, [*columns], form=form, quiet="Tag" if quiet else "", raw=raw_fields(UpdatedAt="at"))


@click.command(
    cls=ShoalCommand,
    usage="REPOSITORY:TAG|REPOSITORY@DIGEST [...]",
    examples=["shoal registry rm team/app:1.0", "shoal registry rm team/app@sha256:…", "shoal registry gc"],
)
@yes_option
@names_argument("REFERENCE")
@click.pass_obj
def rm(session: CliSession, yes: bool, names: tuple[str, ...]) -> None:
    """Removes a tag, or a manifest and all of its tags. Unreferenced blobs are removed later, or when you run `shoal registry gc`.

    Stops if a service uses the image, unless you pass --yes.
    """
    announce_remote_target(session, "Image", *names)
    require_consent([harm for name in names for harm in _check_consumers(session, name)], yes=yes)
    for_each_name(names, lambda text: _remove_reference(session, text))


def _remove_reference(session: CliSession, text: str) -> None:
    repository, reference = split_registry_reference(text)
    session.client.delete(f"{_REGISTRY_PATH}/manifests", repository=repository, reference=reference)


def _list_consumers(session: CliSession, image: str) -> list[ReferenceJson]:
    try:
        repository, reference = split_registry_reference(image)
        separator = "@" if ":" in reference else ":"
        name = f"localhost:5000/{repository}{separator}{reference}"
        consumers: list[ReferenceJson] = session.client.get(_REFERENCES_PATH, kind="image", name=name, registry=True)
    except ConnectError:
        raise
    except CliError:
        return []  # the removal reports its own error, if it has the same cause
    return consumers


def _check_consumers(session: CliSession, image: str) -> list[str]:
    """Return the harm if a service uses the image. One that only a rollback needs gets a warning."""
    consumers = _list_consumers(session, image)
    users = [f"{each['Kind']} {each['Name']}" for each in consumers if each["Reason"] != "rollback"]
    rollbacks = [f"{each['Kind']} {each['Name']}" for each in consumers if each["Reason"] == "rollback"]
    if rollbacks:
        echo(f"WARNING: {image} is needed to roll back {', '.join(rollbacks)}", err=True)
    if not users:
        return []
    return [
        f"{image} is used by {', '.join(users)}: without it, tasks cannot start on a node that has not pulled it. "
        "To avoid that, deploy another image first."
    ]


def split_registry_reference(text: str) -> tuple[str, str]:
    """Split a reference into (repository, tag or digest). Raises CliError if it has neither."""
    repository, at, digest = strip_registry_host(text).partition("@")
    head, colon, tag = repository.rpartition(":")
    if at:
        return (head if colon and "/" not in tag else repository), digest
    if not colon or "/" in tag:
        raise CliError(f"{text} has no tag or digest: specify {text}:TAG or {text}@sha256:…")
    return head, tag


def strip_registry_host(text: str) -> str:
    """Turn localhost:5000/team/app into team/app. Any host is taken to mean the cluster's registry."""
    first, slash, rest = text.partition("/")
    return rest if slash and (":" in first or first == "localhost") else text
