"""Collects what is known about the sources of a deployed stack."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from cli.stack.checkout.checkout import BY_USER, Checkout
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.checkout.settings import Setting, SettingChanges
from cli.stack.checkout.sources import (
    COMPOSE,
    Source,
    read_deployed_sources,
    read_former_edits,
)
from cli.stack.checkout.value_files import ENV_FILE, INTERPOLATION, ValueRead
from cli.stack.deployed.stack import DeployedStack
from common.compose.file_names import COMPOSE_FILE_NAMES
from common.compose.names import Sections
from common.compose.variables import (
    DOTENV,
    PROJECT_TEMPLATE,
    digest_text,
    digest_value,
    split_variable_key,
    variable_key,
)
from common.revision_notes import COMMIT_NOTE_PREFIX

if TYPE_CHECKING:
    from common.responses.stacks import RevisionJson

_COMPOSE_FILE_ENDINGS = (".yaml", ".yml", ".json", "standard input")


class LastDeploy:
    """Combines the recorded sources with the stack's ProjectOrigin, which is all that earlier releases recorded.

    It fetches the deployed project only when `changes` is first used, which most deploys avoid.
    """

    def __init__(self, checkout: Checkout, stack: DeployedStack) -> None:
        summary = stack.summary
        self._stack = stack
        self._checkout = checkout
        self._project = checkout.project
        self.summary = summary
        self._former_edits = read_former_edits(checkout)
        self.sources = self._former_edits | read_deployed_sources(stack.recorded_objects)

        origin = summary.get("Origin") or {}
        self.directory: str = origin.get("Directory", "")
        self.is_other_directory = is_from_other_directory(summary, self._project.files.directory)

        files = [name.replace("\\", "/") for name in origin.get("Files", ())]
        # 0.2.0 recorded only the list of files.
        self.has_variable_names = origin.get("EnvFiles") is not None or not summary.get("Revision")
        self._names = {file: {*names.split()} for file, names in (origin.get("EnvFiles") or {}).items()}
        if self.has_variable_names:
            imported = {split_variable_key(key)[0] for key in self._project.compose.variables.stored.values}
            self.compose_files = [name for name in files if name not in self._names and name not in imported]
            self._were_named = origin.get("Named", False)
        else:
            self.compose_files = [name for name in files if name.endswith(_COMPOSE_FILE_ENDINGS)]
            self._were_named = not {*self.compose_files} <= {*COMPOSE_FILE_NAMES}
        self._env_files = [name for name in files if name not in self.compose_files]
        if stack.other_services:
            self._ignore_other_project()

    def _ignore_other_project(self) -> None:
        """Compare the checkout with its own project's last deploy, even if another project has deployed since."""
        read = [file.name for file in self._checkout.compose_files]
        others = {f"services.{key}" for key in self._stack.other_services}
        other_files = {source.file for source in self._list_compose_sources(others)}.difference(read)
        for owner in self.sources:
            if owner in others or any(source.file in other_files for source in self._list_compose_sources([owner])):
                self.sources[owner] = []
        if other_files.isdisjoint(self.compose_files):
            return

        own = self._list_compose_sources(self.sources)
        names = {source.file for source in own}
        self.compose_files = [name for name in read if name in names] + sorted(names.difference(read))
        self.sources[PROJECT_TEMPLATE] = [base._replace(digests={}, edits={}) for base in own[:1]]
        self._names = {}

    def _list_compose_sources(self, owners: Collection[str]) -> list[Source]:
        return [source for owner in owners for source in self.sources.get(owner, ()) if source.kind == COMPOSE]

    @property
    def _revisions(self) -> list[RevisionJson]:
        return self._stack.detail.get("Revisions", []) if self._stack.detail else []

    @property
    def _followed_commit(self) -> str | None:
        return self._stack.detail.get("Commit") if self._stack.detail else None

    @property
    def _deployed_project(self) -> Sections:
        return self._revisions[-1].get("Project", {}) if self._revisions else {"services": {}}

    @cached_property
    def changes(self) -> SettingChanges:
        return SettingChanges(self._deployed_project, self.directory, self._project.compose)

    def list_lost_protections(self, only: Collection[str] = ()) -> list[str]:
        """Describe the routes, replicas and backup schedules that the project's services, or `only` some, would lose."""
        from cli.stack.checks.guard.protections import list_lost_protections  # most deploys do not get here

        selected = only or self._project.compose["services"]
        deployed = self._deployed_project["services"]
        updated = {name: deployed[name] for name in selected if name in deployed}
        return list_lost_protections({**self._deployed_project, "services": updated}, self._project.compose)

    @property
    def has_lost_selection(self) -> bool:
        """Whether an env file that may have set COMPOSE_FILE is missing now."""
        files = [
            file
            for file in self._env_files
            if not self.has_variable_names or "COMPOSE_FILE" in self._names.get(file, ())
        ]
        return not all(self._checkout.files.named(file).exists for file in files)

    @property
    def has_followed_commit(self) -> bool:
        """Whether a followed repository has deployed the stack. `stack sync --force` clears `Commit`."""
        notes = (revision.get("Note", "") for revision in self._revisions)
        return bool(self._followed_commit) or any(note.startswith(COMMIT_NOTE_PREFIX) for note in notes)

    def is_own(self, source: Source) -> bool:
        """Return whether this checkout deployed a compose file. Without Git, a job can unpack the project anew each time."""
        identity = self._checkout.identity
        has_git = identity.has_repository or source.tracked or source.edits
        return identity.matches(source.checkout) or not (has_git or self.is_other_directory)

    def find_compose_sources(self) -> Iterator[tuple[str, list[Source]]]:
        """Yield each object with its compose files. Without a record, any of the stack's files may have supplied any setting."""
        for owner, sources in self.sources.items():
            yield owner, [source for source in sources if source.kind == COMPOSE]

        if self.compose_files and self.compose_files != [file.name for file in self._checkout.compose_files]:
            assumed = [*map(self._assume_source, self.compose_files)]
            for owner in self.changes.list_deployed_objects():
                if owner not in self.sources:
                    yield owner, assumed

    def _assume_source(self, name: str) -> Source:
        source = self.summary.get("Source")
        commit = source["Commit"] if source else ""
        was_followed = self._project.is_followed and commit == self._followed_commit
        return Source(
            COMPOSE,
            name,
            digests={"": ""},
            edits={},
            checkout=self._assume_checkout(),
            tracked=was_followed or self._checkout.files.named(name).read_version(commit) is not None,
            chosen_by=BY_USER if self._were_named else "",
        )

    def _assume_checkout(self) -> str:
        """A new clone can have the same path. It must not pass for the checkout that named the files."""
        if self._were_named:
            return (self.summary.get("Origin") or {}).get("Checkout", "")
        return "" if self.is_other_directory else self._checkout.identity.id

    def find_value_sources(self, read: ValueRead) -> list[Source]:
        """Return the recorded sources of a value. A new object, such as a renamed service, gets those of all others."""
        owners = [read.setting.owner] if read.setting.owner in self.sources else [*self.sources]
        return [
            source
            for owner in owners
            for source in self.sources[owner]
            if source.kind == read.kind
            and read.name in source.digests
            and not self._was_stored(owner, source.file, read)
        ]

    def find_supplying_files(self, read: ValueRead, env_files: Collection[str] = ()) -> set[str]:
        """Return the files that gave the variable a value. For a service's environment, the candidates are its `env_files`."""
        empty = ("", digest_text(""))
        recorded = {source.file for source in self.find_value_sources(read) if source.digests[read.name] not in empty}
        if read.kind == INTERPOLATION:
            candidates = {*self._env_files}
        else:
            candidates = {*env_files}
            recorded &= {*env_files}

        listed = (file for file in candidates if not self.has_variable_names or read.name in self._names.get(file, ()))
        return recorded | {file for file in listed if not self._was_stored(read.setting.owner, file, read)}

    def find_shell_sources(self, read: ValueRead) -> list[Source]:
        """Return sources without a file if a shell supplied the value, also before `shoal down`. An unknown digest is "".

        A new object, such as a renamed service, counts as having had the values of all others.
        """
        entries = self._entries
        owner = read.setting.owner
        # The project's entry has the variables that the lines of env files refer to.
        owners = [owner, PROJECT_TEMPLATE] if owner in entries else [*entries]
        for candidate in filter(entries.get, owners):
            entry = entries[candidate]
            digests = entry.get("SuppliedDigests", dict.fromkeys(entry.get("Supplied", ()), ""))
            if read.name not in digests:
                continue

            checkout = entry.get("Checkout", "")
            has_recorded_files = checkout and candidate != PROJECT_TEMPLATE
            if has_recorded_files or not self._may_come_from_env_file(read):
                checkout = checkout or self._assume_checkout()
                return [Source(INTERPOLATION, "", {read.name: digests[read.name]}, {}, checkout)]
        return []

    def _may_come_from_env_file(self, read: ValueRead) -> bool:
        layers = self._project.compose.variables.layers
        return bool(layers.env_files.get(read.name)) or not self.find_supplying_files(read) <= {DOTENV}

    @cached_property
    def _entries(self) -> dict[str, Mapping[str, Any]]:
        """The records by object, including the objects that have not been deployed since `shoal down`."""
        return {**self._project.compose.variables.stored.former, **self._stack.recorded_objects}

    def has_value(self, name: str) -> bool:
        """Return whether all objects that got the variable from a checkout or a shell run with its current value."""
        compose = self._project.compose
        digest = digest_value(self._project.name, name, compose.env.get(name, ""))
        return [*compose.variables.stored.local_digests.get(name, ())] == [digest]

    def had_value(self, name: str) -> bool:
        """Return whether that is so, or was so before `shoal down`."""
        digest = digest_text(self._project.compose.env.get(name, ""))
        former = self._project.compose.variables.stored.former.values()
        return self.has_value(name) or any(entry.get("SuppliedDigests", {}).get(name) == digest for entry in former)

    def list_environment(self, service: str) -> list[str]:
        """Return the variables that have a value in the service, or that came from an edit before `shoal down`."""
        owner = f"services.{service}"
        if owner in self._former_edits:
            return [name for source in self._former_edits[owner] if source.kind == ENV_FILE for name in source.edits]
        deployed = self.changes.find_deployed(Setting(owner, "environment"))
        return [key.removeprefix("environment.") for key, value in deployed.items() if value]

    def may_have_read(self, env_file: str) -> bool:
        if not self.has_variable_names:
            return self.is_other_directory
        recorded = (source.file for sources in self.sources.values() for source in sources)
        return env_file in self._names or env_file in recorded

    def is_in_several_files(self, name: str) -> bool:
        return sum(name in names for names in self._names.values()) > 1

    def _was_stored(self, owner: str, file: str, read: ValueRead) -> bool:
        key = read.name if read.kind == INTERPOLATION else variable_key(file, read.name)
        stored = self._project.compose.variables.stored
        entry = stored.deployed.get(owner) or stored.former.get(owner, {})
        return key in entry.get("Stored", ())
