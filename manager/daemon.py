"""shoal-manager: the store, the loops, the dispatcher and the API of one manager, as long as it runs.

Each part is its own module's work; here they are put together. The launcher turns signals into cancellation.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import chain

import structlog
from aiohttp import web

from common.errors import Conflict
from common.identity import Identity
from common.identity.start import ManagerStart
from common.identity.tls import Tls
from common.log import of_node
from common.model import Cluster
from common.model.node import RaftConfig
from common.settings import Settings
from manager.api.context import Context
from manager.api.routes import peer_routes, routes
from manager.api.server import application, peers_application, serve, serve_peers
from manager.api.signin import SignIn
from manager.api.tickets import Tickets
from manager.autoscale.autoscaler import Autoscaler
from manager.backup.endpoints import Backup
from manager.certificates.certifier import Certifier
from manager.certificates.endpoints import WebSettings
from manager.collector import collect
from manager.dispatcher.dispatcher import Dispatcher
from manager.following import Follower
from manager.logins.endpoints import Logins
from manager.logins.keeper import Keeper
from manager.loops.all import all_loops
from manager.loops.driver import Driver
from manager.members import Group, Members
from manager.metrics import Measures, Metrics
from manager.migration.endpoints import Migration
from manager.migration.following import Elsewhere, ask_others, live
from manager.migration.places import StorePlace
from manager.notices.endpoints import Receivers
from manager.notices.messenger import Messenger
from manager.opening import Opened, Pace, log_keys, open_log
from manager.ownnode import OwnNode
from manager.remote.managers import ConnectedManagers, NoManagers
from manager.state.bootstrap import check_ours, seed, this_machine
from manager.state.vault import Vault
from manager.store.store import StateStore, open_store
from manager.usage.recorder import Recorder
from manager.validation.releases import left_nothing

log = structlog.get_logger()

Updates = Callable[[], AsyncIterator[Identity]]


async def run(settings: Settings, start: ManagerStart, updates: Updates) -> None:
    """Serve until cancelled. Raises ShoalError where the store cannot be opened, LoopError where a loop fails."""
    identity = start.identity
    of_node(identity.node_id)
    tls = Tls(identity) if identity.cluster_id else None
    assert identity.keys is not None, "a locked node runs no manager"
    keys = Vault(identity.keys.cluster, identity.keys.others)
    async with asyncio.TaskGroup() as group:
        following = group.create_task(_follow(tls, keys, updates), name="identity")
        await live(
            settings,
            identity.node_id,
            lambda placed: _serve(placed, settings, start, tls, keys),
            log_keys(start.identity),
        )
        following.cancel()


async def _serve(placed: Settings, settings: Settings, start: ManagerStart, tls: Tls | None, keys: Vault) -> None:
    """Serve from the store that holds at present. Raises Moved where the cluster's state went on elsewhere."""
    identity = start.identity
    opened, measures = open_log(placed, start, tls), Measures()
    async with AsyncExitStack() as stack:
        store = await stack.enter_async_context(open_store(opened.log, observe=measures.commits.observe))
        if tls is None:
            _check_place(store, identity.node_id)
        vault = keys.beside(lambda: next((cluster.key for cluster in store.view().all(Cluster)), ""))
        others = (
            await stack.enter_async_context(_others(opened.group, identity.node_id, tls)) if tls else NoManagers(store)
        )
        tickets = Tickets(others)
        dispatcher = Dispatcher(
            store,
            vault.open,
            vault.unlock_key,
            others,
            lambda: vault.key,
            usage=Recorder(settings.root / "usage"),
            unseal=vault.unseal,
        )
        context = Context(store, dispatcher, vault, opened.group, identity.node_id, settings.cluster_pools)
        migration = Migration(store, settings, identity.node_id)
        driver = Driver(store, measures.timed(all_loops(vault=vault, silence=dispatcher.silence)))
        metrics = Metrics(store, opened.group, dispatcher, driver, measures, opened.numbers, opened.counts)
        backup = Backup(store, vault, settings, identity.node_id)
        group = await stack.enter_async_context(asyncio.TaskGroup())
        group.create_task(collect(), name="garbage")
        group.create_task(store.until_moved(), name="moved")
        group.create_task(_pace(store, opened.pace), name="pace of snapshots")
        group.create_task(_forget(store, opened.forget), name="kinds that are gone")
        group.create_task(dispatcher.run(), name="dispatcher")
        group.create_task(driver.run(), name="driver")
        group.create_task(Members(store, opened.group, settings.replace_managers_after).run(), name="members")
        own = OwnNode(settings.socket)
        group.create_task(Follower(context, own.find).run(), name="repositories")
        group.create_task(Keeper(context, own.log_in).run(), name="accounts for registries")
        group.create_task(Messenger(context).run(), name="messages")
        group.create_task(Certifier(context).run(), name="certificates")
        group.create_task(Autoscaler(store, dispatcher.loads).run(), name="autoscaling")
        if tls is None:
            group.create_task(_bootstrap(store, identity.node_id, settings.cluster_pools), name="bootstrap")
        else:
            group.create_task(_look_elsewhere(settings, store, opened.group, identity, tls), name="store's place")
            ours = port_routes(opened, context, migration, metrics, tickets)
            peers = peers_application(ours, context, identity.cluster_id)
            peers.on_shutdown.append(dispatcher.stop)
            await stack.enter_async_context(serve_peers(peers, identity.listen, tls))
            await opened.enter()
        parts = (
            dispatcher,
            migration,
            backup,
            metrics,
            tickets,
            Receivers(context),
            Logins(context, own.log_in),
            SignIn(context, settings),
            WebSettings(context),
        )
        app = application([*routes(context), *chain.from_iterable(part.routes() for part in parts)], store)
        app.on_shutdown.append(dispatcher.stop)
        settings.manager_socket.parent.mkdir(parents=True, exist_ok=True, mode=0o711)
        await stack.enter_async_context(serve(app, settings.manager_socket))
        log.info("serving", socket=str(settings.manager_socket), node=identity.node_id, peers=identity.listen)
        await asyncio.get_running_loop().create_future()


