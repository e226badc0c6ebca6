"""Declares the responses about the cluster's volumes."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp
from common.responses.nodes import NodeFailureJson


class PendingChoiceJson(TypedDict):
    """Describes the response of POST /cluster/volumes/{name}/choose if the choice takes effect later."""

    Messages: list[str]


class VolumeNodeJson(TypedDict):
    ID: str
    Name: str
    State: str


class VolumeReplicaJson(TypedDict):
    """`Taken` is the time of the replica's snapshot, or None during the initial sync. An `Outdated` one does not count."""

    Node: str
    State: str
    Taken: Timestamp | None
    Outdated: NotRequired[bool]


class SetAsideVolumeJson(TypedDict):
    Node: str
    Name: str


class VolumeLossJson(TypedDict):
    At: Timestamp
    Node: str
    Taken: Timestamp | None
    Aside: str
    Message: str
    Next: str


class SalvageJobJson(TypedDict):
    """Describes the response of POST /cluster/volumes/{name}/salvage. `OtherMounts` lists the paths that get no copy."""

    Job: str
    Service: str
    Node: str
    Copies: list[str]
    OtherMounts: list[str]


class RunningBackupJson(TypedDict):
    Since: Timestamp
    Percent: int


class VolumePlacementJson(TypedDict, total=False):
    """Only a volume with a placement has these keys. `Wanted` is the desired replica count."""

    HomeID: str
    HomeState: str
    Size: int
    Wanted: int
    Copies: list[VolumeReplicaJson]
    Aside: list[SetAsideVolumeJson]
    Losses: list[VolumeLossJson]
    RevertTo: str
    Moving: str
    Closed: bool
    Note: str
    Trouble: str
    Target: str
    BackedUp: Timestamp | None
    Saving: RunningBackupJson | None


class ComposeEntryJson(TypedDict):
    """Locates a mapping in a stack's compose file. `Keys` lead to it from the top level."""

    Stack: str
    Keys: list[str]


class ClusterVolumeJson(VolumePlacementJson):
    """Describes an item of GET /cluster/volumes. `Home` names the primary node, or is "".

    `Removing` names the nodes on which a requested removal is pending.
    """

    Name: str
    Home: str
    Nodes: list[VolumeNodeJson]
    Services: list[str]
    Removing: NotRequired[list[str]]


class VolumeWithEntryJson(ClusterVolumeJson):
    """Describes an item of GET /cluster/volumes?entries=1."""

    BackupEntry: ComposeEntryJson | None


class MountingContainerJson(TypedDict):
    """`Service` is empty for a standalone container. For one that the user is not allowed to see, only `Node` is set."""

    ID: str
    Name: str
    Node: str
    ServiceID: str
    Service: str


class SurveyedVolumeJson(VolumeWithEntryJson):
    """Adds the nodes' current reports. `Anonymous` marks a volume that the managers do not list.

    `MeasuredAt` is the time of `Size`, if known. `BackupNodes` has the IDs of the nodes on which the caller can back the volume up.
    """

    Anonymous: bool
    Containers: list[MountingContainerJson]
    MeasuredAt: Timestamp | None
    SetAsideAt: Timestamp | None
    BackupNodes: list[str]


class VolumeSurveyJson(TypedDict):
    """Describes the response of GET /cluster/volumes?nodes=1."""

    Volumes: list[SurveyedVolumeJson]
    Unreachable: list[NodeFailureJson]


class PendingRemovalJson(TypedDict):
    """Describes the response of DELETE /cluster/volumes/{name} if a node still has the volume."""

    Pending: str
