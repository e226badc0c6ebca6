"""Ranks the sources of a project's variables, and validates the variables that the cluster stores for a stack.

A stored variable's key is FILE:NAME if it was imported from one of the project's env files, and otherwise NAME. The plain keys and those
of `.env` are the project variables, which compose files can refer to. No name has a key of both kinds.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from common.compose.ciphertext import has_ciphertext
from common.errors import InvalidArgument
from common.previews import PREVIEW_HOST_VARIABLE

if TYPE_CHECKING:
    from common.responses.variables import StoredVariablesJson

MAX_VARIABLES = 500  # per stack
MAX_NAME_LENGTH = 128
MAX_VALUE_SIZE = 64 << 10  # bytes; Linux cannot start a process with a variable of 128 KiB
MAX_TOTAL_SIZE = 256 << 10  # bytes per stack
# A client reads these before it knows the stack.
LOCAL_ONLY_VARIABLES = ("COMPOSE_PROJECT_NAME", "COMPOSE_ENV_FILES", "COMPOSE_DISABLE_ENV_FILE")
SELECTION_VARIABLES = ("COMPOSE_FILE", "COMPOSE_PROFILES")
PROJECT_TEMPLATE = "project"  # the key of the VariableTemplate for uses outside any one object
ENV_FILE_USE = "an env file"  # places in that template
UNTRACED_USE = "the compose files"
DOTENV = ".env"
COMMIT_VARIABLE = "SHOAL_COMMIT"
MAX_FILE_NAME_LENGTH = 255
_DIGEST_LENGTH = 12
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")


class VariableLayers(NamedTuple):
    """Holds a project's variables by source, from the lowest rank to the highest. `env_files` come from --env-file."""

    git: Mapping[str, str] = {}
    dotenv: Mapping[str, str] = {}
    stored: Mapping[str, str] = {}
    env_files: Mapping[str, str] = {}
    shell: Mapping[str, str] = {}

    def merge(self) -> dict[str, str]:
        return {name: value for layer in self for name, value in layer.items()}

    def source_of(self, name: str) -> str:
        """Return the source of the variable's value, or "" if it is not set."""
        sources = zip(("git", ".env", "cluster", "--env-file", "shell"), self, strict=True)
        return next((source for source, layer in reversed([*sources]) if name in layer), "")


class UnusedVariables(NamedTuple):
    """Lists the stored variables that reach no service. `files` maps the services' env files to whether they are imported."""

    keys: Sequence[str] = ()
    files: Mapping[str, bool] = {}

    def describe(self) -> list[str]:
        if not self.keys:
            return []
        name = split_variable_key(self.keys[0])[1] if len(self.keys) == 1 else "NAME"
        commands = [
            f"`shoal env set {file}:{name}`" if is_imported else f"`shoal env import --as {file} FILE`"
            for file, is_imported in sorted(self.files.items())
        ]
        remedy = f"use ${{{name}}} in a compose file"
        if commands:
            remedy += f", or add it to an env file with {' or '.join(commands)}"
        return [f"The services do not refer to {', '.join(self.keys)}: {remedy}"]


