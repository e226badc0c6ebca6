"""Names for sandboxes: what each one's resolver knows, which servers it asks for the rest, which VIPs it reaches."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from common.wire import Peer, ServiceEndpoint
from worker.network.kernel import conntrack, namespaces
from worker.network.kernel.namespaces import NamespaceThreads
from worker.network.model.catalog import Catalog
from worker.network.model.live import LiveNetwork
from worker.network.model.options import parse_link
from worker.network.model.records import Records, SandboxRecord
from worker.network.names import files
from worker.network.names.dns_link import Callbacks, DnsLink, Served
from worker.network.names.dns_names import NameTable
from worker.network.names.dns_sockets import DnsSockets
from worker.network.names.etc import EtcFiles
from worker.network.services.vips import Vips


class Resolving:
    def __init__(
        self, records: Records, catalog: Catalog, etc: EtcFiles, vips: Vips, threads: NamespaceThreads
    ) -> None:
        self._records = records
        self._catalog = catalog
        self._etc = etc
        self._names = NameTable()
        self._vips = vips
        self._threads = threads
        callbacks = Callbacks(vips.use, self._reopen)
        self.link = DnsLink(records.resolver, records.pins, self._names, callbacks)

    def wanted(self, record: SandboxRecord) -> bool:
        """True where one of the sandbox's networks has names."""
        return bool(self._named(record))

    def _named(self, record: SandboxRecord) -> list[LiveNetwork]:
        networks = (self._catalog.get(endpoint.network_id) for endpoint in record.endpoints)
        return [network for network in networks if network and network.embedded_dns]

    async def open(self, record: SandboxRecord, sockets: DnsSockets | None = None) -> None:
        """Make the sandbox's names known, and serve it where it wants that; `sockets` where it is new and has them already."""
        self.register(record)
        if self.wanted(record):
            adopted = self.link.adopted(record.id)
            self._vips.open(
                record.id,
                self._records.namespace(record.id),
                _networks(record),
                fresh=sockets is not None,
                used=adopted or (),
            )
            if sockets is None and adopted is None:
                sockets = await self._open_sockets(record)
            self.link.serve(record.id, self._served(record), sockets)
            await self.link.flush()

    async def change(self, before: SandboxRecord, after: SandboxRecord) -> None:
        """The sandbox's networks or names changed."""
        self._forget(before)
        self.register(after)
        if self.link.is_serving(after.id) != self.wanted(after):
            self.link.stop(after.id)
            self._vips.close(after.id)
            await self.open(after)
        else:
            self.link.change(after.id, self._served(after))
            self._vips.change(after.id, _networks(after))
        await self.link.flush()

    def rename(self, before: SandboxRecord, after: SandboxRecord) -> None:
        self._forget(before)
        self.register(after)

    async def close(self, record: SandboxRecord) -> None:
        """Idempotent."""
        self._forget(record)
        self.link.tell()
        self._vips.close(record.id)
        self.link.stop(record.id)
        await self.link.flush()

    def register(self, record: SandboxRecord) -> None:
        for endpoint in record.endpoints:
            self._names.add(record.id, endpoint)
        self.link.tell()

    async def set_services(self, endpoints: Iterable[ServiceEndpoint]) -> None:
        """All of them. Return once their names answer so."""
        self._names.set_services(endpoints)
        self.link.release()
        self.link.tell()
        await self.link.flush()

    def addresses(self, network: str, name: str) -> list[str]:
        """Of the tasks of a service, or of whoever else has the name there."""
        return self._names.addresses(network, f"tasks.{name}") or self._names.addresses(network, name)

    def sums(self) -> dict[str, int]:
        """What each network's names should add up to in the resolver."""
        return self._names.sums()

    async def set_guests(self, peers: Iterable[Peer]) -> None:
        """Users' containers on other nodes. Return once their names answer so."""
        self._names.set_guests(peers)
        self.link.tell()
        await self.link.flush()

    def _forget(self, record: SandboxRecord) -> None:
        for endpoint in record.endpoints:
            self._names.remove(record.id, endpoint)

    async def _reopen(self, container_id: str) -> DnsSockets | None:
        record = next((r for r in self._records.sandboxes() if r.id == container_id), None)
        return await self._open_sockets(record) if record is not None else None

    async def _open_sockets(self, record: SandboxRecord) -> DnsSockets:
        open_there = partial(namespaces.run_in, self._records.namespace(record.id), _open_anew)
        return await self._threads.run(open_there, undo=DnsSockets.close)

    def _served(self, record: SandboxRecord) -> Served:
        """A sandbox on internal networks only asks nobody: it is to reach nothing outside."""
        zones = [
            (network.id, network.name, [(str(subnet.network_address), subnet.prefixlen) for subnet in network.subnets])
            for network in self._named(record)
        ]
        spec = record.spec
        outside = any(endpoint.gateway4 or endpoint.gateway6 for endpoint in record.endpoints)
        servers = self._etc.resolver(spec).servers if outside else ()
        return Served(zones, [(s, files.is_loopback(s) and s not in spec.dns) for s in servers], _links(record))


def _open_anew() -> DnsSockets:
    """In a namespace that had others: clients that keep their socket would go on to ask those."""
    sockets = DnsSockets.open_here()
    conntrack.forget({files.EMBEDDED})
    return sockets


def _links(record: SandboxRecord) -> list[tuple[str, str, str]]:
    wanted = (
        (endpoint.network_id, parse_link(text))
        for endpoint in record.endpoints
        for text in endpoint.settings.links or ()
    )
    return [(network, alias.lower(), name.lower()) for network, (name, alias) in wanted]


def _networks(record: SandboxRecord) -> list[str]:
    return [endpoint.network_id for endpoint in record.endpoints]
