"""Declares the responses about the builds of a stack."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp
from common.responses.stacks import SourceJson


class BuildJson(TypedDict):
    Number: int
    Source: SourceJson
    Status: str
    Outcome: str
    Error: str
    Revision: int
    Attempts: int
    QueuedAt: Timestamp
    StartedAt: Timestamp | None
    FinishedAt: Timestamp | None
    RetryAt: Timestamp | None
    LogSize: int
    IsBlocked: NotRequired[bool]  # a check has stopped the commit, which `stack sync --yes` lets through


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
    ConfirmedCommit: NotRequired[str]  # with `yes`; "" if no commit is blocked


class ImageBuildJson(TypedDict):
    Digest: str
    Checkout: str
    Inputs: str
    At: Timestamp
    Commit: str
    Files: str
    IsOfOtherStack: bool


class ImageBuildsJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/images."""

    Latest: str
    Published: bool
    Builds: list[ImageBuildJson]
    DeployedBuilds: list[ImageBuildJson]


class NodePlatformJson(TypedDict):
    ID: str
    Platform: str
    Availability: str
    IsLost: bool  # it has been down for longer than a reboot takes
    Unmet: list[str]  # the request's constraints that it does not satisfy


class ServicePlatformJson(TypedDict):
    """Describes a service that is deployed or mounts volumes. A platform is "" if it is unknown."""

    Platform: str
    ImagePlatform: str  # of the last deploy's image, which may have been rolled back
    DeclaredPlatform: str  # the key `platform` in the last deploy
    VolumePlatform: str  # of the node that has its volumes
    Holders: list[str]  # the IDs of the nodes that run its tasks or have its data
    VolumeNodes: int  # the number of nodes that its most replicated volume is on


class BuildPlatformsJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/platforms. `Services` is by compose key."""

    Nodes: list[NodePlatformJson]
    Services: dict[str, ServicePlatformJson]
