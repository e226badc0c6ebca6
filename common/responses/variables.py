"""Declares the responses about the stored variables of a stack."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, NotRequired, TypedDict

from common.responses import Timestamp


class VariableJson(TypedDict):
    """Describes an item of GET /cluster/stacks/{name}/variables."""

    Name: str
    File: str
    By: str
    At: Timestamp
    Unapplied: bool
    InheritedFrom: NotRequired[str]  # the group of a preview


class UndeployedVariablesJson(TypedDict):
    """Describes an item of GET /cluster/undeployed-variables."""

    Stack: str
    Count: int


class EnvImportJson(TypedDict):
    """Describes the response of POST /cluster/stacks/{name}/variables/import. It has plain keys, and no values."""

    File: str
    Added: list[str]
    Changed: list[str]  # including the stored variables that refer to a changed one
    Unchanged: list[str]
    Notes: list[str]


class StoredVariablesJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/variables/values?files=1: see StoredVariables."""

    Values: Mapping[str, str]
    Inherited: Mapping[str, Collection[str]]
    LocalDigests: Mapping[str, Collection[str]]
    Deployed: Mapping[str, Mapping[str, Any]]
    Former: Mapping[str, Mapping[str, Any]]
    UnsetAtRemoval: Sequence[str]
    SharedWith: Collection[str] | None
    References: Mapping[str, Collection[str]]
    Unused: Sequence[str]
    EmptyFiles: Sequence[str]
    RevisionID: str | None
    EnvFiles: Mapping[str, bool]
    PreviewGroup: str
    IsPreviewGroup: bool
    IsPreviewRemoving: bool
    IsStrict: bool
    CheckedPaths: Mapping[str, bool]
