"""Wires together and runs the components of shoal-manager: the store, the control loops, the dispatcher and the API.

The launcher turns signals into cancellation.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path

import structlog
from aiohttp import web

from common.aio.duties import duty_ledger
from common.aio.supervise import run_with_restarts
from common.disk_settings import parse_image_retention
from common.errors import NoSpace, Unavailable
from common.identity import NodeIdentity
from common.identity.client import ManagerClient
from common.identity.manager_start import ManagerStartParams
from common.identity.tls import NodeTlsContexts
from common.log import set_log_node
from common.model import Cluster
from common.model.node import RaftConfig
from common.net.connect import is_host_reachable
from common.net.store_api import StoreLocation
from common.settings import DaemonSettings
from manager.api.access.oidc import OidcApi
from manager.api.access.tickets import AuthTicketsApi
from manager.api.routes import peer_routes, routes
from manager.api.server import add_daemon_token, create_local_app, create_peer_app, serve, serve_peers
from manager.api.stacks.followed_name import FollowedNameApi
from manager.api.stacks.service_upgrade import ServiceUpgradeApi
from manager.api.web.domain_listener import DomainListenerApi
from manager.commit_builds import CommitBuilds
from manager.context import Context
from manager.controllers.all import all_controllers
from manager.controllers.certificates.endpoints import WebSettingsApi
from manager.controllers.notifications.delivery import send_notification
from manager.controllers.notifications.endpoints import AlertReceiversApi
from manager.controllers.notifications.outage import OutageNotifier
from manager.controllers.notifications.outage_peers import query_outage_reports
from manager.controllers.overdue_duties import publish_overdue_duties
from manager.controllers.registry_credentials.endpoints import RegistryCredentialsApi
from manager.controllers.runner import run_controllers
from manager.dispatcher.advertised_address import AdvertisedAddress
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.failure_detection import LocalManager
from manager.dispatcher.remote.managers import NoRemoteManagers, RemoteManagersClient
from manager.dispatcher.store_access import require_store_access
from manager.dispatcher.usage.recorder import UsageRecorder
from manager.gc_tuning import run_periodic_gc
from manager.local_daemon import LocalDaemonClient
from manager.log_backend import SetSnapshotPolicy, StoreLogBackend, open_store_log, raft_log_encryption_keys
from manager.loops.all import create_control_loops
from manager.loops.driver import ControlLoopDriver
from manager.metrics import LatencyHistograms, MetricsEndpoint
from manager.recovery.backup.endpoints import ClusterBackupEndpoints
from manager.recovery.backup.restoring import capture_backup
from manager.recovery.migration.endpoints import StoreMigrationEndpoints
from manager.recovery.migration.selection import StoreSelector, holds_node_state
from manager.recovery.migration.store_location import keep_revision_recorded, record_open_store, with_store_location
from manager.recovery.migration.switchover import poll_store_location, query_store_location, serve_across_migrations
from manager.stacks.rollbacks.rotated_service import keep_rotated_values
from manager.state.bootstrap import bootstrap_changes, describe_local_node
from manager.state.vault import Vault
from manager.store.raft.membership import ConsensusGroup
from manager.store.store import StateStore, open_store

log = structlog.get_logger()

IdentityUpdates = Callable[[], AsyncIterator[NodeIdentity]]


async def run_manager(settings: DaemonSettings, start: ManagerStartParams, updates: IdentityUpdates) -> None:
    """Serve until cancelled. Raises ShoalError if the store cannot be opened, and ControlLoopError if a control loop fails."""
    identity = start.identity
    set_log_node(identity.node_id)
    tls = NodeTlsContexts(identity) if identity.cluster_id else None
    assert identity.keys is not None, "a manager cannot run on a locked node"
    vault = Vault(identity.keys.cluster, identity.keys.other_cluster_keys)
    async with asyncio.TaskGroup() as group:
        updater = group.create_task(_apply_identity_updates(tls, vault, updates), name="identity")
        await serve_across_migrations(
            settings,
            identity.node_id,
            lambda: _serve(settings, start, tls, vault),
            raft_log_encryption_keys(start.identity),
        )
        updater.cancel()


@contextmanager
def _record_store_error(file: Path) -> Iterator[None]:
    """Leave the reason for the daemon if the store does not open, because this process then exits without serving its API."""
    try:
        yield
    except (NoSpace, Unavailable) as error:
        with suppress(OSError):
            file.write_text(error.message)
        raise
    file.unlink(missing_ok=True)


async def _serve(
    settings: DaemonSettings,
    start: ManagerStartParams,
    tls: NodeTlsContexts | None,
    keys: Vault,
) -> None:
    """Serve from the store that holds this node's state. Raises StoreMoved if the cluster state migrates to another store."""
    identity = start.identity
    histograms = LatencyHistograms()
    selector = StoreSelector(
        settings, identity, raft_log_encryption_keys(identity), partial(_query_managers, identity, tls)
    )
    async with AsyncExitStack() as stack:
        with _record_store_error(settings.store_error_file):
            location = await selector.select()
            backend = open_store_log(with_store_location(settings, location), start, tls)
            store = await stack.enter_async_context(open_store(backend.log, observe=histograms.commits.observe))
            await selector.check_opened(location, store)
        vault = keys.with_key_selector(lambda: next((cluster.key for cluster in store.view().all(Cluster)), ""))
        managers = (
            await stack.enter_async_context(_connect_to_managers(backend.group, identity.node_id, tls))
            if tls
            else NoRemoteManagers(store)
        )
        tickets = AuthTicketsApi(managers)
        dispatcher = Dispatcher(
            store,
            vault.unseal_secret,
            vault.get_unlock_key,
            managers,
            lambda: vault.active_cluster_key,
            usage=UsageRecorder(settings.root / "usage"),
            unseal=vault.unseal,
            probe_host=is_host_reachable,
            manager=LocalManager(identity.node_id, is_forced=start.force_new),
            is_address_missing=AdvertisedAddress(identity).is_missing,
        )
        retention = parse_image_retention(settings.image_retention)
        context = Context(
            store,
            dispatcher,
            vault,
            backend.group,
            identity.node_id,
            settings.overlay_address_pools,
            store_location=location,
            ingress_fallback_subnets=settings.ingress_fallback_subnets,
            collects_images=retention is not None,
        )
        migration = StoreMigrationEndpoints(
            store, settings, identity.node_id, location, partial(require_store_access, dispatcher)
        )
        loops = create_control_loops(
            vault=vault,
            heartbeat_age=dispatcher.heartbeat_age,
            contact_age=dispatcher.contact_age,
            leader_age=dispatcher.leader_age,
            has_reconnected=dispatcher.has_reconnected,
            image_retention=retention,
            keep_values=partial(keep_rotated_values, vault),
        )
        driver = ControlLoopDriver(
            store,
            histograms.instrument_loops(loops),
        )
        metrics = MetricsEndpoint(
            store, backend.group, dispatcher, driver, histograms, backend.raft_stats, backend.transport_stats
        )
        backup = ClusterBackupEndpoints(store, vault, settings, identity.node_id)
        client = await stack.enter_async_context(ManagerClient(lambda: tls.client if tls else None))
        query_outages = partial(query_outage_reports, context, client)
        outages = OutageNotifier(context, send_notification, query_outages, settings.root / "outage-alerts.json")
        group = await stack.enter_async_context(asyncio.TaskGroup())
        group.create_task(run_periodic_gc(), name="gc")
        group.create_task(_record_store(settings.root, location, store, identity), name="store record")
        group.create_task(store.wait_for_migration(), name="migration")
        group.create_task(_sync_snapshot_policy(store, backend.set_snapshot_policy), name="snapshot policy")
        group.create_task(dispatcher.run(), name="dispatcher")
        group.create_task(driver.run(), name="driver")
        daemon, capture = LocalDaemonClient(settings.socket), partial(capture_backup, store, vault)
        builds = CommitBuilds(context, daemon, client)
        controllers = partial(all_controllers, context, daemon, builds, capture, settings.replace_managers_after)
        group.create_task(run_controllers(store, controllers, histograms.observe_sync), name="controllers")
        group.create_task(publish_overdue_duties(store, identity.node_id, duty_ledger()), name="overdue duties")
        group.create_task(run_with_restarts("outage alerts", outages.run), name="outage alerts")
        if tls is None:
            group.create_task(_bootstrap(store, identity.node_id, settings), name="bootstrap")
        else:
            group.create_task(
                _detect_missed_migration(settings.root, location, store, backend.group, identity, tls),
                name="store location",
            )
            tls_routes = tls_port_routes(backend, context, migration, metrics, tickets, outages, builds)
            peer_app = create_peer_app(tls_routes, context, identity.cluster_id)
            add_daemon_token(peer_app, start.daemon_token)
            peer_app.on_shutdown.append(dispatcher.close_all_sessions)
            if not settings.dev:  # no other node can join a development node
                await stack.enter_async_context(serve_peers(peer_app, identity.listen, tls))
            # A member with a new address serves before it is registered, because it may have to renew its certificate first.
            group.create_task(backend.join(), name="join")
            await backend.wait_until_member()
        apis = (
            dispatcher,
            migration,
            backup,
            FollowedNameApi(context, daemon),
            ServiceUpgradeApi(context, daemon.look_up_tag, builds.deploy_commit),
            metrics,
            tickets,
            AlertReceiversApi(context),
            RegistryCredentialsApi(context, daemon.log_in),
            OidcApi(context, settings),
            WebSettingsApi(context),
            DomainListenerApi(context),
        )
        app = create_local_app(
            [*routes(context), *chain.from_iterable(api.routes() for api in apis)], store, context.vault
        )
        app.on_shutdown.append(dispatcher.close_all_sessions)
        settings.manager_socket.parent.mkdir(parents=True, exist_ok=True, mode=0o711)
        await stack.enter_async_context(serve(app, settings.manager_socket))
        log.info("serving", socket=str(settings.manager_socket), node=identity.node_id, peers=identity.listen)
        await asyncio.get_running_loop().create_future()


