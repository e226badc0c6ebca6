"""Declares the responses about the builds of a stack."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp
from common.responses.stacks import SourceJson


class BuildJson(TypedDict):
    Number: int
    Source: SourceJson
    Status: str
    Outcome: NotRequired[str]
    Error: str
    Revision: int
    Attempts: int
    QueuedAt: Timestamp
    StartedAt: Timestamp | None
    FinishedAt: Timestamp | None
    RetryAt: Timestamp | None
    LogSize: int


class BuildLogJson(BuildJson):
    """Describes the response of GET /cluster/stacks/{name}/builds/{id}."""

    Log: str


class BuildListJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/builds."""

    Builds: list[BuildJson]
    Following: bool
    Commit: str
    PollError: str
    SyncsServed: int


class SyncRequestedJson(TypedDict):
    """Describes the response of POST /cluster/stacks/{name}/sync."""

    Request: int
    ConfirmedCommit: NotRequired[str]  # with `yes`, since 0.8.0; "" if no commit is blocked


class ImageBuildJson(TypedDict):
    Digest: str
    Checkout: str
    Inputs: str
    At: Timestamp
    Commit: NotRequired[str]
    Files: NotRequired[str]
    IsOfOtherStack: NotRequired[bool]


class ImageBuildsJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/images."""

    Latest: str
    Published: bool
    Builds: list[ImageBuildJson]
    DeployedBuilds: NotRequired[list[ImageBuildJson]]
