"""Records the files that a deploy's settings come from."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from cli.compose.find import ComposeProject
from cli.stack.checks.guard.compose_files import ComposeSettings, Digests
from cli.stack.checks.guard.files import VersionedFile, VersionedFiles, find_checkout_id
from cli.stack.checks.guard.settings import Setting
from cli.stack.checks.guard.value_files import INTERPOLATION, ValueFile, ValueReads
from common.compose.names import Sections
from common.compose.variables import DOTENV, PROJECT_TEMPLATE

# The kinds of sources are these and those in value_files.py.
COMPOSE = "compose"
INCLUDED = "included"  # by `include` or `extends`
# What chose the compose files, unless they have the default names.
BY_COMMIT = "commit"  # COMPOSE_FILE in a committed .env
BY_USER = "user"


class Source(NamedTuple):
    """Describes what one file supplied to one object. It is the client's form of a SourceFile.

    - `digests`: those of its values, by the key of a Setting or the name of a variable. A value that it removes has "".
    - `edits`: the keys whose values were uncommitted, with the digests that they had in `commit`.
    - `checkout`: see find_checkout_id().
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


class CheckoutSources:
    """Finds the sources of a loaded project. Its methods raise ComposeError."""

    def __init__(self, project: ComposeProject) -> None:
        self.project = project
        self.id = find_checkout_id(project.files.directory)
        self.files = VersionedFiles(project)
        self.settings = ComposeSettings(project.compose)
        self.reads = ValueReads(project, self.files)

        self.compose_files = [*map(self.files.at, project.compose.paths)]
        included = project.compose.files - {*map(os.path.realpath, project.compose.paths)}
        self.included_files = [*map(self.files.at, sorted(included))]

    @cached_property
    def chosen_by(self) -> str:
        if not self.project.files_source:
            return ""
        if self.project.files_source == DOTENV:
            path = os.path.join(os.path.abspath(self.project.options.directory), DOTENV)
            dotenv = ValueFile(INTERPOLATION, self.files.at(path), self.project.compose.reader)
            if dotenv.file.is_tracked and not dotenv.has_edit("COMPOSE_FILE"):
                return BY_COMMIT
        return BY_USER

    def find_supplied(self, file: VersionedFile) -> list[Setting]:
        """Return the settings of one of the `compose_files`. The first file counts as the source of every object."""
        if file is not self.compose_files[0]:
            return [*self.settings.find_supplied(file)]
        return [*map(Setting, _list_objects(self.project.compose.sections))]

    def describe(self) -> dict[str, list[Source]]:
        """Return the sources by object."""
        sources: dict[str, dict[tuple[str, str], Source]] = {}
        for kind, file, digests, edits in (*self._describe_compose_files(), *self._describe_values()):
            for setting, digest in digests.items():
                empty = Source(kind, file.name, {}, {}, self.id, file.commit, file.is_tracked, self.chosen_by)
                source = sources.setdefault(setting.owner, {}).setdefault((kind, file.name), empty)
                source.digests[setting.key] = digest
                if setting in edits:
                    source.edits[setting.key] = edits[setting]
        return {owner: [*by_file.values()] for owner, by_file in sources.items()}

    def _describe_compose_files(self) -> Iterator[tuple[str, VersionedFile, Digests, Digests]]:
        for kind, files in ((COMPOSE, self.compose_files), (INCLUDED, self.included_files)):
            for file in files:
                edits = self.settings.find_edits(file)
                supplied = self.find_supplied(file) if kind == COMPOSE else []
                digests = {setting: self.settings.current.get(setting, "") for setting in (*supplied, *edits)}
                yield kind, file, digests, edits

    def _describe_values(self) -> Iterator[tuple[str, VersionedFile, Digests, Digests]]:
        for read in self.reads.find_all():
            supplier = read.supplier
            if supplier and (not read.is_overridden or self.reads.is_exported(read)):
                key = Setting(read.setting.owner, read.name)
                edits = {key: supplier.committed.get(read.name, "")} if supplier.has_edit(read.name) else {}
                yield read.kind, supplier.file, {key: supplier.current.get(read.name, "")}, edits


def _list_objects(sections: Sections) -> list[str]:
    return [PROJECT_TEMPLATE, *(f"{section}.{name}" for section, entries in sections.items() for name in entries)]


def read_deployed_sources(project: ComposeProject) -> dict[str, list[Source]]:
    """Return the recorded sources by object. Objects that a version before 0.5.0 deployed are left out."""
    deployed = project.compose.variables.stored.deployed
    return {owner: [*map(Source.from_json, entry["Sources"])] for owner, entry in deployed.items() if entry["Sources"]}


def read_former_edits(checkout: CheckoutSources) -> dict[str, list[Source]]:
    """Return, for the project's objects, the sources that other checkouts had edited before `shoal down`."""
    compose = checkout.project.compose
    former = compose.variables.stored.former
    edited = {}
    for owner in filter(former.get, _list_objects(compose.sections)):
        sources = map(Source.from_json, former[owner]["Sources"])
        edited[owner] = [source for source in sources if source.edits and source.checkout != checkout.id]
    return edited


def with_sources(
    project: ComposeProject, sections: Sections, templates: Mapping[str, dict[str, Any]]
) -> dict[str, dict[str, Any]]:
    """Add the sources of the objects in `sections` to the JSON form of a deployment's templates. Raises ComposeError."""
    sources = CheckoutSources(project).describe()
    earlier = read_deployed_sources(project).get(PROJECT_TEMPLATE, [])
    if project.only and any(source.edits for source in earlier):
        sources[PROJECT_TEMPLATE] = earlier  # a partial deploy does not restore the services that an edit has removed

    updated = {**templates}
    for owner in filter(sources.get, _list_objects(sections)):
        updated[owner] = {**templates.get(owner, {}), "Sources": [source.to_json() for source in sources[owner]]}
    return updated
