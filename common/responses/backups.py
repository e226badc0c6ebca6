"""Declares the responses about backup targets, snapshots and restores."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp
from common.responses.nodes import NodeFailureJson


class BackupTargetJson(TypedDict):
    """Describes an item of GET /volumes/targets."""

    Name: str
    Repository: str
    Env: list[str]
    Cluster: bool


class BackupTargetCreatedJson(TypedDict):
    """Describes the response of POST /volumes/targets."""

    Key: str
    Warning: str
    Note: NotRequired[str]


class BackupTargetKeyJson(TypedDict):
    """Describes the response of POST /volumes/targets/key."""

    Key: str


class BackupSnapshotJson(TypedDict):
    """Describes an item of POST /volumes/snapshots."""

    ID: str
    Volume: str
    Node: str
    Time: Timestamp
    Tags: list[str]
    Lineage: NotRequired[str]
    Epoch: NotRequired[int | None]
    Size: NotRequired[int | None]
    StoredOn: NotRequired[list[str]]


class BackupListingJson(TypedDict):
    """Describes the response of POST /volumes/snapshots?nodes=1."""

    Snapshots: list[BackupSnapshotJson]
    Unreachable: list[NodeFailureJson]


class RestoreIdJson(TypedDict):
    """Describes the response of DELETE /cluster/restores/{id}."""

    ID: str


class RestoreStartedJson(RestoreIdJson):
    """Describes the response of POST /volumes/restore/in-place. `Time` is that of the snapshot."""

    Time: Timestamp
    Warnings: list[str]


class RestorePlanJson(BackupSnapshotJson):
    """Describes the response of POST /volumes/restore/plan."""

    Warnings: NotRequired[list[str]]
    MissedBackup: NotRequired[str]
    MayNotFit: NotRequired[bool | None]
    SpaceError: NotRequired[str]


class RestoreJson(TypedDict):
    """Describes the response of GET /cluster/restores/{id}."""

    ID: str
    Volume: str
    Snapshot: str
    State: str
    Message: str
    Restarted: list[str]
    Warning: NotRequired[str]


class BackupFileJson(TypedDict):
    """Describes a file in a backup. `Type` is file, dir, symlink, fifo, socket, dev or chardev. `Mode` has the permission bits."""

    Path: str
    Type: str
    Size: int
    Mode: int
    UID: int
    GID: int
    Modified: Timestamp


class BackupFilesJson(TypedDict):
    """Describes a line of POST /volumes/files. The first has `Snapshot`, and the last has `Complete` or `error`."""

    Snapshot: NotRequired[BackupSnapshotJson]
    Files: NotRequired[list[BackupFileJson]]
    Complete: NotRequired[bool]
    error: NotRequired[str]


class BackupDownloadJson(TypedDict):
    """Describes the first frame of POST /volumes/download. `Name` is the file's name, also at the root of an archive."""

    Snapshot: BackupSnapshotJson
    File: BackupFileJson
    Name: str
