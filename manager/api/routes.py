"""Collects the manager's HTTP routes."""

from __future__ import annotations

from aiohttp import web

from manager.api.access.audit import AccessReportApi, AuditApi
from manager.api.access.tokens import UserTokensApi
from manager.api.access.users import UsersApi
from manager.api.backups.backup_targets import BackupTargetsApi
from manager.api.backups.cluster_backups import ClusterBackupScheduleApi
from manager.api.cluster.balance import RebalanceApi
from manager.api.cluster.ca import NodeCertificateApi
from manager.api.cluster.node_data import LeaveWarningsApi, NodeRemovalWarningsApi
from manager.api.cluster.nodes import NodesApi
from manager.api.cluster.ok_to_stop import NodeOkToStopApi
from manager.api.cluster.swarm import SwarmApi
from manager.api.data_path.encryption import EncryptionApi
from manager.api.images.build_platforms import BuildPlatformsApi
from manager.api.images.image_builds import ImageBuildsApi
from manager.api.images.image_check import ImageCheckApi
from manager.api.images.old_builds import OldBuildsApi
from manager.api.images.registry import RegistryApi
from manager.api.images.repository_owner import RepositoryOwnerApi
from manager.api.logs.logs import LogsApi
from manager.api.networks.attachments import NetworkAttachmentsApi
from manager.api.networks.networks import NetworksApi
from manager.api.previews import PreviewGroupsApi, PreviewsApi
from manager.api.references import PruneCheckApi, ReferencesApi
from manager.api.secrets_configs import ConfigsApi, SecretsApi
from manager.api.services.canary_approval import CanaryApprovalApi
from manager.api.services.job_runs import JobRunsApi
from manager.api.services.locate import ContainerLocatorApi
from manager.api.services.service_plan import ServicePlanApi
from manager.api.services.services import ServicesApi
from manager.api.services.start_stop import ServiceStartStopApi
from manager.api.services.task_start import TaskStartApi
from manager.api.services.tasks import TasksApi
from manager.api.stacks.compose_imports import ComposeImportsApi
from manager.api.stacks.connect import ConnectApi
from manager.api.stacks.selection import SelectionApi
from manager.api.stacks.stack_builds import StackBuildsApi
from manager.api.stacks.stack_removal import StackRemovalApi
from manager.api.stacks.stack_variables import StackVariablesApi
from manager.api.stacks.stacks import StacksApi
from manager.api.stacks.strict import StrictStacksApi
from manager.api.stacks.synced_files import SyncedFilesApi
from manager.api.stacks.webhooks import StackWebhooksApi
from manager.api.status.doctor import DoctorApi, NetworkDoctorApi
from manager.api.status.events import EventsApi
from manager.api.status.status import StatusApi
from manager.api.status.usage import UsageHistoryApi
from manager.api.status.watch import ClusterWatchApi
from manager.api.status.web_history import WebHistoryApi
from manager.api.volumes.remote_volumes import RemoteVolumesApi
from manager.api.volumes.salvage import VolumeSalvageApi
from manager.api.volumes.slot_pins import SlotPinsApi
from manager.api.volumes.volume_choice import VolumeChoiceApi
from manager.api.volumes.volume_losses import VolumeLossesApi
from manager.api.volumes.volume_restores import VolumeRestoresApi
from manager.api.volumes.volumes import VolumesApi
from manager.api.web.dashboard_domain import DashboardDomainApi
from manager.api.web.listed_hostnames import ListedHostnamesApi
from manager.api.web.maintenance import MaintenanceApi
from manager.api.web.web import WebRoutesApi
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
        ListedHostnamesApi,
        SyncedFilesApi,
        JobRunsApi,
        ServicePlanApi,
        TasksApi,
        TaskStartApi,
        SecretsApi,
        ConfigsApi,
        StacksApi,
        ImageBuildsApi,
        ImageCheckApi,
        BuildPlatformsApi,
        StackBuildsApi,
        SelectionApi,
        StackRemovalApi,
        StackVariablesApi,
        StackWebhooksApi,
        StrictStacksApi,
        ConnectApi,
        PreviewsApi,
        PreviewGroupsApi,
        StatusApi,
        NetworksApi,
        NetworkAttachmentsApi,
        RegistryApi,
        OldBuildsApi,
        LogsApi,
        EventsApi,
        NodeCertificateApi,
        NetworkDoctorApi,
        DoctorApi,
        NodeOkToStopApi,
        ContainerLocatorApi,
        RepositoryOwnerApi,
        ClusterWatchApi,
        AuditApi,
        AccessReportApi,
        UsersApi,
        UserTokensApi,
        UsageHistoryApi,
        WebHistoryApi,
        WebRoutesApi,
        DashboardDomainApi,
        VolumesApi,
        VolumeChoiceApi,
        VolumeLossesApi,
        VolumeSalvageApi,
        VolumeRestoresApi,
        ComposeImportsApi,
        SlotPinsApi,
        ReferencesApi,
        PruneCheckApi,
        RemoteVolumesApi,
        BackupTargetsApi,
        ClusterBackupScheduleApi,
        RebalanceApi,
        EncryptionApi,
    )
    return [route for api in apis for route in api(context).routes()]


def peer_routes(context: Context) -> list[web.RouteDef]:
    """Return the routes served to other nodes on the TLS port."""
    apis = (
        NetworkAttachmentsApi,
        RegistryApi,
        NetworkDoctorApi,
        DoctorApi,
        PruneCheckApi,
        LeaveWarningsApi,
        TaskStartApi,
        RemoteVolumesApi,
        AccessReportApi,
    )
    return [route for api in apis for route in api(context).routes()]
