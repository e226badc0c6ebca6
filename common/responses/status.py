"""Declares the response of GET /cluster/status."""

from typing import Any, NotRequired, TypedDict

from common.responses import Timestamp
from common.responses.image_updates import UpgradeJson
from common.responses.stacks import ServingJson, SourceJson


class RestartsJson(TypedDict):
    Count: int
    Truncated: bool
    LastAt: Timestamp
    LastError: str
    CrashLoop: bool


class MemoryKillsJson(TypedDict):
    Count: int
    LastAt: Timestamp
    LastCause: str


class InterruptionJson(TypedDict):
    """Describes a stop that no command caused. `Node` is "" if the node has been removed."""

    StopReason: str
    Text: str
    Node: str
    At: Timestamp


class ServiceStatusJson(TypedDict):
    """`Ports` is in the format of Docker's `Endpoint.Ports`."""

    ID: str
    Name: str
    DisplayName: str
    Stack: str
    Level: str
    State: str
    Reason: str
    Maintenance: bool
    MaintenanceRoutes: list[str]
    Ready: int
    Desired: int
    Restarts: RestartsJson | None
    MemoryKills: NotRequired[MemoryKillsJson | None]  # managers of 0.8.0 omit it
    LastInterruption: InterruptionJson | None
    URLs: list[str]
    Ports: list[dict[str, Any]]


class BrokenRouteJson(TypedDict):
    """Names a route whose requests have mostly failed for `Seconds`, which began after the stack's last deploy did."""

    Route: str
    Seconds: float


class DeployStatusJson(TypedDict):
    Stack: str
    Revision: int
    At: Timestamp
    By: str
    Source: SourceJson | None
    Status: str
    Message: str
    RolledBack: list[str]
    Serving: list[ServingJson]
    SyncError: str
    BrokenRoutes: NotRequired[list[BrokenRouteJson]]  # only if there are any


class VolumeStatusJson(TypedDict):
    Name: str
    Node: str
    Replicas: int
    DesiredReplicas: int
    LagSeconds: float | None
    BackupTarget: str
    LastBackupAt: Timestamp | None


class ClusterStatusJson(TypedDict):
    Nodes: int
    ReadyNodes: int
    LastBackupAt: Timestamp | None


class DeployProblemJson(TypedDict):
    Kind: str
    Build: int
    Commit: str
    RestrictingUser: str
    AdminCommand: str
    Warnings: str


class AlertKeyJson(TypedDict):
    Topic: str
    About: str


class CauseJson(TypedDict):
    Kind: str
    Registry: str


class ProblemJson(TypedDict):
    Level: str
    Check: str
    Subject: str
    SubjectType: str
    Stack: str
    InProgress: bool
    DeployProblem: NotRequired[DeployProblemJson]
    Text: str
    Remedy: str
    Cause: NotRequired[CauseJson]
    Upgrade: NotRequired[UpgradeJson]  # only in the notice of an outdated image
    Alert: NotRequired[AlertKeyJson]  # only with a Cause or a DeployProblem


class BlockedFailoverJson(TypedDict):
    """Names a service that cannot fail over. `Lines` is YAML to merge into its compose file."""

    Service: str
    Reason: str
    Remedy: str
    Lines: list[str]


class RequestCountsJson(TypedDict):
    Route: str
    Total: int
    Failed: int
    Seconds: float
    ReportingNodes: int
    Nodes: int


class PreviewsStatusJson(TypedDict):
    """Summarizes the deployed previews, which the rest of the cluster's status omits."""

    Count: int
    Problems: list[ProblemJson]


class StatusJson(TypedDict):
    Stack: str
    Level: str
    Cluster: ClusterStatusJson | None
    Services: list[ServiceStatusJson]
    Deploys: list[DeployStatusJson]
    CheckingRequests: bool
    Volumes: list[VolumeStatusJson]
    Problems: list[ProblemJson]
    Notices: list[ProblemJson]  # these may be intended, so they do not affect `Level`
    CannotFailOver: list[BlockedFailoverJson]
    Previews: NotRequired[PreviewsStatusJson]  # without `stack`, if the caller can see a preview or a group
    Requests: NotRequired[list[RequestCountsJson]]  # with requests=1
