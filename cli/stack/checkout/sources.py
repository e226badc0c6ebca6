"""Records the files that a deploy's settings come from."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.compose_files import Digests
from cli.stack.checkout.files import VersionedFile
from cli.stack.checkout.secret_files import list_secret_files
from cli.stack.checkout.settings import Setting
from common.compose.names import Sections
from common.compose.variables import PROJECT_TEMPLATE
from common.fs.local_git import find_work_tree

# The kinds of sources are these and those in value_files.py.
COMPOSE = "compose"
INCLUDED = "included"  # by `include` or `extends`


class Source(NamedTuple):
    """Describes what one file supplied to one object. It is the client's form of a SourceFile.

    - `digests`: those of its values, by the key of a Setting or the name of a variable. A value that it removes has "".
    - `edits`: the keys whose values were uncommitted, with the digests that they had in `commit`, or in an untracked env file's example.
    - `checkout`: the ID of a CheckoutIdentity.
    """

    kind: str
    file: str
    digests: dict[str, str]
    edits: dict[str, str]
    checkout: str = ""
    commit: str = ""
    tracked: bool = False
    chosen_by: str = ""

    @classmethod
    def from_json(cls, body: Mapping[str, Any]) -> Source:
        return cls(
            body["Kind"],
            body.get("File", ""),
            body.get("Digests", {}),
            body.get("Edits", {}),
            body.get("Checkout", ""),
            body.get("Commit", ""),
            body.get("Tracked", False),
            body.get("ChosenBy", ""),
        )

    def to_json(self) -> dict[str, Any]:
        return {
            "Kind": self.kind,
            "File": self.file,
            "Digests": self.digests,
            "Edits": self.edits,
            "Checkout": self.checkout,
            "Commit": self.commit if self.edits else "",
            "Tracked": self.tracked,
            "ChosenBy": self.chosen_by,
        }


def find_supplied(checkout: Checkout, file: VersionedFile) -> list[Setting]:
    """Return the settings of one of the `compose_files`. The first file counts as the source of every object."""
    if file is not checkout.compose_files[0]:
        return [*checkout.settings.find_supplied(file)]
    return [*map(Setting, _list_objects(checkout.project.compose.sections))]


def describe_sources(checkout: Checkout) -> dict[str, list[Source]]:
    """Return the sources by object."""
    sources: dict[str, dict[tuple[str, str], Source]] = {}
    for kind, file, digests, edits in (*_describe_compose_files(checkout), *_describe_values(checkout)):
        for setting, digest in digests.items():
            empty = Source(
                kind, file.name, {}, {}, checkout.identity.id, file.commit, file.is_tracked, checkout.chosen_by
            )
            source = sources.setdefault(setting.owner, {}).setdefault((kind, file.name), empty)
            source.digests[setting.key] = digest
            if setting in edits:
                source.edits[setting.key] = edits[setting]
    return {owner: [*by_file.values()] for owner, by_file in sources.items()}


def _describe_compose_files(checkout: Checkout) -> Iterator[tuple[str, VersionedFile, Digests, Digests]]:
    for kind, files in ((COMPOSE, checkout.compose_files), (INCLUDED, checkout.included_files)):
        for file in files:
            edits = checkout.settings.find_edits(file)
            supplied = find_supplied(checkout, file) if kind == COMPOSE else []
            digests = {setting: checkout.settings.current.get(setting, "") for setting in (*supplied, *edits)}
            yield kind, file, digests, edits


def _describe_values(checkout: Checkout) -> Iterator[tuple[str, VersionedFile, Digests, Digests]]:
    for read in checkout.reads.find_all():
        supplier = read.supplier
        if supplier and (not read.is_overridden or checkout.reads.is_exported(read)):
            key = Setting(read.setting.owner, read.name)
            edits = {key: supplier.samples.get(read.name, "")} if supplier.has_edit(read.name) else {}
            yield read.kind, supplier.file, {key: supplier.current.get(read.name, "")}, edits


def _list_objects(sections: Sections) -> list[str]:
    return [PROJECT_TEMPLATE, *(f"{section}.{name}" for section, entries in sections.items() for name in entries)]


def read_deployed_sources(deployed: Mapping[str, Mapping[str, Any]]) -> dict[str, list[Source]]:
    """Return the recorded sources by object. Objects that a version before 0.5.0 deployed are left out."""
    return {owner: [*map(Source.from_json, entry["Sources"])] for owner, entry in deployed.items() if entry["Sources"]}


def read_former_edits(checkout: Checkout) -> dict[str, list[Source]]:
    """Return, for the project's objects, the sources that other checkouts had edited before `shoal down`."""
    compose = checkout.project.compose
    former = compose.variables.stored.former
    edited = {}
    for owner in filter(former.get, _list_objects(compose.sections)):
        if sources := [*map(Source.from_json, former[owner]["Sources"])]:
            edited[owner] = [
                source for source in sources if source.edits and not checkout.identity.matches(source.checkout)
            ]
    return edited


def with_sources(
    checkout: Checkout, sections: Sections, templates: Mapping[str, dict[str, Any]]
) -> dict[str, dict[str, Any]]:
    """Add the sources of the objects in `sections` to the JSON form of a deployment's templates. Raises ComposeError."""
    project = checkout.project
    sources = describe_sources(checkout)
    earlier = read_deployed_sources(project.compose.variables.stored.deployed).get(PROJECT_TEMPLATE, [])
    if project.only and any(source.edits for source in earlier):
        sources[PROJECT_TEMPLATE] = earlier  # a partial deploy does not restore the services that an edit has removed

    updated = {**templates}
    for owner in filter(sources.get, _list_objects(sections)):
        updated[owner] = {**templates.get(owner, {}), "Sources": [source.to_json() for source in sources[owner]]}
    return updated


def mark_untracked_secrets(checkout: Checkout, templates: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Record in the deployment's templates which secrets are not part of the code. Without Git, that is unknown."""
    project = checkout.project
    files = {key: path for key, path in list_secret_files(project).items() if key.startswith("secrets.")}
    if not files or project.is_followed or not find_work_tree(Path(project.compose.directory).resolve()):
        return templates
    untracked = (key for key, path in files.items() if checkout.files.at(path).is_untracked)
    return templates | {key: {**templates.get(key, {}), "Untracked": True} for key in untracked}
