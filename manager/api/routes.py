"""Collects the manager's HTTP routes."""

from __future__ import annotations

from aiohttp import web

from manager.api.attachments import NetworkAttachmentsApi
from manager.api.audit import AuditApi
from manager.api.backup_targets import BackupTargetsApi
from manager.api.balance import RebalanceApi
from manager.api.ca import NodeCertificateApi
from manager.api.canary_approval import CanaryApprovalApi
from manager.api.cluster_backups import ClusterBackupScheduleApi
from manager.api.compose_imports import ComposeImportsApi
from manager.api.data_path.encryption import EncryptionApi
from manager.api.doctor import DoctorApi, NetworkDoctorApi
from manager.api.downgrade import DowngradeApi
from manager.api.events import EventsApi
from manager.api.image_builds import ImageBuildsApi
from manager.api.job_runs import JobRunsApi
from manager.api.locate import ContainerLocatorApi
from manager.api.logs import LogsApi
from manager.api.maintenance import MaintenanceApi
from manager.api.networks import NetworksApi
from manager.api.node_data import LeaveWarningsApi, NodeRemovalWarningsApi
from manager.api.nodes import NodesApi
from manager.api.ok_to_stop import NodeOkToStopApi
from manager.api.previews import PreviewGroupsApi, PreviewsApi
from manager.api.references import PruneCheckApi, ReferencesApi
from manager.api.registry import RegistryApi
from manager.api.repository_owner import RepositoryOwnerApi
from manager.api.secrets_configs import ConfigsApi, SecretsApi
from manager.api.service_plan import ServicePlanApi
from manager.api.services import ServicesApi
from manager.api.slot_pins import SlotPinsApi
from manager.api.stack_builds import StackBuildsApi
from manager.api.stack_removal import StackRemovalApi
from manager.api.stack_variables import StackVariablesApi
from manager.api.stacks import StacksApi
from manager.api.start_stop import ServiceStartStopApi
from manager.api.status import StatusApi
from manager.api.swarm import SwarmApi
from manager.api.synced_files import SyncedFilesApi
from manager.api.tasks import TasksApi
from manager.api.tokens import UserTokensApi
from manager.api.usage import UsageHistoryApi
from manager.api.users import UsersApi
from manager.api.volume_choice import VolumeChoiceApi
from manager.api.volume_losses import VolumeLossesApi
from manager.api.volume_restores import VolumeRestoresApi
from manager.api.volumes import VolumesApi
from manager.api.watch import ClusterWatchApi
from manager.api.web import WebRoutesApi
from manager.api.web_history import WebHistoryApi
from manager.context import Context


def routes(context: Context) -> list[web.RouteDef]:
    """Return the routes served to the local node on the UNIX socket."""
    apis = (
        SwarmApi,
        NodesApi,
        NodeRemovalWarningsApi,
        LeaveWarningsApi,
        ServicesApi,
        CanaryApprovalApi,
        ServiceStartStopApi,
        MaintenanceApi,
        SyncedFilesApi,
        JobRunsApi,
        ServicePlanApi,
        TasksApi,
        SecretsApi,
        ConfigsApi,
        StacksApi,
        ImageBuildsApi,
        StackBuildsApi,
        StackRemovalApi,
        StackVariablesApi,
        PreviewsApi,
        PreviewGroupsApi,
        StatusApi,
        NetworksApi,
        NetworkAttachmentsApi,
        RegistryApi,
        LogsApi,
        EventsApi,
        NodeCertificateApi,
        NetworkDoctorApi,
        DoctorApi,
        NodeOkToStopApi,
        DowngradeApi,
        ContainerLocatorApi,
        RepositoryOwnerApi,
        ClusterWatchApi,
        AuditApi,
        UsersApi,
        UserTokensApi,
        UsageHistoryApi,
        WebHistoryApi,
        WebRoutesApi,
        VolumesApi,
        VolumeChoiceApi,
        VolumeLossesApi,
        VolumeRestoresApi,
        ComposeImportsApi,
        SlotPinsApi,
        ReferencesApi,
        PruneCheckApi,
        BackupTargetsApi,
        ClusterBackupScheduleApi,
        RebalanceApi,
        EncryptionApi,
    )
    return [route for api in apis for route in api(context).routes()]


def peer_routes(context: Context) -> list[web.RouteDef]:
    """Return the routes served to other nodes on the TLS port."""
    apis = (NetworkAttachmentsApi, RegistryApi, NetworkDoctorApi, DoctorApi, PruneCheckApi, LeaveWarningsApi)
    return [route for api in apis for route in api(context).routes()]
