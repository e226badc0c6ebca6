"""Wires the worker's components together, serves the Engine API and maintains the session with a manager.

Startup doubles as crash recovery: each component first inspects the actual state of the host. Shutdown leaves containers running,
unless the host itself is shutting down.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

import structlog
from aiohttp import web

from common.aio.supervise import supervise
from common.settings import Settings
from worker.agent.client import ManagerSession
from worker.agent.host import ContainerHost
from worker.agent.metrics import SessionMetrics
from worker.agent.service_networks import ServiceNetworks
from worker.agent.task_volumes import TaskVolumes
from worker.agent.usage import UsageReporter
from worker.agent.volume_removal import VolumeRemover
from worker.api import (
    address,
    archive,
    backup_targets,
    backups,
    build,
    checkup,
    cluster,
    containers,
    dashboard,
    doctor,
    execs,
    git_project,
    images,
    metrics,
    networks,
    registries,
    registry_admin,
    server,
    streams,
    swarm,
    system,
    unsupported,
    volumes,
    web_ca,
)
from worker.api.audit import AuditLog, create_audit_queue
from worker.api.auth import ApiAuthenticator, authenticate_local
from worker.api.deploy_access import DeployAccessControl
from worker.api.diagnostics.runner import NodeChecker
from worker.api.events import relay_cluster_events
from worker.api.network_attachments import AttachmentClient
from worker.api.public_endpoints import PublicEndpoints
from worker.api.registry_managers import RetryingManagerClient
from worker.api.tls import ApiTls
from worker.api.tunnel import listing, ok_to_stop, usage
from worker.api.tunnel.pool import TunnelPool
from worker.api.tunnel.proxy import TunnelProxy
from worker.api.tunnel.remote_backups import BackupRouter, PeerBackupHandler
from worker.api.tunnel.server import run_tunnel_server
from worker.builder.builder import LocalBuilder
from worker.engine.containers import Containers
from worker.engine.lifecycle.execs import ExecManager
from worker.host.events import EventBus
from worker.host.node import Engine
from worker.images.p2p.server import BlobServer
from worker.images.p2p.sharing import BlobSharing
from worker.images.registry.registry import Registry
from worker.images.store import LocalImages
from worker.membership.authenticator import UserAuthenticator
from worker.membership.lifecycle import SwarmLifecycle
from worker.membership.manager_api import ManagerApi
from worker.membership.membership import Membership
from worker.network.assembly.networks import LocalNetworks
from worker.network.kernel import nft
from worker.peers.client import PeerClient
from worker.peers.server import PeerServer
from worker.proxy.accesslog import AccessLog
from worker.proxy.proxy import WebProxy
from worker.runtime.conmon import ConmonRuntime
from worker.storage.backups import status
from worker.storage.backups.service import BackupService
from worker.storage.fencing.lease import VolumeLease
from worker.storage.fencing.peer_lease_client import PeerLeaseClient
from worker.storage.fencing.peer_lease_server import PeerLeaseServer
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumes

if TYPE_CHECKING:
    from worker.images.distribution.distribution import Distribution

log = structlog.get_logger()


async def run(settings: Settings, membership: Membership) -> None:
    """Run this node's worker until canceled."""
    nft.reserve_low_fds()
    async with AsyncExitStack() as stack:
        manager = await stack.enter_async_context(ManagerApi(settings, membership))
        peers, peer_server = PeerClient(membership), PeerServer(settings.peers_port, membership)
        engine, services = await stack.enter_async_context(
            _open_engine(settings, manager, membership, peers, peer_server)
        )
        session_metrics = SessionMetrics()
        routes = _shared_routes(engine, manager, membership)
        lease = VolumeLease(settings, engine.containers, lambda: membership.node_id)
        lease_server = PeerLeaseServer(
            settings.root / "session" / "promises",
            lambda: membership.node_id,
            lambda: lease.placements,
            lambda: session.is_manager_reachable,
        )
        quiescer = VolumeQuiescer(engine.volumes, engine.containers, engine.execs)
        replicator = VolumeReplicator(
            engine.volumes,
            quiescer,
            peers,
            lambda: membership.node_id,
            lease.wait_for_first_ack,
            lease_server.wait_until_promotable,
        )
        backup_service = BackupService(settings, engine.events, engine.volumes, quiescer, replicator, peers, membership)
        checker = NodeChecker(engine.settings, membership, extra_findings=backup_service.findings)
        audit_queue = create_audit_queue(settings.audit_log)
        audit = AuditLog(audit_queue, membership) if audit_queue else None
        peer_backup_routes = backups.backup_routes(PeerBackupHandler(backup_service.backups, engine))
        tunnel = await stack.enter_async_context(run_tunnel_server(engine, [*routes, *peer_backup_routes], audit))
        pool = TunnelPool(membership, tunnel.connect)
        stack.push_async_callback(pool.close)
        users = UserAuthenticator(manager, membership)
        has_tcp = any(host.startswith("tcp://") for host in settings.hosts)
        tls = ApiTls(settings, membership, manager) if has_tcp else None
        local_routes = local_only_routes(
            engine, manager, membership, session_metrics, checker, pool, backup_service, replicator
        )
        authenticate = ApiAuthenticator(users, tls).authenticate if tls else authenticate_local
        public = (
            PublicEndpoints(users, dashboard_enabled=settings.dashboard).dispatch
            if settings.dashboard or settings.oidc_issuer
            else None
        )
        app = server.create_api_app([*local_routes, *routes], authenticate, audit, public)
        app.middlewares.append(TunnelProxy(manager.get, membership, pool).middleware)
        app.middlewares.append(DeployAccessControl(engine, manager.get).authorize)
        stack.push_async_callback(engine.containers.stop_on_host_shutdown)
        async with asyncio.TaskGroup() as group:
            if audit_queue:
                group.create_task(audit_queue.run(), name="audit log")
            group.create_task(engine.containers.run(), name="containers")
            group.create_task(PeerLeaseClient(lease, peers).run(), name="peer lease client")
            volume_remover = VolumeRemover(engine.volumes)
            task_volumes = TaskVolumes(
                engine.volumes, quiescer, replicator, lambda: membership.node_id, backup_service.states
            )
            session = ManagerSession(
                settings,
                membership,
                ContainerHost(engine, lease, task_volumes),
                services,
                consumers=[engine.registry, volume_remover, backup_service, engine.proxy],
                reporters=[volume_remover, engine.proxy],
                wait_for_proxy=engine.proxy.wait_applied,
                metrics=session_metrics,
                sharing=engine.sharing,
                peer_server=peer_server,
                checkup=checker.run_checks,
                usage=UsageReporter(engine),
                lease=lease,
                volumes=task_volumes,
            )
            group.create_task(session.run(), name="session")
            group.create_task(engine.proxy.run(), name="proxy")
            group.create_task(supervise("remove volumes", volume_remover.run), name="remove volumes")
            group.create_task(replicator.run(), name="volume replication")
            blob_server = BlobServer(
                engine.images.components.blobs, engine.sharing.downloads, lambda: peer_server.grant_key
            )
            peer_routes = [
                *blob_server.routes(),
                peer_server.tunnel_route(tunnel.serve),
                *replicator.routes(),
                lease_server.route(),
                *backup_service.routes(),
            ]
            group.create_task(peer_server.run(peer_routes), name="peer port")
            group.create_task(
                supervise("blob cache trimming", engine.sharing.trim_cache_periodically), name="blob cache trimming"
            )
            group.create_task(engine.registry.run([audit.record_request] if audit else [], users), name="registry")
            group.create_task(engine.builder.run(), name="build cache")
            group.create_task(relay_cluster_events(engine.events, manager), name="cluster events")
            group.create_task(users.run(), name="users")
            group.create_task(backup_service.run(), name="backups")
            if tls is not None:
                group.create_task(supervise("API certificates", tls.run), name="API certificates")
            async with server.serve_api(app, settings, tls):
                engine.events.publish("daemon", "start", membership.node_id, {"name": settings.socket.name})
                log.info("ready", socket=str(settings.socket), node=membership.node_id)
                await asyncio.Event().wait()


