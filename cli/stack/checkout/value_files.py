"""Finds the values that settings read from env files, and from the files of secrets and configs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from cli.compose.find import ComposeProject
from cli.stack.checkout.files import VersionedFile, VersionedFiles
from cli.stack.checkout.secret_files import list_secret_files
from cli.stack.checkout.settings import Setting
from common.compose.errors import ComposeError
from common.compose.values import as_key_value_map
from common.compose.variables import digest_text
from common.composefile.dotenv import find_dotenv_references, find_required_inputs, parse_dotenv
from common.composefile.env_files import find_env_files
from common.composefile.interpolate import interpolate, referenced_variables
from common.composefile.reader import ProjectFileReader
from common.composefile.variable_uses import VariableUse, find_variable_uses
from common.errors import InvalidArgument
from common.fs.textfiles import decode_text

# The ways in which a setting reads a value.
INTERPOLATION = "interpolation"
ENV_FILE = "env_file"
CONTENT = "content"

_EXAMPLE_WORDS = ("example", "sample", "template", "dist")
_PROBE = "SHOAL-PROBE-VALUE"


class Fallback(Enum):
    EMPTY = auto()
    DEFAULT = auto()
    UNUSED = auto()  # the setting is the same with any value


class ValueFile:
    """Digests the values of a file by name. The file of a secret or config has one value, named CONTENT."""

    def __init__(self, kind: str, file: VersionedFile, reader: ProjectFileReader) -> None:
        self.file = file
        self._kind = kind
        self._reader = reader
        self._histories: dict[str, list[dict[str, str]]] = {}

    @cached_property
    def current(self) -> dict[str, str]:
        if self._kind == CONTENT:
            return self._parse(self.file.read())
        with suppress(InvalidArgument):  # the deploy reports it
            return _digest_variables(self._reader.read_text(self.file.path))
        return {}

    @cached_property
    def committed(self) -> dict[str, str]:
        return self._parse(self.file.committed) if self.file.is_edited else self.current

    @cached_property
    def samples(self) -> dict[str, str]:
        """The committed values. Those of an untracked env file are in its example, such as `.env.example`."""
        if self.file.is_tracked or self._kind == CONTENT:
            return self.committed
        for example in _list_example_paths(Path(self.file.path)):
            with suppress(OSError):
                return self._parse(example.read_bytes())
        return {}

    def has_edit(self, name: str) -> bool:
        return self.current.get(name) != self.committed.get(name)

    def read_version(self, commit: str) -> dict[str, str]:
        return self._parse(self.file.read_version(commit))

    def read_history(self, commit: str) -> list[dict[str, str]]:
        """Return the versions that were committed after `commit`."""
        if commit not in self._histories:
            self._histories[commit] = [*map(self._parse, self.file.read_versions_since(commit))]
        return self._histories[commit]

    def _parse(self, content: bytes | None) -> dict[str, str]:
        if content is None:
            return {}
        if self._kind == CONTENT:  # Git can convert line endings
            return {CONTENT: digest_text(content.decode("latin-1").replace("\r\n", "\n"))}
        with suppress(ValueError):
            return _digest_variables(decode_text(content))
        return {}


def _list_example_paths(path: Path) -> list[Path]:
    """A hidden file's example is often visible: `env.example` or `example.env`."""
    names = [f"{path.name}.{word}" for word in _EXAMPLE_WORDS]
    if path.name.startswith("."):
        names += [name.removeprefix(".") for name in names]
        names += [word + path.name for word in _EXAMPLE_WORDS]
    return [path.parent / name for name in names]


def _digest_variables(text: str) -> dict[str, str]:
    """References to other files and to the shell stay unexpanded, so that a digest depends only on the text."""
    try:
        references = {name: f"${{{name}}}" for name in find_dotenv_references(text)}
        values = parse_dotenv(text, "", {}, references)
    except InvalidArgument:  # a file with `format: raw`
        lines = (line.strip().partition("=") for line in text.splitlines())
        values = {name: value for name, equals, value in lines if equals and not name.startswith("#")}
    return {name: digest_text(value) for name, value in values.items()}


class ValueRead(NamedTuple):
    """Describes a setting's lookup of a name in `files`. It `is_overridden` if the shell or the cluster supplies the value."""

    kind: str
    setting: Setting
    name: str
    files: Sequence[ValueFile]
    is_overridden: bool = False

    @property
    def supplier(self) -> ValueFile | None:
        """The last file that has the name, or from which an edit has removed it."""
        files = reversed(self.files)
        return next((file for file in files if self.name in file.current or self.name in file.committed), None)


