"""Defines the variables that the cluster stores for a stack, and the request that changes them."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec
from common.model.stack import StackSpec


class StoredVariable(Spec, frozen=True, kw_only=True):
    """Holds one value, encrypted by the Vault, with its last change. Its key is `variable_key(file, name)`.

    Only `.env` is stored in `file`, and any other file is part of `name`. After a downgrade, version 0.3.0 drops `file` and would merge
    equal names. It keeps FILE:NAME instead, and refuses to change the stack's variables.
    """

    name: str
    sealed: bytes
    author: str = msgspec.field(name="By", default="")
    at: datetime = EPOCH
    file: str = ""


class StackVariables(Object, frozen=True, kw_only=True):
    """Stores a stack's variables, sorted by key. Like volumes, they can exist before its first deploy and after its removal."""

    spec: StackSpec
    variables: list[StoredVariable] = []
    unapproved_user: str | None = None  # see manager/state/commit_inputs.py


class VariablesUpdate(Spec, frozen=True, kw_only=True):
    """Holds the body of POST /shoal/v1/cluster/stacks/{name}/variables and …/variables/apply.

    An import sets `file` to the env file that `values` stand in for, or to "". Otherwise, each key is NAME or FILE:NAME.
    """

    values: dict[str, str] = msgspec.field(name="Set", default_factory=dict)
    unset: list[str] = []
    file: str | None = None
    author: str = msgspec.field(name="By", default="")
