"""Declares the responses about outdated images and their upgrades."""

from typing import Literal, TypedDict

from common.responses import Timestamp

# Where a service's newer image comes from: its registry, a build of the followed repository, or a build of the user's files.
UpgradeSource = Literal["registry", "repository", "checkout"]


class UpgradeJson(TypedDict):
    """Describes the response of GET /cluster/services/{id}/upgrade. `Key` is the service's name in the compose file."""

    ServiceID: str
    Source: UpgradeSource
    HasData: bool
    Key: str
    Digest: str


class UpgradeResultJson(TypedDict):
    """Describes the response of POST /cluster/services/{id}/upgrade."""

    Changed: bool
    Message: str


class RebuildEventJson(TypedDict, total=False):
    """Describes a line of the response of POST /cluster/services/{id}/rebuild."""

    Log: str
    Error: str
    Digest: str


class ImageCheckJson(TypedDict):
    """Describes the response of GET and POST /cluster/image-check. `Errors` has a reason for each tag that was not compared."""

    Daily: bool
    CheckedAt: Timestamp | None
    IsPending: bool
    Errors: dict[str, str]