@asynccontextmanager
async def _open_engine(
    settings: Settings, manager: ManagerApi, membership: Membership, peers: PeerClient, peer_server: PeerServer
) -> AsyncIterator[tuple[Engine, ServiceNetworks]]:
    """Start the engine's components in dependency order, and close them in reverse order on exit."""
    events, managers = EventBus(), RetryingManagerClient(manager, membership)
    net = LocalNetworks(settings, events, AttachmentClient(manager, membership))
    services = ServiceNetworks(net, membership.data_path)
    access_log = AccessLog(Path(settings.web_log), settings.state / "web.pipe") if settings.web_log else None
    engine = Engine(
        settings=settings,
        events=events,
        runtime=(runtime := ConmonRuntime(settings)),
        images=(store := LocalImages(settings, events, lambda id: engine.containers.user_namespace_for(id))),
        volumes=(local := LocalVolumes(settings, events)),
        networks=net,
        proxy=WebProxy(settings.state / "web", settings.root / "web", net, services.wait_programmed, access_log),
        containers=Containers(settings, events, runtime, store, local, net),
        execs=ExecManager(runtime, events),
        sharing=(sharing := BlobSharing(store.components, peers, peer_server)),
        registry=Registry(settings, store.components, managers, sharing),
        builder=LocalBuilder(settings, events, runtime, store, net, lambda: engine.distribution),
        create_distribution=lambda: _create_distribution(engine),
    )
    engine.builder.load()
    lifecycles = (
        (engine.runtime.start_up, engine.runtime.close),
        (engine.images.start_up, engine.images.close),
        (engine.volumes.start_up, engine.volumes.close),
        (engine.networks.start_up, engine.networks.shut_down),
        (engine.containers.start_up, engine.containers.close),
        (engine.builder.start_up, engine.builder.close),
    )
    async with AsyncExitStack() as stack:
        await engine.proxy.start_up()  # first, so that restarting containers can take over its ports
        for start_up, close in lifecycles:
            stack.push_async_callback(close)
            await start_up()
        yield engine, services


