"""Declares the plan that deploys, rollbacks and removals return, and the errors that reject a deploy."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict

from common.responses import Timestamp
from common.responses.imports import ComposeImportJson


class FieldChange(TypedDict):
    Name: str
    DisplayName: NotRequired[str]  # the current spelling of a renamed field
    Old: NotRequired[str]
    New: NotRequired[str]


class Step(TypedDict):
    """Describes the action for one object: create, update, remove or keep."""

    Kind: str
    Name: str
    Action: str
    Key: NotRequired[str]  # the location in the compose file, such as "services.web"
    Fields: NotRequired[list[FieldChange]]
    Shown: NotRequired[list[FieldChange]]  # the fields to display
    Restarts: NotRequired[int]
    Order: NotRequired[str]
    OrderReason: NotRequired[str]
    PreviousOrder: NotRequired[str]
    FailureAction: NotRequired[str]
    First: NotRequired[int]  # the number of canary tasks
    Why: NotRequired[list[str]]  # the fields that cause the restarts
    Trouble: NotRequired[str]  # a scheduling error


class PlannedMoveJson(TypedDict):
    Volume: str
    Node: str


class BaseImageJson(TypedDict):
    Name: str
    ImageID: str
    Digest: NotRequired[str]
    CreatedAt: NotRequired[Timestamp]
    IsCurrent: NotRequired[bool]
    TopLayer: NotRequired[str]


class ServiceBasesJson(TypedDict):
    HasData: bool
    MayHaveRun: bool
    ReleasedAt: Timestamp
    Images: list[BaseImageJson]


class Plan(TypedDict):
    """Keeps the API's format, so that `--json` also prints the fields of newer managers."""

    Name: str
    Changed: bool
    Steps: list[Step]
    ID: NotRequired[str]  # of a dry run; the request that confirms it passes it as `plan`
    Revision: NotRequired[int]
    Notes: NotRequired[list[str]]
    Stops: NotRequired[list[str]]
    Moves: NotRequired[list[PlannedMoveJson]]
    IndirectRestarts: NotRequired[dict[str, int]]  # the notes explain them
    HasVolumeScope: NotRequired[bool]  # a removal has applied the VolumeScope
    NoStart: NotRequired[bool]
    RestoredVariables: NotRequired[list[str]]
    RestoredRevision: NotRequired[int]  # the revision whose values the RestoredVariables get
    RestoredValues: NotRequired[list[str]]
    Import: NotRequired[ComposeImportJson]
    Bases: NotRequired[dict[str, ServiceBasesJson]]
    Variables: NotRequired[dict[str, str]]  # the source of each, added by the client


class ComposeErrorJson(TypedDict):
    Where: str
    Message: str


class DeployErrorJson(TypedDict):
    """Describes the body of a deploy's error response."""

    message: str
    Faults: NotRequired[list[ComposeErrorJson]]
    Stops: NotRequired[Sequence[str]]
