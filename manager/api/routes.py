"""Collects the manager's HTTP routes."""

from __future__ import annotations

from aiohttp import web

from manager.api.absence import OkToStopApi
from manager.api.approving import CanaryApprovalApi
from manager.api.audit import AuditApi
from manager.api.balance import RebalanceApi
from manager.api.ca import NodeCertificateApi
from manager.api.checkup import DoctorApi, NetworkDoctorApi
from manager.api.context import Context
from manager.api.events import EventsApi
from manager.api.files import ConfigsApi, SecretsApi
from manager.api.forgetting import DowngradeApi
from manager.api.guests import AttachmentsApi
from manager.api.logs import LogsApi
from manager.api.networks import NetworksApi
from manager.api.nodes import NodesApi
from manager.api.registry import RegistryApi
from manager.api.runs import JobRunsApi
from manager.api.service_plan import ServicePlanApi
from manager.api.services import ServicesApi
from manager.api.stacks import StacksApi
from manager.api.stopping import StartStopApi
from manager.api.swarm import SwarmApi
from manager.api.targets import BackupTargetsApi
from manager.api.tasks import TasksApi
from manager.api.tokens import TokensApi
from manager.api.usage import UsageHistoryApi
from manager.api.users import UsersApi
from manager.api.volume_references import VolumeReferencesApi
from manager.api.volumes import VolumesApi
from manager.api.watch import WatchApi
from manager.api.web import WebRoutesApi
from manager.api.whereabouts import LocateApi


def routes(context: Context) -> list[web.RouteDef]:
    """Return the routes served to the local node on the UNIX socket."""
    parts = (
        SwarmApi,
        NodesApi,
        ServicesApi,
        CanaryApprovalApi,
        StartStopApi,
        JobRunsApi,
        ServicePlanApi,
        TasksApi,
        SecretsApi,
        ConfigsApi,
        StacksApi,
        NetworksApi,
        AttachmentsApi,
        RegistryApi,
        LogsApi,
        EventsApi,
        NodeCertificateApi,
        NetworkDoctorApi,
        DoctorApi,
        OkToStopApi,
        DowngradeApi,
        LocateApi,
        WatchApi,
        AuditApi,
        UsersApi,
        TokensApi,
        UsageHistoryApi,
        WebRoutesApi,
        VolumesApi,
        VolumeReferencesApi,
        BackupTargetsApi,
        RebalanceApi,
    )
    return [route for part in parts for route in part(context).routes()]


def peer_routes(context: Context) -> list[web.RouteDef]:
    """Return the routes served to other nodes on the TLS port."""
    parts = (AttachmentsApi, RegistryApi, NetworkDoctorApi, DoctorApi, VolumeReferencesApi)
    return [route for part in parts for route in part(context).routes()]
