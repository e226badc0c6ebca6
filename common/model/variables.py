"""Defines the variables that the cluster stores for a stack, and the request that changes them."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec
from common.model.stack import DataWriters, ProjectDeploy, RemovedService, StackSpec


class VariableExpression(Spec, frozen=True, kw_only=True):
    """Holds an imported value before interpolation.

    `references` maps each name that follows a stored variable to that variable's plain key. `constants` has the other names' values.
    """

    text: str
    references: dict[str, str] = {}
    constants: dict[str, str] = {}


class ExpressionHistory(Spec, frozen=True, kw_only=True):
    """Holds a variable's expression, which is None for a literal value.

    A rollback to the value with `former_digest` also restores the `former` expression, and its `former_inputs` by plain key.
    """

    current: VariableExpression | None = None
    former: VariableExpression | None = None
    former_digest: str = ""
    former_inputs: dict[str, str] = {}


class VariableScope(Spec, frozen=True, kw_only=True):
    """Records whether the project variables also stand in for missing env files.

    Of the services that were deployed when it was recorded, the `excluded` ones get none, and the others all but their `withheld` names.
    """

    is_shared: bool = False
    withheld: dict[str, list[str]] = {}
    excluded: list[str] = []


class StoredVariable(Spec, frozen=True, kw_only=True):
    """Holds one expanded value, encrypted by the Vault, with its last change.

    Only `.env` is stored in `file`, and any other file is part of `name`. That name has the form FILE:NAME.
    """

    name: str
    sealed: bytes
    author: str = msgspec.field(name="By", default="")
    at: datetime = EPOCH
    file: str = ""
    sealed_expressions: bytes = b""  # an ExpressionHistory

    @property
    def key(self) -> str:
        return f"{self.file}:{self.name}" if self.file else self.name


class ServiceFootprint(Spec, frozen=True, kw_only=True):
    """Holds the settings of a service whose change can stop a deploy (manager/stacks/deploys/footprints.py).

    - `database_ports`: the target and the published port of each database on all addresses.
    - `data_mounts`: the volume's name or the host path of each writable mount, by target.
    - `backups`: the schedules, by volume name.
    - `image`: the repository of its image, if it has data mounts.
    """

    database_ports: list[tuple[int, int]] = []
    data_mounts: dict[str, str] = {}
    backups: dict[str, str] = {}
    image: str = ""


class StackVariables(Object, frozen=True, kw_only=True):
    """Stores a stack's variables, sorted by key. Like volumes, they can exist before its first deploy and after its removal."""

    spec: StackSpec
    variables: list[StoredVariable] = []
    scope: VariableScope | None = None  # versions before 0.5.0 recorded none
    unapproved_user: str | None = None  # see manager/state/access/commit_inputs.py
    sealed_sources: bytes = b""  # see manager/stacks/checkouts/former_sources.py
    unset_at_removal: list[str] = []  # the variables that the stack referred to, but had no value for, at `shoal down`
    empty_files: list[str] = []  # the env files that were imported without variables, which a checkout can lack
    removed_services: list[RemovedService] = []  # see manager/stacks/services/removed_services.py
    is_strict: bool = False  # only 0.8.0 reads it
    checked_paths: dict[str, bool] = {}  # see manager/stacks/paths/checked_paths.py
    unapproved_keys: list[str] | None = None  # those that deploy users have set or removed, or None if unknown
    is_lenient: bool = False  # see manager/stacks/strict.py
    footprints: dict[str, ServiceFootprint] = {}  # of the services that `down` or `rm` has removed, by compose key
    former_deploys: list[ProjectDeploy] = []  # see manager/stacks/checkouts/project_deploys.py
    unfetched_files: dict[str, list[str]] = {}  # see manager/stacks/checkouts/unfetched_files.py
    data_writers: DataWriters = DataWriters()  # see manager/stacks/deploys/data_writers.py

    @property
    def is_empty(self) -> bool:
        has_former_services = (
            self.removed_services or self.footprints or self.former_deploys or self.data_writers.writers
        )
        has_records = self.sealed_sources or has_former_services or self.unapproved_user
        has_accepted_paths = any(self.checked_paths.values()) or any(self.unfetched_files.values())
        return not (self.variables or self.empty_files or self.is_lenient or has_records or has_accepted_paths)


class VariablesUpdate(Spec, frozen=True, kw_only=True):
    """Holds the body of POST /shoal/v1/cluster/stacks/{name}/variables and …/variables/apply.

    An import sets `file` to the env file that `values` stand in for, or to "". Otherwise, each key is NAME or FILE:NAME.
    It also sends `expressions`, by name, for the values that refer to stored variables.
    """

    values: dict[str, str] = msgspec.field(name="Set", default_factory=dict)
    unset: list[str] = []
    file: str | None = None
    expressions: dict[str, VariableExpression] = {}
    author: str = msgspec.field(name="By", default="")


class EnvFileUpload(Spec, frozen=True, kw_only=True):
    """Holds the body of POST /shoal/v1/cluster/stacks/{name}/variables/import.

    `file_name` and `named` are the FILE and --as of `shoal env import`. Pasted text has no `file_name`, like standard input.
    `raw` stands for `format: raw`, which the command finds in the checkout's compose files.
    """

    content: bytes = b""
    file_name: str = ""
    named: str = msgspec.field(name="As", default="")
    raw: bool = False
    author: str = msgspec.field(name="By", default="")