class StoredVariables(NamedTuple):
    """Holds the response of GET /shoal/v1/cluster/stacks/{name}/variables/values?files=1.

    - `values`: the expanded values by key.
    - `inherited`: by service, the project variables that stand in for a missing env file.
    - `local_digests`: by key, the digests of the deployed values that came from a checkout or a shell.
    - `deployed`: by object, where its deployed settings came from (manager/stacks/checkouts/deployed_sources.py).
    - `former`: the same from before `shoal down`, for the objects that have not been deployed since.
    - `unset_at_removal`: the variables that the stack referred to, but had no value for, at the last `shoal down`.
    - `shared_with`: None, unless the project variables stand in for env files. It then lists the services that are known to rely on it.
    - `references`: by plain key, the plain keys that a value follows.
    - `unused`: only filled in with `unused=1`.
    - `unstorable`: by env file, the server's variables that `up --import` skips. Only the client fills it in.
    - `empty_files`: the env files that were imported without variables.
    - `revision_id`: identifies the revision that `local_digests` and `deployed` describe. It is None without a response.
    - `preview_group`: set if the stack is a preview, whose `values` then include the inherited ones.
    - `is_preview_group`: the name is that of a group, and not of a stack.
    - `is_preview_removing`: the response describes a former preview of this name, which is being removed.
    - `is_strict`: see manager/stacks/strict.py.
    - `checked_paths`: see manager/stacks/paths/checked_paths.py.
    - `access_error`: why the user cannot read the variables. Only the client fills it in.
    """

    values: Mapping[str, str] = {}
    inherited: Mapping[str, Collection[str]] = {}
    local_digests: Mapping[str, Collection[str]] = {}
    deployed: Mapping[str, Mapping[str, Any]] = {}
    shared_with: Collection[str] | None = None
    references: Mapping[str, Collection[str]] = {}
    unused: UnusedVariables = UnusedVariables()
    former: Mapping[str, Mapping[str, Any]] = {}
    unset_at_removal: Sequence[str] = ()
    unstorable: Mapping[str, Mapping[str, str]] = {}
    empty_files: Sequence[str] = ()
    revision_id: str | None = None
    preview_group: str = ""
    is_preview_group: bool = False
    is_preview_removing: bool = False
    is_strict: bool = True
    checked_paths: Mapping[str, bool] = {}
    access_error: str = ""

    @classmethod
    def from_json(cls, body: StoredVariablesJson) -> StoredVariables:
        return cls(
            body["Values"],
            body["Inherited"],
            body["LocalDigests"],
            deployed=body["Deployed"],
            former=body["Former"],
            unset_at_removal=body["UnsetAtRemoval"],
            shared_with=body["SharedWith"],
            references=body["References"],
            empty_files=body["EmptyFiles"],
            revision_id=body["RevisionID"],
            unused=UnusedVariables(body["Unused"], body["EnvFiles"]),
            preview_group=body["PreviewGroup"],
            is_preview_group=body["IsPreviewGroup"],
            is_preview_removing=body["IsPreviewRemoving"],
            is_strict=body["IsStrict"],
            checked_paths=body["CheckedPaths"],
        )

    def to_json(self) -> StoredVariablesJson:
        return {
            "Values": self.values,
            "Inherited": self.inherited,
            "LocalDigests": self.local_digests,
            "Deployed": self.deployed,
            "Former": self.former,
            "UnsetAtRemoval": self.unset_at_removal,
            "SharedWith": self.shared_with,
            "References": self.references,
            "EmptyFiles": self.empty_files,
            "RevisionID": self.revision_id,
            "Unused": self.unused.keys,
            "EnvFiles": self.unused.files,
            "PreviewGroup": self.preview_group,
            "IsPreviewGroup": self.is_preview_group,
            "IsPreviewRemoving": self.is_preview_removing,
            "IsStrict": self.is_strict,
            "CheckedPaths": self.checked_paths,
        }

    @property
    def private_values(self) -> list[str]:
        """The values that a plan has to mask."""
        return [value for key, value in self.values.items() if key != PREVIEW_HOST_VARIABLE]

    def with_records_of(self, newer: StoredVariables) -> StoredVariables:
        """Return these values, with the description of the deployed revision from `newer`."""
        return self._replace(
            local_digests=newer.local_digests,
            deployed=newer.deployed,
            former=newer.former,
            revision_id=newer.revision_id,
        )

    def has_empty_file(self, file: str) -> bool:
        return file in self.empty_files

    def inherited_by(self, service: str) -> Collection[str]:
        return self.inherited.get(service, ())


def variable_key(file: str, name: str) -> str:
    return f"{file}:{name}" if file else name


def split_variable_key(key: str) -> tuple[str, str]:
    """Return the file, which can be "", and the name."""
    file, _, name = key.rpartition(":")
    return file, name


def plain_key(key: str) -> str:
    """Return the key without its file if it is that of a project variable."""
    return key.removeprefix(f"{DOTENV}:")


def with_plain_keys(stored: Mapping[str, str]) -> dict[str, str]:
    return {plain_key(key): value for key, value in stored.items()}


def is_project_key(key: str) -> bool:
    file, _ = split_variable_key(key)
    return file in ("", DOTENV)


def variables_of_file(stored: Mapping[str, str], file: str) -> dict[str, str]:
    """Return the variables that were imported from `file`, by name."""
    return {name: stored[variable_key(own, name)] for own, name in map(split_variable_key, stored) if own == file}


def project_variables(stored: Mapping[str, str]) -> dict[str, str]:
    return variables_of_file(stored, DOTENV) | variables_of_file(stored, "")


def supply_env_file(stored: Mapping[str, str], file: str, inherited: Collection[str]) -> dict[str, str]:
    """Return the stored variables that a service gets through one `env_file`. `inherited` is empty if the checkout has the file."""
    if file == DOTENV:
        return project_variables(stored)
    if imported := variables_of_file(stored, file):
        return imported
    shared = project_variables(stored)
    return {name: shared[name] for name in sorted(inherited) if name in shared}