def _create_distribution(engine: Engine) -> Distribution:
    from worker.images.distribution.distribution import Distribution

    return Distribution(engine.settings, engine.images, engine.sharing, engine.registry)


def local_only_routes(
    engine: Engine,
    manager: ManagerApi,
    membership: Membership,
    session_metrics: SessionMetrics,
    checker: NodeChecker,
    pool: TunnelPool,
    backup_service: BackupService,
    replicator: VolumeReplicator,
) -> list[web.RouteDef]:
    """Return the routes that only the local API serves, and that other nodes cannot reach through the tunnel."""
    operations = backup_service.backups

    def render_volume_metrics() -> bytes:
        return (
            status.backup_metrics(backup_service.scheduler.active_plans()).render()
            + replicator.collect_metrics().render()
        )

    router = BackupRouter(
        backups.LocalBackupExecutor(operations), operations.targets, manager, pool, lambda: membership.node_id
    )
    return [
        *metrics.routes(engine, manager, membership, session_metrics, render_volume_metrics),
        *checkup.routes(engine, manager, checker),
        *listing.routes(manager, pool),
        *ok_to_stop.routes(manager, pool),
        *usage.ClusterUsage(manager, pool).routes(),
        *backups.backup_routes(router),
        *backup_targets.TargetEndpoints(operations, manager, membership).routes(),
    ]


def _shared_routes(engine: Engine, manager: ManagerApi, membership: Membership) -> list[web.RouteDef]:
    modules = (archive, build, containers, execs, images, streams, usage)
    return [
        *unsupported.routes(),
        *registries.routes(engine, manager),
        *registry_admin.routes(engine.registry.metadata),
        *chain.from_iterable(module.routes(engine) for module in modules),
        *volumes.routes(engine, manager),
        *system.routes(engine, manager, membership),
        *address.routes(engine.settings, membership),
        *web_ca.routes(engine),
        *networks.routes(engine, manager),
        *doctor.routes(engine, manager),
        *git_project.routes(engine),
        *dashboard.routes(engine),
        *swarm.routes(SwarmLifecycle(engine.settings, membership, manager)),
        *cluster.routes(engine, manager),
    ]
