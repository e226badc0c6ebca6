"""Declares the responses about the cluster's settings, store and audit log."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict

from common.responses import Timestamp


class TaskMoveJson(TypedDict):
    ID: str
    Task: str
    From: str
    To: str


class BalanceJson(TypedDict):
    """Describes the response of GET /cluster/balance."""

    Always: bool
    UnderWay: bool
    Moves: NotRequired[list[TaskMoveJson]]  # with plan=1


class EncryptionJson(TypedDict):
    """Describes the response of GET /cluster/encryption."""

    Enabled: bool
    Pending: list[str]


class EncryptionSwitchedJson(TypedDict):
    """Describes the response of POST /cluster/encryption."""

    Warnings: list[str]


class StoreLocationJson(TypedDict):
    """Describes the response of GET /cluster/store and POST /cluster/migrate."""

    store: str
    prefix: str
    number: int


class ReferenceJson(TypedDict):
    """Describes an item of GET /cluster/references."""

    ResourceKind: str
    Resource: str
    Kind: str
    ID: str
    Name: str
    Reason: str


class AuditedObjectJson(TypedDict):
    Action: str
    Kind: str
    ID: str
    Name: str
    Fields: Sequence[str]


class AuditRecordJson(TypedDict):
    """Describes a line of GET /cluster/audit."""

    Revision: int
    Time: Timestamp
    User: str
    Role: str
    Address: str
    Node: str
    Action: str
    Objects: list[AuditedObjectJson]
    More: int
