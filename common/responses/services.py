"""Declares the responses of the operations on services that Docker lacks."""

from typing import NotRequired, TypedDict


class JobRunJson(TypedDict):
    """Describes the response of POST /cluster/services/{id}/run."""

    Run: int


class ServicesStartedJson(TypedDict):
    """Describes the response of POST /cluster/services/start and /cluster/services/plan-start. `Skipped` has IDs."""

    Skipped: list[str]
    Notes: NotRequired[list[str]]  # name the finished and canceled jobs among them


class SyncRecordedJson(TypedDict):
    """Describes the response of POST /cluster/services/{id}/synced. `Version` is that of the task's spec."""

    Version: int
    RestoresMounts: bool  # always true; clients of 0.8.0 require it


class PinJson(TypedDict):
    Service: str
    Slot: int
    Node: str
    NodeState: str
    Reasons: list[str]


class PinListingJson(TypedDict):
    """Describes the response of GET /cluster/pins."""

    Pins: list[PinJson]
    SharedPaths: list[str]
    Warnings: list[str]
    HostData: NotRequired[dict[str, list[str]]]


class RepinJson(TypedDict):
    """Describes the response of POST /cluster/pins/{name}."""

    Services: list[str]
    Warnings: list[str]
    Pinned: NotRequired[bool]  # since 0.9.0