def tls_port_routes(
    backend: StoreLogBackend,
    context: Context,
    migration: StoreMigrationEndpoints,
    metrics: MetricsEndpoint,
    tickets: AuthTicketsApi,
    outages: OutageNotifier,
    builds: CommitBuilds,
) -> list[web.RouteDef]:
    """Return the routes of the TLS port, except for certificate issuance. The port's middleware controls access to them."""
    shared = chain.from_iterable(api.routes() for api in (context.dispatcher, metrics, tickets, outages, builds))
    return [*backend.routes, *peer_routes(context), *migration.peer_routes(), *shared]


async def _sync_snapshot_policy(store: StateStore, set_policy: SetSnapshotPolicy) -> None:
    """Keep the log's snapshot interval and retention in sync with the cluster spec."""
    events = store.watch()
    applied: RaftConfig | None = None
    while True:
        config = next((cluster.spec.raft for cluster in store.view().all(Cluster)), RaftConfig())
        if config != applied:
            set_policy(config.snapshot_interval or RaftConfig().snapshot_interval, config.keep_old_snapshots or 0)
            applied = config
        await anext(events)


async def _query_managers(identity: NodeIdentity, tls: NodeTlsContexts | None) -> StoreLocation | None:
    if tls is None:
        return None
    return await query_store_location({*identity.managers} - {identity.advertise}, tls.client)