class ValueReads:
    """Lists the lookups of a project. Its methods raise ComposeError."""

    def __init__(self, project: ComposeProject, files: VersionedFiles) -> None:
        self._project = project
        self._compose = project.compose
        self._files = files
        self._opened: dict[tuple[str, str], ValueFile] = {}

    def find_interpolations(self) -> Iterator[ValueRead]:
        for use in find_variable_uses(self._compose):
            yield from (self._look_up(use, name) for name in sorted(use.names))

    def find_inputs(self) -> Iterator[tuple[ValueRead, VariableUse]]:
        """Yield the references, including those without a default in the lines of env files that a setting uses."""
        for use in find_variable_uses(self._compose):
            for name in sorted(use.names | self._find_indirect_inputs(use)):
                yield self._look_up(use, name), use

    def is_empty(self, name: str) -> bool:
        """Return whether the variable is unset or empty."""
        if name in self._compose.env:
            return not self._compose.env[name]
        return not any(values.get(name) for values in self._compose.variables.included.values())

    def predict_fallback(self, use: VariableUse, name: str) -> Fallback:
        """Return what the setting gets in place of an unset or empty variable."""
        if name in self._find_indirect_inputs(use):
            return Fallback.EMPTY
        declared = Fallback.EMPTY if name in use.required else Fallback.DEFAULT
        if name not in referenced_variables(use.value):
            return declared

        try:
            actual = str(interpolate(use.value, self._compose.env))
            probed = str(interpolate(use.value, {**self._compose.env, name: _PROBE}))
        except ComposeError:  # the setting also requires a variable of an included project
            return declared
        if actual == probed:
            return Fallback.UNUSED
        if _PROBE in probed and len(actual) <= len(probed.replace(_PROBE, "")):
            return Fallback.EMPTY
        return Fallback.DEFAULT

    def _find_indirect_inputs(self, use: VariableUse) -> set[str]:
        """Return the variables that the lines of env files which the setting uses refer to without a default."""
        layers = self._compose.variables.layers
        from_files = (name for name in use.names if layers.source_of(name) not in ("cluster", "shell"))
        return {each for name in from_files for each in self._required_inputs.get(name, ())}

    @cached_property
    def _required_inputs(self) -> dict[str, set[str]]:
        inputs: dict[str, set[str]] = {}
        for path in self._compose.variables.files:
            inputs |= find_required_inputs(self._compose.reader.read_text(path))
        return inputs

    def _look_up(self, use: VariableUse, name: str) -> ValueRead:
        variables = self._compose.variables
        files = [self._open(INTERPOLATION, path) for path in (*variables.included, *variables.files)]
        read = ValueRead(INTERPOLATION, Setting.from_path(use.path), name, files)
        return read._replace(is_overridden=self._is_overridden(read))

    def _is_overridden(self, read: ValueRead) -> bool:
        """An empty shell variable does not count, because that is how CI systems pass a secret that does not exist."""
        source = self._compose.variables.layers.source_of(read.name)
        if source == "cluster":
            return True
        return bool(self._compose.env.get(read.name)) and (source == "shell" or read.supplier is None)

    def is_exported(self, read: ValueRead) -> bool:
        """Return whether the shell only repeats the value in the file, as it does with direnv or `set -a`."""
        if read.kind != INTERPOLATION or self._compose.variables.layers.source_of(read.name) != "shell":
            return False
        digest = digest_text(self._compose.env.get(read.name, ""))
        return read.supplier is not None and read.supplier.current.get(read.name) == digest

    def find_environment(self, service: str, other_names: Sequence[str] = ()) -> Iterator[ValueRead]:
        """Yield the variables of the service's env files and `other_names`. Its own `environment` outranks every file."""
        owner = f"services.{service}"
        inline = as_key_value_map(self._compose["services"][service].get("environment"), f"{owner}.environment")
        files = []
        stored: set[str] = set()
        for entry in find_env_files(service, self._compose):
            if entry.is_read:
                files.append(self._open(ENV_FILE, entry.path))
                stored -= files[-1].current.keys()
            stored |= entry.stored.keys()

        names = {name for file in files for name in (*file.current, *file.committed)}
        for name in sorted(names.union(other_names)):
            if not inline.get(name):
                yield ValueRead(ENV_FILE, Setting(owner, f"environment.{name}"), name, files, name in stored)

    def find_all(self, environment_names: Sequence[str] = ()) -> Iterator[ValueRead]:
        yield from self.find_interpolations()
        for service in self._compose["services"]:
            yield from self.find_environment(service, environment_names)
        for owner, path in list_secret_files(self._project).items():
            if self._files.at(path).exists:  # otherwise, the deploy fails if it needs the file
                yield ValueRead(CONTENT, Setting(owner, CONTENT), CONTENT, [self._open(CONTENT, path)])

    def _open(self, kind: str, path: str) -> ValueFile:
        return self._opened.setdefault((kind, path), ValueFile(kind, self._files.at(path), self._compose.reader))