def with_imported_file(stored: Mapping[str, str], file: str, values: Mapping[str, str]) -> dict[str, str]:
    """Return `stored` with the values of an env file. If `file` is "", they are project variables that stand in for no file."""
    updated = {**stored}
    for name, value in values.items():
        if file == DOTENV:
            updated.pop(name, None)
        updated[variable_key(file, name) if file else _project_key(stored, name)] = value
    return updated


def find_variable_keys(
    stored: Mapping[str, str], arguments: Iterable[str], empty_files: Iterable[str] = ()
) -> Iterator[tuple[str, str]]:
    """Yield each NAME or FILE:NAME of a user with every key that it means, which need not exist yet. Raises InvalidArgument."""
    files = {split_variable_key(key)[0] for key in stored}.union(empty_files)
    keys_by_name: dict[str, list[str]] = {}
    for key in sorted(stored):
        keys_by_name.setdefault(split_variable_key(key)[1], []).append(key)

    for given in arguments:
        file, name = split_variable_key(given)
        if not file:
            keys = keys_by_name.get(name, [name])
        elif file == DOTENV:
            keys = [_project_key(stored, name)]
        elif file in files:
            keys = [given]
        else:
            raise InvalidArgument(f"the env file {file!r} is not stored: run `shoal env import` for it first")

        if len({stored.get(key) for key in keys}) > 1:
            choices = (variable_key(DOTENV, name) if key == name else key for key in keys)
            raise InvalidArgument(f"{name} has different values in several env files: write {' or '.join(choices)}")
        yield from ((given, key) for key in keys)


def _project_key(stored: Mapping[str, str], name: str) -> str:
    imported = variable_key(DOTENV, name)
    return imported if imported in stored else name


def digest_text(text: str) -> str:
    """Return the digest with which the sources of settings record a value."""
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:_DIGEST_LENGTH]


def digest_value(stack: str, key: str, value: str) -> str:
    return hashlib.sha256(f"{stack}\0{key}\0{value}".encode(errors="replace")).hexdigest()


def stored_compose_files(stored: Mapping[str, str]) -> list[str]:
    """Return the files in a stored COMPOSE_FILE. Its default separator is a colon on every platform."""
    files = stored.get("COMPOSE_FILE")
    return files.split(stored.get("COMPOSE_PATH_SEPARATOR") or ":") if files else []


def is_variable_name(name: str) -> bool:
    return len(name) <= MAX_NAME_LENGTH and _NAME.fullmatch(name) is not None


def check_variable(name: str, value: str) -> None:
    """Raise InvalidArgument if the variable cannot be stored. The message never contains the value."""
    if not is_variable_name(name):
        raise InvalidArgument(
            f"invalid variable name {name[:MAX_NAME_LENGTH]!r}: use up to {MAX_NAME_LENGTH} letters, digits, _, . and -, "
            "starting with a letter or _"
        )
    if name in LOCAL_ONLY_VARIABLES:
        raise InvalidArgument(f"{name} cannot be stored, because it is needed to find the stack: set it in the shell")
    if re.search("[\0\ud800-\udfff]", value):
        raise InvalidArgument(f"the value of {name} is not text: encode it with base64, or use a secret")
    if len(value.encode()) > MAX_VALUE_SIZE:
        raise InvalidArgument(f"the value of {name} exceeds {MAX_VALUE_SIZE >> 10} KiB: use a secret or a config")
    if has_ciphertext(value):
        raise InvalidArgument(f"the value of {name} is encrypted with sops: decrypt it with `sops decrypt`")


def check_env_file_name(file: str) -> None:
    if len(file) > MAX_FILE_NAME_LENGTH or not file.isprintable():
        raise InvalidArgument(f"invalid env file {file[:MAX_FILE_NAME_LENGTH]!r}: use its path in the project")


def check_stored_variables(stored: Mapping[str, str]) -> None:
    """Raise InvalidArgument unless a stack can store exactly these variables."""
    if len(stored) > MAX_VARIABLES:
        raise InvalidArgument(f"a stack can store at most {MAX_VARIABLES} variables: remove those that are unused")
    for key, value in stored.items():
        file, name = split_variable_key(key)
        check_env_file_name(file)
        check_variable(name, value)
    if sum(len(value.encode()) for value in stored.values()) > MAX_TOTAL_SIZE:
        raise InvalidArgument(
            f"a stack's variables are limited to {MAX_TOTAL_SIZE >> 10} KiB in total: use secrets or configs for large values"
        )
    for path in stored_compose_files(project_variables(stored)):
        if posixpath.normpath(path).split("/")[0] in ("", ".", "..", "-") or re.search(r"[\\:;]", path):
            raise InvalidArgument(
                "a stored COMPOSE_FILE must list relative paths inside the project, as in compose.yaml:deploy/production.yaml"
            )