async def _record_store(root: Path, location: StoreLocation, store: StateStore, identity: NodeIdentity) -> None:
    """Record the store as soon as it holds this node's state."""
    await _wait_for_node_state(store, identity)
    await record_open_store(root, location, store)
    if location.is_etcd:
        await keep_revision_recorded(root, location, store)


async def _wait_for_node_state(store: StateStore, identity: NodeIdentity) -> None:
    events = store.watch()
    while not holds_node_state(store.view(), identity):
        await anext(events)


async def _bootstrap(store: StateStore, node_id: str, settings: DaemonSettings) -> None:
    await store.wait_for_leadership(True)
    description = describe_local_node(is_development=settings.dev)
    changes = bootstrap_changes(
        store.view(), node_id, settings.overlay_address_pools, description, settings.ingress_fallback_subnets
    )
    await store.commit(changes)


@asynccontextmanager
async def _connect_to_managers(
    group: ConsensusGroup, local_id: str, tls: NodeTlsContexts
) -> AsyncIterator[RemoteManagersClient]:

    def leader() -> str | None:
        return next(("" if m.id == local_id else m.address or None for m in group.members() if m.leader), None)

    def addresses() -> Sequence[str]:
        return [member.address for member in group.members() if member.id != local_id and member.address]

    managers = RemoteManagersClient(leader, addresses, lambda: tls.client)
    async with managers.open():
        yield managers


async def _detect_missed_migration(
    root: Path,
    location: StoreLocation,
    store: StateStore,
    group: ConsensusGroup,
    identity: NodeIdentity,
    tls: NodeTlsContexts,
) -> None:
    def is_orphaned() -> bool:
        has_leader = any(member.leader for member in group.members())
        return not has_leader or store.view().get(Cluster, identity.cluster_id) is None

    await poll_store_location(
        root,
        location,
        lambda: {*(m.address for m in group.members()), *identity.managers} - {"", identity.advertise},
        tls.client,
        is_orphaned,
    )


async def _apply_identity_updates(tls: NodeTlsContexts | None, vault: Vault, updates: IdentityUpdates) -> None:
    """Reload the TLS certificates for new connections, and add new cluster keys to the vault."""
    async for identity in updates():
        if tls is not None:
            tls.reload(identity)
        if identity.keys is not None:
            vault.add_keys(identity.keys.cluster, *identity.keys.other_cluster_keys)
