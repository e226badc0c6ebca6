"""Declares the responses about the cluster's volumes."""

from typing import TypedDict

from common.responses import Timestamp


class PendingChoiceJson(TypedDict):
    """Describes the response of POST /cluster/volumes/{name}/choose if the choice takes effect later."""

    Messages: list[str]


class VolumeNodeJson(TypedDict):
    Name: str
    State: str


class VolumeReplicaJson(TypedDict):
    """`Taken` is the time of the replica's snapshot, or None during the initial sync."""

    Node: str
    State: str
    Taken: Timestamp | None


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
    """Describes an item of GET /cluster/volumes. `Home` names the primary node, or is ""."""

    Name: str
    Home: str
    Nodes: list[VolumeNodeJson]
    Services: list[str]


class VolumeWithEntryJson(ClusterVolumeJson):
    """Describes an item of GET /cluster/volumes?entries=1."""

    BackupEntry: ComposeEntryJson | None