def port_routes(
    opened: Opened, context: Context, migration: Migration, metrics: Metrics, tickets: Tickets
) -> list[web.RouteDef]:
    """What the TLS port serves beside certificates; who may use what is the guard's to say."""
    parts = chain.from_iterable(part.routes() for part in (context.dispatcher, metrics, tickets))
    return [*opened.routes, *peer_routes(context), *migration.peer_routes(), *parts]


async def _pace(store: StateStore, pace: Pace) -> None:
    """Snapshots come as often, and stay as long, as the cluster's spec says."""
    events = store.watch()
    known: RaftConfig | None = None
    while True:
        wanted = next((cluster.spec.raft for cluster in store.view().all(Cluster)), RaftConfig())
        if wanted != known:
            pace(wanted.snapshot_interval or RaftConfig().snapshot_interval, wanted.keep_old_snapshots or 0)
            known = wanted
        await anext(events)


async def _forget(store: StateStore, forget: Callable[[], None]) -> None:
    """An earlier release that comes back may not know a kind of which the log still has entries, though the last object is gone."""
    async for event in store.watch():
        if left_nothing(store.view(), event):
            forget()


def _check_place(store: StateStore, node_id: str) -> None:
    """Before anything is served: another cluster's state is not this node's to show. Raises Elsewhere."""
    try:
        check_ours(store.view(), node_id)
    except Conflict as error:  # it may mean to join that cluster: until then it is one of its own
        log.warning("this node keeps its state locally", reason=error.message)
        raise Elsewhere(StorePlace("raft")) from None


async def _bootstrap(store: StateStore, node_id: str, pools: Sequence[str]) -> None:
    await store.leadership(True)
    await store.commit(seed(store.view(), node_id, pools, this_machine()))


@asynccontextmanager
async def _others(group: Group, own: str, tls: Tls) -> AsyncIterator[ConnectedManagers]:
    """The other managers, where the group says that they are."""

    def leader() -> str | None:
        return next(("" if m.id == own else m.address or None for m in group.members() if m.leader), None)

    def addresses() -> Sequence[str]:
        return [member.address for member in group.members() if member.id != own and member.address]

    others = ConnectedManagers(leader, addresses, lambda: tls.client)
    async with others.open():
        yield others


async def _look_elsewhere(settings: Settings, store: StateStore, group: Group, identity: Identity, tls: Tls) -> None:
    def lost() -> bool:
        led = any(member.leader for member in group.members())
        return not led or store.view().get(Cluster, identity.cluster_id) is None

    await ask_others(
        settings,
        lambda: {*(m.address for m in group.members()), *identity.managers} - {"", identity.advertise},
        tls.client,
        lost,
    )


async def _follow(tls: Tls | None, vault: Vault, updates: Updates) -> None:
    """New certificates and roots go into new connections, new keys of the cluster open what they seal."""
    async for identity in updates():
        if tls is not None:
            tls.reload(identity)
        if identity.keys is not None:
            vault.learn(identity.keys.cluster, *identity.keys.others)
