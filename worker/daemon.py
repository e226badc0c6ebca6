"""Wires the worker's components together, serves the Engine API and maintains the session with a manager.

Startup doubles as crash recovery: each component first inspects the actual state of the host. Shutdown leaves containers running,
unless the host itself is shutting down.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import structlog
from aiohttp import web

from common.aio.duties import duty_ledger
from common.aio.supervise import run_with_restarts
from common.api.http import Handler
from common.disk_settings import parse_disk_amount, parse_image_retention
from common.protocol.checkup import DoctorFinding
from common.settings import DaemonSettings
from common.web.failing_requests import ERROR_LOG_NAME
from worker.agent.connection import CurrentConnection
from worker.agent.containers.hooks import LifecycleHooks
from worker.agent.containers.naming import find_stopped_name_holder
from worker.agent.host import EngineTaskHost
from worker.agent.images.accepted_images import AcceptedImageReporter
from worker.agent.images.images import is_image_available
from worker.agent.images.standby_images import StandbyImages
from worker.agent.metrics import SessionMetrics
from worker.agent.networks.service_networks import ServiceNetworkProgrammer
from worker.agent.preview_removal import PreviewDataRemover
from worker.agent.session.backend_filter import UnreachableBackendFilter
from worker.agent.session.client import ManagerSession
from worker.agent.session.stall_heartbeats import StallHeartbeats
from worker.agent.shutdown import HostShutdown
from worker.agent.space.ended_tasks import EndedTaskCleaner
from worker.agent.space.task_space import TaskSpaceProvider
from worker.agent.status.load.meter import LoadMeter
from worker.agent.status.node_health import NodeHealthMonitor
from worker.agent.status.overdue_duties import OverdueDutyReporter
from worker.agent.status.usage import UsageReporter
from worker.agent.volumes.docker_volumes import DockerVolumeReporter
from worker.agent.volumes.host_paths import HostPathReporter
from worker.agent.volumes.slot_volume_retention import SlotVolumeRetention
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.agent.volumes.volume_removal import VolumeRemover
from worker.api import (
    compose_import,
    dashboard,
    file_stamp,
    project_files,
    server,
    system,
    unsupported,
    volumes,
    web_ca,
)
from worker.api.access.access_reporter import AccessReporter
from worker.api.access.audit import AuditLog, create_audit_queue
from worker.api.access.auth import ApiAuthenticator
from worker.api.access.deploy_access import DeployRoleAccessControl
from worker.api.access.deploy_images import DeployRoleImageAccess
from worker.api.access.preview_access import PreviewAccess
from worker.api.access.private_values import PrivateValueReader
from worker.api.audited_accesses import AccessAuditor
from worker.api.backups import backup_targets, backups, cluster_recovery
from worker.api.backups.backup_files import LocalBackupFiles, backup_file_routes
from worker.api.builds import build, content
from worker.api.cluster import address, cluster, remote_access, store_certificates, swarm
from worker.api.cluster.volumes import ClusterVolumeEndpoints
from worker.api.cluster_listener import ClusterApiListener
from worker.api.containers import archive, execs, logs, port_forward, stats, streams
from worker.api.containers.containers import routes as container_routes
from worker.api.containers.task_start import FinishedTaskStarter
from worker.api.containers.volume_guard import RemoteVolumeGuard
from worker.api.diagnostics.reporter import REPORTED_CHECKS, FailedCheckReporter
from worker.api.diagnostics.runner import NodeDoctor
from worker.api.docker_listener import DockerSocketListener
from worker.api.domain.failed_sign_ins import FailedSignInLimit
from worker.api.domain.gate import DomainGate
from worker.api.domain.listener import DomainListener
from worker.api.domain.peer_route import visitor_tunnel_route
from worker.api.domain.relay import DomainRelay
from worker.api.domain.webhooks import WebhookReceiver
from worker.api.gitops import git_project
from worker.api.gitops.sandbox_socket import SandboxSocket
from worker.api.images import image_presence, images, registries, registry_admin, tag_lookup
from worker.api.images.registry_managers import RetryingManagerClient
from worker.api.metrics.metrics import MetricsEndpoint
from worker.api.networks import networks
from worker.api.networks.network_attachments import NetworkAttachmentClient
from worker.api.projects.backups import BackupLookup
from worker.api.projects.files import ProjectFileStore
from worker.api.public_endpoints import UnauthenticatedEndpoints
from worker.api.status import checkup, diskusage, doctor
from worker.api.status.events import relay_cluster_events
from worker.api.status.status import routes as status_routes
from worker.api.tunnel import listing, ok_to_stop, usage
from worker.api.tunnel.pool import NodeTunnelPool
from worker.api.tunnel.proxy import RemoteContainerProxy
from worker.api.tunnel.remote_backup_files import BackupFilesRouter, PeerBackupFiles
from worker.api.tunnel.remote_backups import BackupRouter, PeerBackupHandler, restore_in_place_route
from worker.api.tunnel.server import run_tunnel_server
from worker.api.volume_usage import NodeVolumeEndpoints
from worker.builder.builder import LocalImageBuilder
from worker.builder.layout import BuildDirectoryLayout
from worker.builder.snapshot_store import BuildSnapshotStore
from worker.compose_import.host import ImportHost
from worker.compose_import.importer import ComposeImporter
from worker.disk.consumers import LargestConsumerReporter
from worker.disk.deploy_reserve import DeployReserve
from worker.disk.hangs import DiskHangDetector
from worker.disk.image_collector import UnusedImageCollector
from worker.disk.old_revisions import drop_restorable_images
from worker.disk.pressure import (
    DiskPressureMonitor,
    measure_bytes_above_reserve,
    measure_missing_bytes,
    measure_spare_bytes,
)
from worker.disk.preview_images import PreviewImageRemover
from worker.engine.container.index import ContainerIndex
from worker.engine.containers import ContainerManager, find_user_namespace
from worker.engine.lifecycle.execs import ExecManager
from worker.engine.lifecycle.socket_mounts import refresh_socket_mounts
from worker.engine.resource_usage import UsageSampler
from worker.engine.synced_mounts import SyncedMounts
from worker.engine.volume_users import VolumeUsers
from worker.host.docker_socket import DockerSocketPath
from worker.host.events import EventBus
from worker.host.userns import UserNamespace
from worker.images.cluster_references import ClusterImageReferences
from worker.images.distribution.distribution import RegistryOperations
from worker.images.layers import LayerStore
from worker.images.layout import ImageStorageLayout
from worker.images.p2p.server import BlobServer
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.registry.registry import ClusterRegistryServer
from worker.images.store import LocalImageStore
from worker.membership.authenticator import UserAuthenticator
from worker.membership.lifecycle import SwarmLifecycle
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership
from worker.membership.references import fetch_referenced_names
from worker.network.assembly.networks import LocalNetworkManager
from worker.network.doctor.capacity import find_local_address_shortages
from worker.network.kernel import nft
from worker.network.liveness.resetter import ConnectionResetter
from worker.peers.client import PeerClient
from worker.peers.manager_moves import ManagerMoveAnnouncer, manager_move_route
from worker.peers.server import PeerRoute, PeerServer
from worker.proxy.accesslog import AccessLog
from worker.proxy.proxy import WebProxy
from worker.runtime.apparmor import refresh_default_profile
from worker.runtime.conmon import ConmonRuntime
from worker.storage.backups import status
from worker.storage.backups.files import BackupFileReader
from worker.storage.backups.service import BackupService
from worker.storage.fencing.findings import suspension_findings
from worker.storage.fencing.isolation import IsolationMonitor
from worker.storage.fencing.lease import VolumeLease
from worker.storage.fencing.peer_lease_client import VolumePeerLeaseClient
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer
from worker.storage.fencing.promise_offers import offer_promises_during_stall, offer_promises_for_reboot
from worker.storage.fencing.promise_releases import PromiseReleaser
from worker.storage.recovery.planning import RecoveryPlanner
from worker.storage.recovery.recovery import ClusterRecovery
from worker.storage.recovery.saving import ClusterBackupWriter
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumeStore
from worker.volumes.sizes import VolumeSizeMeter

log = structlog.get_logger()


async def run_worker(settings: DaemonSettings, membership: NodeMembership) -> None:
    """Run this node's worker until canceled."""
    nft.reserve_low_fds()
    async with AsyncExitStack() as stack:
        manager = await stack.enter_async_context(LocalManagerClient(settings, membership))
        daemon = WorkerDaemon(settings, membership, manager)
        await daemon.start_up(stack)
        await daemon.serve(stack)


