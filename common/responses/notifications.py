"""Declares the responses about notification receivers."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp


class ReceiverSpecJson(TypedDict):
    Name: str
    Form: str
    Topics: list[str]
    Stacks: list[str]
    After: int


class AlertJson(TypedDict):
    Topic: str
    About: NotRequired[str]
    Stack: NotRequired[str]
    Level: NotRequired[str]
    Text: NotRequired[str]
    Next: NotRequired[str]
    Since: NotRequired[Timestamp]
    Told: NotRequired[bool]


class ReceiverJson(TypedDict):
    """Describes an item of GET /cluster/receivers."""

    ID: str
    Version: NotRequired[dict[str, int]]
    CreatedAt: NotRequired[Timestamp]
    UpdatedAt: NotRequired[Timestamp]
    Spec: ReceiverSpecJson
    Server: str
    Trouble: str
    Faults: list[AlertJson]
    FailingSince: NotRequired[Timestamp]
    LastSuccessAt: NotRequired[Timestamp]


class CreatedReceiverJson(TypedDict):
    """Describes the response of POST /cluster/receivers."""

    ID: str
    Warnings: NotRequired[list[str]]


class ReceiverTestJson(TypedDict):
    """Describes the response of POST /cluster/receivers/{name}/test."""

    Node: str
    Answer: str
