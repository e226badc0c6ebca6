"""Defines the variables that the cluster stores for a stack, and the request that changes them."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec
from common.model.stack import StackSpec


class StoredVariable(Spec, frozen=True, kw_only=True):
    """Holds one value, encrypted by the Vault, with its last change."""

    name: str
    sealed: bytes
    author: str = msgspec.field(name="By", default="")
    at: datetime = EPOCH


class StackVariables(Object, frozen=True, kw_only=True):
    """Stores a stack's variables, sorted by name. Like volumes, they can exist before its first deploy and after its removal."""

    spec: StackSpec
    variables: list[StoredVariable] = []


class VariablesUpdate(Spec, frozen=True, kw_only=True):
    """Holds the body of POST /shoal/v1/cluster/stacks/{name}/variables and …/variables/apply."""

    values: dict[str, str] = msgspec.field(name="Set", default_factory=dict)
    unset: list[str] = []
    author: str = msgspec.field(name="By", default="")