class WorkerDaemon:
    """Creates the components and passes each one its dependencies. No component refers to this object."""

    def __init__(self, settings: DaemonSettings, membership: NodeMembership, manager: LocalManagerClient) -> None:
        self._settings, self._membership, self._manager = settings, membership, manager
        self._events = events = EventBus()
        self._peers = PeerClient(membership)
        self._peer_server = PeerServer(settings.peers_port, membership, is_enabled=not settings.dev)
        self._runtime = runtime = ConmonRuntime(settings)
        index, user_namespace, layout = ContainerIndex(), UserNamespace(settings), ImageStorageLayout(settings.root)
        layers, users_of = LayerStore(layout), partial(find_user_namespace, index, user_namespace)
        snapshots = BuildSnapshotStore(BuildDirectoryLayout(layout), layers)
        above_reserve = partial(measure_bytes_above_reserve, settings.root)
        images = self._images = LocalImageStore(
            settings, events, users_of, layers, snapshots.referenced_layer_chain_ids, above_reserve
        )
        self._volumes = LocalVolumeStore(settings, events, self._blocks_outbound)
        self._networks = networks = LocalNetworkManager(settings, events, NetworkAttachmentClient(manager, membership))
        self._services = ServiceNetworkProgrammer(networks, membership.data_path_address)
        web_log = Path(settings.web_log) if settings.web_log else None
        access_log = AccessLog(settings.state / "web.pipe", settings.root / ERROR_LOG_NAME, web_log)
        self._domain_gate = DomainGate(
            lambda: UnauthenticatedEndpoints(self._users, proxy_port=settings.web_https_port).dispatch,
            WebhookReceiver(manager).receive,
        )
        self._domain_listener = DomainListener(membership, manager, self._domain_gate)
        self._domain_relay = DomainRelay(self._domain_listener, PeerClient(membership, max_connections=0))
        self._proxy = WebProxy(
            settings.state / "web",
            settings.root / "web",
            networks,
            self._services.wait_programmed,
            access_log,
            networks.firewall_watcher.set_health_port,
            self._domain_relay.accept,
        )
        self._containers = ContainerManager(
            settings, events, runtime, images, self._volumes, networks, index, user_namespace, self._blocks_outbound
        )
        self._reserve = DeployReserve(settings.root, parse_disk_amount("min-free-disk", settings.min_free_disk))
        self._volume_users = VolumeUsers(self._volumes, self._containers)
        self._volume_sizes = VolumeSizeMeter(self._volumes)
        self._volume_remover = VolumeRemover(self._volumes, self._node_id, self._volume_users.has_standalone_container)
        self._execs = ExecManager(runtime, events)
        self._sharing = PeerBlobSharing(images.components, self._peers, self._peer_server)
        self._registry = ClusterRegistryServer(
            settings,
            images.components,
            RetryingManagerClient(manager, membership),
            self._sharing,
            lambda: self._session_metrics.sessions,
        )
        self._distribution = RegistryOperations(settings, images, self._sharing, self._registry)
        self._accepted_images = AcceptedImageReporter(images, self._distribution, self._registry.metadata)
        self._import_host = ImportHost(settings, images, self._distribution, self._volumes, networks, self._containers)
        self._importer = ComposeImporter(self._import_host)
        self._sandbox_socket = SandboxSocket(settings.state / "follow.sock")
        self._builder = LocalImageBuilder(settings, runtime, images, networks, self._distribution, snapshots)
        self._sampler = UsageSampler(settings.root, runtime, networks, self._proxy, self._containers)
        self._connection, self._session_metrics = CurrentConnection(), SessionMetrics()
        self._resetter = ConnectionResetter(networks.task_connections)
        self._node_health = NodeHealthMonitor(
            self._proxy.health,
            lambda: membership.node_id,
            self._connection,
            self._containers.list,
            networks.task_connections.find_unreachable,
            settings.peers_port,
        )
        self._backend_filter = UnreachableBackendFilter(
            [self._resetter, self._services, self._proxy, self._node_health],
            self._connection.is_responsive,
            networks.task_connections.find_unreachable,
        )
        self._users = UserAuthenticator(manager, membership)
        previews = PreviewAccess(settings, manager, self._users, self._builder.previews)
        self._image_access = DeployRoleImageAccess(settings, manager, previews, self._images.components.catalog)
        firewall = networks.firewall_watcher
        self._api_listener = ClusterApiListener(
            settings, membership, manager, firewall.set_api_port, firewall.set_api_config
        )

    async def start_up(self, stack: AsyncExitStack) -> None:
        """Start the components in dependency order. `stack` closes them in reverse order."""
        await asyncio.to_thread(self._reserve.release_part_if_full)
        self._builder.load_build_cache()
        await self._proxy.start_up()  # first, so that restarting containers can take over its ports
        for start_up, close in (
            (self._runtime.start_up, self._runtime.close),
            (self._images.load_and_recover, self._images.close),
            (self._volumes.load_and_recover, self._volumes.close),
            (self._networks.start_up, self._networks.shut_down),
            (self._containers.recover_containers, self._containers.close),
            (self._builder.clean_up_interrupted_builds, self._builder.close),
        ):
            stack.push_async_callback(close)
            await start_up()
        stack.push_async_callback(self._importer.close)
        self._create_storage()
        self._create_disk_maintenance()
        self._checker = NodeDoctor(
            self._settings,
            self._membership,
            extra_findings=self._list_component_findings,
            get_proxy_pid=lambda: self._proxy.processes.pid,
            claim_forwarding=self._networks.forwarding.claim,
        )
        self._failed_checks = FailedCheckReporter(partial(self._checker.run_selected_checks, REPORTED_CHECKS))
        self._session = self._create_session()

    def _list_component_findings(self) -> list[DoctorFinding]:
        return [
            *suspension_findings(self._containers.list()),
            *find_local_address_shortages(self._networks.list()),
            *self._networks.firewall_watcher.list_findings(),
        ]

    def _blocks_outbound(self) -> bool:
        return self._membership.identity.blocks_outbound

    def _node_id(self) -> str:
        return self._membership.node_id

    def _has_other_nodes(self) -> bool:
        return not self._membership.is_standalone and not self._membership.identity.is_only_node

    def _is_only_manager(self) -> bool:
        return self._membership.runs_manager and len(self._membership.managers()) == 1

    def _can_fail_over(self, volume: str) -> bool:
        """A volume that lacks its replicas gets them when a node joins, which none can on a development node."""
        placement = self._lease.placements.get(volume)
        return placement is not None and placement.spec.copies > 0 and not self._settings.dev

    def _create_storage(self) -> None:
        settings, volumes, peers = self._settings, self._volumes, self._peers
        self._lease = lease = VolumeLease(
            settings, self._containers, self._node_id, record_kill=volumes.record_killed_writer
        )
        self._lease_server = VolumePeerLeaseServer(
            settings.root / "session" / "promises",
            self._node_id,
            lambda: lease.placements,
            self._connection.is_responsive,
            is_only_manager=self._is_only_manager,
            on_change=volumes.changed.set,
        )
        self._lease_client = VolumePeerLeaseClient(lease, peers)
        self._promise_releaser = PromiseReleaser(self._lease_server, peers)
        self._quiescer = quiescer = VolumeQuiescer(volumes, self._containers, self._execs)
        self._synced_mounts = SyncedMounts(volumes, settings.root / "synced", self._can_fail_over)
        self._replicator = replicator = VolumeReplicator(
            volumes,
            quiescer,
            peers,
            self._node_id,
            lease.wait_for_first_ack,
            self._lease_server.wait_until_promotable,
            self._synced_mounts.restore_before_handover,
        )
        self._backups = BackupService(settings, self._events, volumes, quiescer, replicator, peers, self._membership)
        self._task_volumes = TaskVolumes(
            volumes,
            quiescer,
            replicator,
            self._node_id,
            self._backups.volume_states,
            lambda: lease.accepted_timeout_changes,
            self._lease_server.promise_durations,
        )

    def _create_disk_maintenance(self) -> None:
        settings, build_cache = self._settings, self._builder.cache
        catalog, policy = self._images.components.catalog, parse_image_retention(settings.image_retention)
        references = self._image_references = ClusterImageReferences(self._manager, catalog, self._can_restore_from)
        self._image_collector = UnusedImageCollector(self._images, build_cache, references.fetch_needed_ids, policy)
        drop_old_revisions = partial(drop_restorable_images, self._images, self._containers, build_cache, references)
        min_free = parse_disk_amount("min-free-disk", settings.min_free_disk)
        spare_bytes = partial(measure_spare_bytes, settings.root, min_free)
        self._host_paths = HostPathReporter(
            has_image=partial(is_image_available, self._images, self._distribution),
            on_change=self._connection.request_heartbeat,
        )
        self._docker_volumes = DockerVolumeReporter()
        self._standby_images = StandbyImages(
            self._images,
            self._distribution,
            self._containers.list,
            spare_bytes,
            self._accepted_images,
            self._connection.request_heartbeat,
        )
        self._disk_hangs = DiskHangDetector([settings.root, settings.root / "volumes"], self._has_other_nodes)

        async def evict_cached_images(_free_bytes: int) -> None:
            await self._registry.cache_evictor.evict(measure_missing_bytes(settings.root, min_free))

        self._retention = SlotVolumeRetention(self._containers, self._volumes)
        self._ended_tasks = EndedTaskCleaner(self._containers, self._images, self._retention)
        self._disk_monitor = monitor = DiskPressureMonitor(
            settings.root,
            min_free,
            reclaimers=[
                self._ended_tasks.reclaim_space,
                self._image_collector.reclaim_space,
                *([evict_cached_images, drop_old_revisions] if policy else ()),
                build_cache.reclaim_space,
                self._containers.log_archive.reclaim_space,
                self._standby_images.reclaim_space,
            ],
            refill_reserve=self._reserve.refill,
        )
        roots = self._images.components.roots
        self._disk_consumers = LargestConsumerReporter(monitor, self._containers, roots, self._volumes)
        self._task_space = TaskSpaceProvider(
            monitor, self._disk_consumers, self._ended_tasks, self._reserve, self._containers
        )

    def _can_restore_from(self, domain: str) -> bool:
        return not self._settings.dev and self._distribution.is_cluster_registry(domain)

    def _create_session(self) -> ManagerSession:
        hooks = LifecycleHooks(self._events, self._containers, self._execs)
        preview_images = PreviewImageRemover(
            self._images,
            self._distribution.is_cluster_registry,
            partial(fetch_referenced_names, self._manager),
            self._builder.remove_preview,
        )
        self._preview_remover = PreviewDataRemover(
            self._volumes,
            self._replicator,
            self._containers.log_archive,
            preview_images.remove,
            self._containers.list,
            self._connection.request_heartbeat,
        )
        self._host = EngineTaskHost(
            self._settings,
            self._events,
            self._images,
            self._distribution,
            self._accepted_images,
            self._volumes,
            self._networks,
            self._containers,
            hooks,
            self._lease,
            self._task_volumes,
            self._synced_mounts,
            self._preview_remover,
            self._retention,
            self._task_space,
        )
        return ManagerSession(
            self._settings,
            self._membership,
            self._host,
            self._services,
            consumers=[
                self._ended_tasks,
                self._task_space,
                self._backend_filter,
                self._domain_relay,
                self._lease_server,
                self._registry,
                self._volume_remover,
                self._preview_remover,
                self._backups,
                self._standby_images,
                self._accepted_images,
                self._host_paths,
                self._networks.foreign_ports,
            ],
            reporters=[
                self._docker_volumes,
                self._networks.firewall_watcher,
                self._networks.host_watcher,
                self._networks.foreign_ports,
                self._volume_remover,
                self._backups,
                self._task_volumes,
                self._preview_remover,
                self._proxy,
                self._standby_images,
                self._host_paths,
                self._disk_monitor,
                self._disk_consumers,
                self._disk_hangs,
                self._node_health,
                OverdueDutyReporter(duty_ledger()),
                self._failed_checks,
                self._membership,
            ],
            wait_for_proxy=self._proxy.wait_applied,
            current=self._connection,
            metrics=self._session_metrics,
            locator=self._sharing.locator,
            peer_server=self._peer_server,
            checkup=self._checker.run_checks,
            usage=UsageReporter(
                self._networks,
                self._proxy,
                self._containers,
                self._sampler,
                LoadMeter(self._settings.cgroup_root, self._containers, self._proxy),
            ),
            announce_removal=self._node_health.announce_removal,
            lease=self._lease,
            volumes=self._task_volumes,
            require_working_disks=self._disk_hangs.require_working,
        )

    async def serve(self, stack: AsyncExitStack) -> None:
        """Serve the API and run the components until canceled."""
        settings, membership, manager, users = self._settings, self._membership, self._manager, self._users
        routes = self.shared_routes()
        audit_queue = create_audit_queue(settings.audit_log)
        audit = AuditLog(audit_queue, membership) if audit_queue else None
        peer_backups = PeerBackupHandler(self._backups.backups, settings, self._volumes, self._volume_users)
        peer_files = PeerBackupFiles(BackupFileReader(self._backups.backups))
        tunnel_routes = [*routes, *backups.backup_routes(peer_backups), *backup_file_routes(peer_files)]
        tunnel = await stack.enter_async_context(
            run_tunnel_server(settings, self._containers, self._execs, tunnel_routes, audit)
        )
        pool = NodeTunnelPool(membership, tunnel.connect_local)
        stack.push_async_callback(pool.close)
        tls = self._api_listener.tls
        authenticator = ApiAuthenticator(users, tls, PrivateValueReader(manager, self._containers.list).read)
        authenticate = self._sandbox_socket.authenticate_before(authenticator.authenticate)
        public = (
            UnauthenticatedEndpoints(users, dashboard_enabled=settings.dashboard).dispatch
            if settings.dashboard or settings.oidc_issuer
            else None
        )
        api_routes = [*self.local_only_routes(pool), *routes]
        app = server.create_api_app(api_routes, authenticate, audit, public, self._domain_gate)
        find_name_holder = partial(find_stopped_name_holder, self._containers)
        accesses = AccessReporter(manager, settings.root / "undelivered-audit.json")
        auditor = AccessAuditor(accesses, self._containers.get)
        remote = RemoteContainerProxy(manager.get, membership, pool, find_name_holder, auditor.record_container_request)
        app.middlewares.append(remote.middleware)
        app.middlewares.append(DeployRoleAccessControl(self._containers, self._execs, manager.get).authorize)
        app.middlewares.append(auditor.record_request)
        docker_listener = stack.enter_context(DockerSocketListener(settings, DockerSocketPath()))
        sockets = [str(settings.socket), *docker_listener.list_served_paths()]
        async with asyncio.TaskGroup() as group:
            if audit_queue:
                group.create_task(audit_queue.run(), name="audit log")
            group.create_task(accesses.run(), name="audit records")
            engine_task = group.create_task(self._containers.run(), name="containers")
            group.create_task(self._lease_client.run(), name="peer lease client")
            group.create_task(run_with_restarts("peer lease expiry", self._lease_server.run), name="peer lease expiry")
            isolation = IsolationMonitor(self._lease, membership.managers)
            group.create_task(run_with_restarts("isolation monitor", isolation.run), name="isolation monitor")
            group.create_task(run_with_restarts("log archive", self._containers.log_archive.run), name="log archive")
            group.create_task(self._session.run(), name="session")
            group.create_task(run_with_restarts("end promises", self._promise_releaser.run), name="end promises")
            group.create_task(self._connection.follow_events(self._events), name="session activity")
            group.create_task(run_with_restarts("disk hangs", self._disk_hangs.run), name="disk hangs")
            group.create_task(run_with_restarts("stall watch", self._create_stall_heartbeats().run), name="stall watch")
            group.create_task(self._proxy.run(), name="proxy")
            group.create_task(run_with_restarts("reset connections", self._resetter.run), name="reset connections")
            group.create_task(run_with_restarts("probe backends", self._backend_filter.run), name="probe backends")
            group.create_task(run_with_restarts("node checks", self._failed_checks.run), name="node checks")
            group.create_task(run_with_restarts("node health", self._node_health.run), name="node health")
            group.create_task(run_with_restarts("remove volumes", self._volume_remover.run), name="remove volumes")
            group.create_task(run_with_restarts("measure volumes", self._volume_sizes.run), name="measure volumes")
            group.create_task(run_with_restarts("remove previews", self._preview_remover.run), name="remove previews")
            group.create_task(self._replicator.run(), name="volume replication")
            group.create_task(self._import_host.helpers.run(), name="import helpers")
            group.create_task(self._peer_server.run(self._peer_routes(tunnel.serve)), name="peer port")
            announcer = ManagerMoveAnnouncer(membership, manager, self._peers)
            group.create_task(run_with_restarts("announce moves", announcer.run), name="announce moves")
            group.create_task(run_with_restarts("blob cache", self._sharing.trim_cache_periodically), name="blob cache")
            observers = [audit.record_request, FailedSignInLimit().limit_failures] if audit else []
            group.create_task(self._registry.run(observers, users, self._networks.registry_sockets), name="registry")
            group.create_task(run_with_restarts("build cache", self._builder.cache.run), name="build cache")
            group.create_task(run_with_restarts("standby images", self._standby_images.run), name="standby images")
            group.create_task(run_with_restarts("accepted images", self._accepted_images.run), name="accepted images")
            group.create_task(run_with_restarts("host paths", self._host_paths.run), name="host paths")
            if not settings.instance_suffix:  # a daemon with another root ignores the host's Docker
                group.create_task(
                    run_with_restarts("Docker's volumes", self._docker_volumes.run), name="Docker's volumes"
                )
            group.create_task(run_with_restarts("collect images", self._image_collector.run), name="collect images")
            group.create_task(run_with_restarts("firewall", self._networks.firewall_watcher.run), name="firewall")
            group.create_task(self._networks.repair_drift(), name="network repair")
            group.create_task(run_with_restarts("disk pressure", self._disk_monitor.run), name="disk pressure")
            group.create_task(run_with_restarts("disk consumers", self._disk_consumers.run), name="disk consumers")
            group.create_task(relay_cluster_events(self._events, manager), name="cluster events")
            group.create_task(users.watch_user_updates(), name="users")
            backup_task = group.create_task(self._backups.run(), name="backups")
            async with server.serve_api(app, settings, tls) as runner, self._domain_listener.serving(app):
                await self._sandbox_socket.listen(runner)
                await docker_listener.serve(runner)
                group.create_task(run_with_restarts("TCP API", partial(self._api_listener.run, runner)), name="TCP API")
                group.create_task(run_with_restarts("domain TLS", self._domain_listener.run), name="domain TLS")
                group.create_task(run_with_restarts("domain relay", self._domain_relay.run), name="domain relay")
                group.create_task(refresh_socket_mounts(self._containers.list(), sockets), name="socket mounts")
                if any(container.running for container in self._containers.list()):  # else the profile may be Docker's
                    group.create_task(refresh_default_profile(), name="AppArmor profile")
                self._events.publish("daemon", "start", membership.node_id, {"name": settings.socket.name})
                log.info("ready", socket=str(settings.socket), node=membership.node_id)
                try:
                    await asyncio.Event().wait()
                finally:
                    await self._create_host_shutdown().run_if_host_is_stopping(engine_task, backup_task)

    def _create_stall_heartbeats(self) -> StallHeartbeats:
        return StallHeartbeats(
            self._membership,
            self._lease,
            self._session.make_stall_hello,
            self._has_other_nodes,
            self._disk_hangs.require_working,
            partial(offer_promises_during_stall, self._lease_server, PeerClient(self._membership)),  # for its own loop
        )

    def _create_host_shutdown(self) -> HostShutdown:
        drain_task = partial(self._host.drain_for_shutdown, self._session)
        reporter = self._session.shutdown_reporter
        offer = partial(offer_promises_for_reboot, self._lease_server, self._promise_releaser, self._peers)
        return HostShutdown(
            self._containers,
            self._quiescer,
            self._replicator,
            reporter,
            drain_task,
            self._node_health,
            offer,
            self._host.stop_for_shutdown,
        )

    def _peer_routes(self, serve_tunnel: Handler) -> list[PeerRoute]:
        sharing = self._sharing
        blobs = BlobServer(
            self._images.components.blobs, sharing.downloads, sharing.provenance, lambda: self._peer_server.grant_key
        )
        return [
            *blobs.routes(),
            self._peer_server.tunnel_route(serve_tunnel),
            visitor_tunnel_route(self._domain_listener, self._manager),
            *self._replicator.routes(),
            self._lease_server.route(),
            *self._lease_client.routes(),
            manager_move_route(self._membership, self._connection.is_responsive),
            *self._backups.routes(),
        ]

    def local_only_routes(self, pool: NodeTunnelPool) -> list[web.RouteDef]:
        """Return the routes that only the local API serves, and that other nodes cannot reach through the tunnel."""
        manager, operations = self._manager, self._backups.backups
        router = BackupRouter(
            backups.LocalBackupExecutor(operations),
            operations.targets,
            manager,
            pool,
            self._node_id,
            self._backups.scheduler,
        )
        files = ProjectFileStore(
            self._settings, self._images, self._distribution, self._volumes, manager, pool, self._node_id
        )
        metrics = MetricsEndpoint(
            self._settings,
            self._runtime,
            self._images,
            self._networks,
            self._proxy,
            self._containers,
            manager,
            self._membership,
            self._session_metrics,
            self._disk_monitor,
            self._render_volume_metrics,
        )
        return [
            *metrics.routes(),
            *status_routes(self._containers, manager),
            *checkup.routes(self._networks, manager, self._checker),
            *listing.routes(manager, pool),
            *git_project.routes(self._builder, self._sandbox_socket),
            *tag_lookup.routes(self._distribution),
            *cluster.deploy_routes(
                self._settings,
                self._images,
                self._distribution,
                self._volumes,
                self._networks,
                self._containers,
                manager,
                pool,
                self._image_access.previews,
                BackupLookup(router, operations.targets, manager),
            ),
            *remote_access.RemoteAccessEndpoints(manager, pool).routes(),
            *ClusterVolumeEndpoints(manager, pool, self._volumes, self._node_id).routes(),
            *ok_to_stop.routes(manager, pool),
            *usage.ClusterUsageEndpoints(manager, pool).routes(),
            *backups.backup_routes(router),
            restore_in_place_route(router),
            *backup_file_routes(BackupFilesRouter(LocalBackupFiles(BackupFileReader(operations)), router)),
            *backup_targets.BackupTargetEndpoints(operations, manager, self._membership).routes(),
            *self._cluster_recovery_routes(),
            *project_files.routes(files, self._image_access.previews),
            *compose_import.routes(manager, pool),
            *content.routes(self._builder, files, self._image_access),
        ]

    def _cluster_recovery_routes(self) -> list[web.RouteDef]:
        operations, layout, content = self._backups.backups, self._images.components.layout, self._registry.content
        lifecycle = SwarmLifecycle(self._settings, self._membership, self._manager, self._node_health.announce_leave)
        planner = RecoveryPlanner(operations, layout, self._manager)
        recovery = ClusterRecovery(planner, operations, layout, content, lifecycle)
        writer = ClusterBackupWriter(operations, layout, content)
        return cluster_recovery.ClusterRecoveryEndpoints(writer, recovery).routes()

    def _render_volume_metrics(self) -> bytes:
        plans = self._backups.scheduler.active_plans()
        return status.backup_metrics(plans).render() + self._replicator.collect_metrics().render()

    def shared_routes(self) -> list[web.RouteDef]:
        """Return the routes that both the local API and the tunnel serve."""
        settings, events, manager, membership = self._settings, self._events, self._manager, self._membership
        runtime, containers, builder, distribution = self._runtime, self._containers, self._builder, self._distribution
        image_access = self._image_access
        previews = image_access.previews
        stop_hook = partial(self._host.wrap_manual_stop, self._session)
        task_starter = FinishedTaskStarter(containers, manager, self._node_id)
        volume_guard = RemoteVolumeGuard(membership, manager, self._task_volumes.find_placement)
        return [
            *unsupported.routes(),
            *registries.routes(distribution, manager, image_access),
            *registry_admin.routes(self._registry.metadata),
            *archive.routes(events, self._images, self._volumes, containers, self._synced_mounts),
            *build.routes(events, self._images, containers, builder, image_access),
            *container_routes(
                settings, containers, stop_hook, task_starter, volume_guard, previews, self._images.components.catalog
            ),
            *execs.routes(settings, containers, self._execs),
            *images.routes(events, self._images, distribution, containers, self._image_references, image_access),
            *streams.routes(settings, events, runtime, containers),
            *port_forward.routes(self._networks, containers),
            *logs.routes(runtime, containers),
            *stats.routes(runtime, self._networks, containers),
            *stats.container_top_routes(runtime, containers),
            *usage.routes(self._sampler),
            *volumes.routes(events, self._volumes, manager, previews, self._task_volumes.find_placement, self._node_id),
            *NodeVolumeEndpoints(
                settings,
                self._volumes,
                self._volume_users,
                self._volume_sizes,
                self._backups.backups.latest,
                self._preview_remover.is_of_removed_preview,
            ).routes(),
            *system.SystemEndpoints(settings, events, self._images, containers, manager, membership).routes(),
            *diskusage.routes(self._images, self._volumes, containers, builder),
            *address.routes(settings, membership, self._api_listener),
            *file_stamp.routes(),
            *project_files.node_routes(self._volumes),
            *compose_import.node_routes(settings, containers, self._importer),
            *web_ca.routes(self._proxy),
            *networks.NetworkEndpoints(self._networks, containers, manager, previews).routes(),
            *doctor.routes(self._networks, manager),
            *image_presence.routes(self._images),
            *dashboard.routes(builder, manager),
            *swarm.routes(SwarmLifecycle(settings, membership, manager, self._node_health.announce_leave)),
            *store_certificates.routes(settings),
            *cluster.routes(settings, self._networks, containers, manager),
        ]
