"""Defines the object model: immutable msgspec Structs that serialize with Docker's field names.

Import from this package, as in `from common.model import Task`. Container types such as HostConfig are in common.model.container.
"""

from common.model.account import ClusterCredentials, ClusterCredentialsSpec
from common.model.base import EPOCH, Object, Spec, Version
from common.model.cluster_backups import ClusterBackupPlan, ClusterBackupStatus
from common.model.network import IPAM, IPAMPool, Network, NetworkInspect, NetworkSpec
from common.model.node import (
    AttachedContainer,
    Cluster,
    ClusterSpec,
    Node,
    NodeDescription,
    NodeSpec,
    NodeStatus,
    WireGuard,
)
from common.model.preview import Preview, PreviewGroup, PreviewGroupSpec, PreviewSpec
from common.model.receiver import Alert, Receiver, ReceiverSpec
from common.model.registry import RegistryBlob, RegistryConfig, RegistryContent, RegistryManifest, RegistryTag
from common.model.secret import Config, ConfigSpec, Secret, SecretSpec, Volume, VolumeSpec
from common.model.service import (
    SECOND,
    Autoscale,
    ContainerSpec,
    Endpoint,
    EndpointSpec,
    PortConfig,
    Service,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
    UpdateStatus,
    VirtualIP,
)
from common.model.slot_pin import SlotPin, SlotPinSpec
from common.model.stack import Deployment, GitOpsSource, PinnedImage, Revision, Stack, StackSpec
from common.model.target import BackupTarget, BackupTargetSpec, Target
from common.model.task import ContainerStatus, NetworkAttachment, Task, TaskState, TaskStatus
from common.model.user import Credential, Token, User, UserSpec
from common.model.variables import StackVariables
from common.model.volume_placement import BackupSchedule, VolumeLoss, VolumePlacement, VolumePlacementSpec, VolumeState
from common.model.web import Certificate, ListedHostname, WebCertificate, WebCertificateSpec, WebConfig, WebRoute

__all__ = [
    "EPOCH",
    "IPAM",
    "SECOND",
    "Alert",
    "AttachedContainer",
    "Autoscale",
    "BackupSchedule",
    "BackupTarget",
    "BackupTargetSpec",
    "Certificate",
    "Cluster",
    "ClusterBackupPlan",
    "ClusterBackupStatus",
    "ClusterCredentials",
    "ClusterCredentialsSpec",
    "ClusterSpec",
    "Config",
    "ConfigSpec",
    "ContainerSpec",
    "ContainerStatus",
    "Credential",
    "Deployment",
    "Endpoint",
    "EndpointSpec",
    "GitOpsSource",
    "IPAMPool",
    "ListedHostname",
    "Network",
    "NetworkAttachment",
    "NetworkInspect",
    "NetworkSpec",
    "Node",
    "NodeDescription",
    "NodeSpec",
    "NodeStatus",
    "Object",
    "PinnedImage",
    "PortConfig",
    "Preview",
    "PreviewGroup",
    "PreviewGroupSpec",
    "PreviewSpec",
    "Receiver",
    "ReceiverSpec",
    "RegistryBlob",
    "RegistryConfig",
    "RegistryContent",
    "RegistryManifest",
    "RegistryTag",
    "Revision",
    "Secret",
    "SecretSpec",
    "Service",
    "ServiceMode",
    "ServiceSpec",
    "SlotPin",
    "SlotPinSpec",
    "Spec",
    "Stack",
    "StackSpec",
    "StackVariables",
    "Target",
    "Task",
    "TaskSpec",
    "TaskState",
    "TaskStatus",
    "Token",
    "UpdateConfig",
    "UpdateStatus",
    "User",
    "UserSpec",
    "Version",
    "VirtualIP",
    "Volume",
    "VolumeLoss",
    "VolumePlacement",
    "VolumePlacementSpec",
    "VolumeSpec",
    "VolumeState",
    "WebCertificate",
    "WebCertificateSpec",
    "WebConfig",
    "WebRoute",
    "WireGuard",
]
