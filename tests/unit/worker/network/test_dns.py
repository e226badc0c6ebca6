"""Tests the DNS wire format and name resolution of the embedded resolver."""

import struct
from ipaddress import ip_address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.compose.names import SHARED_LABEL
from common.model import Network, NetworkSpec
from common.model.container import EndpointSettings
from common.model.network import IPAM, IPAMPool
from common.model.service import PortConfig
from common.protocol.wire import Backend, Peer, ServiceEndpoint
from worker.network.base import NetworkSandboxSpec
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkEndpoint
from worker.network.names.dns_names import DnsNameTable, RecordChanges
from worker.network.resolver import wire as dns_wire
from worker.network.resolver.names import DnsRecordStore, NetworkDnsZone
from worker.network.resolver.wire import AAAA, FORMERR, NOTIMP, PTR, A, DnsQuery, MalformedDnsQuery

LABEL = st.text("abcdefghijklmnopqrstuvwxyz0123456789-_", min_size=1, max_size=63)


def query(name: str, kind: int = A, *, tail: bytes = b"", extra: int = 0, flags: int = 0x0100) -> bytes:
    labels = b"".join(bytes((len(part),)) + part.encode() for part in name.split(".") if part)
    return struct.pack(">6H", 7, flags, 1, 0, 0, extra) + labels + b"\0" + struct.pack(">HH", kind, 1) + tail


@given(st.lists(LABEL, min_size=1, max_size=3), st.sampled_from([A, AAAA, PTR, 65]))
def test_query_parsing_round_trips(labels: list[str], kind: int) -> None:
    parsed = dns_wire.parse_dns_query(query(".".join(labels), kind))
    assert (parsed.id, parsed.name, parsed.kind) == (7, ".".join(labels), kind)


def respond(data: bytes) -> bytes:
    try:
        return dns_wire.build_dns_response(dns_wire.parse_dns_query(data), [], ttl=1, udp=True)
    except MalformedDnsQuery as error:
        return error.response


@given(st.binary(max_size=600))
def test_arbitrary_bytes_are_answered_or_ignored(data: bytes) -> None:
    assert respond(data)[:2] in (b"", data[:2])


@given(st.binary(max_size=100), st.binary(max_size=100))
def test_response_matching_never_raises(asked: bytes, answered: bytes) -> None:
    assert dns_wire.is_response_to(query("a.b") + asked, query("a.b")[:2] + answered) in (True, False)


def test_response_packet_gets_no_reply() -> None:
    with pytest.raises(MalformedDnsQuery) as caught:
        dns_wire.parse_dns_query(query("a", flags=0x8180))
    assert caught.value.response == b""


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (query("a", flags=0x2800), NOTIMP),
        (query("a")[:-3], FORMERR),
        (struct.pack(">6H", 7, 0, 2, 0, 0, 0), FORMERR),
        (struct.pack(">6H", 7, 0, 1, 0, 0, 0) + b"\xc0\x0c\0\1\0\1", FORMERR),
        (query("a")[:-2] + b"\0\3", NOTIMP),
        (query(".".join(["x" * 60] * 5)), FORMERR),
    ],
)
def test_malformed_query_gets_an_error_code(data: bytes, code: int) -> None:
    with pytest.raises(MalformedDnsQuery) as caught:
        dns_wire.parse_dns_query(data)
    assert caught.value.response[3] & 15 == code


def test_a_dot_inside_a_label_is_not_two_labels() -> None:
    data = struct.pack(">6H", 7, 0, 1, 0, 0, 0) + b"\x03a.b\0\0\1\0\1"
    assert dns_wire.parse_dns_query(data).name == "a\\.b"


def test_oversized_udp_response_is_truncated_and_flagged() -> None:
    plain = dns_wire.parse_dns_query(query("many"))
    edns = dns_wire.parse_dns_query(query("many", tail=b"\0" + struct.pack(">HHIH", 41, 1232, 0, 0), extra=1))
    records = [dns_wire.dns_address_record("10.0.0.1")] * 60
    for packet, limit in ((plain, 512), (edns, 1232)):
        response = dns_wire.build_dns_response(packet, records, ttl=1, udp=True)
        assert len(response) <= limit
        assert bool(response[2] & 2) == (limit == 512)
    assert not dns_wire.build_dns_response(plain, records, ttl=1, udp=False)[2] & 2
    assert edns.limit == 1232


@pytest.mark.parametrize("address", ["172.17.0.2", "fd00::12:3"])
def test_reverse_names(address: str) -> None:
    assert dns_wire.parse_reverse_dns_name(ip_address(address).reverse_pointer) == address


@pytest.mark.parametrize("name", ["x.in-addr.arpa", "1.2.3.in-addr.arpa", "999.1.1.1.in-addr.arpa", "web", "ip6.arpa"])
def test_invalid_reverse_name_yields_no_address(name: str) -> None:
    assert dns_wire.parse_reverse_dns_name(name) is None


def test_response_must_match_query_id_and_name() -> None:
    packet = query("a.test")
    good = dns_wire.build_dns_response(dns_wire.parse_dns_query(packet), [], ttl=1, udp=True)
    assert dns_wire.is_response_to(packet, good)
    assert not dns_wire.is_response_to(packet, b"\0\0" + good[2:])
    assert not dns_wire.is_response_to(packet, packet), "a query is not a response"
    other = dns_wire.build_dns_response(dns_wire.parse_dns_query(query("b.test")), [], ttl=1, udp=True)
    assert not dns_wire.is_response_to(packet, other)


def test_ptr_record_truncates_long_labels() -> None:
    assert dns_wire.ptr_record("a.net") == (PTR, b"\x01a\x03net\0")
    assert len(dns_wire.ptr_record("x" * 300)[1]) == 65


NET, OTHER = NetworkDnsZone("n1", "net", [("10.0.0.0", 24), ("fd00::", 64)]), NetworkDnsZone("n2", "other")


def endpoint(address: str, *names: str, network: str = "n1") -> NetworkEndpoint:
    return NetworkEndpoint(
        network_id=network, endpoint_id="e", interface="eth0", host_interface="v", mac="", ipv4=address,
        dns_names=list(names),
    )  # fmt: skip


class SyncedNames:
    """A resolver's name table that applies incremental updates and checks them against a full resync."""

    def __init__(self) -> None:
        self.table, self._names = DnsNameTable(), DnsRecordStore()

    @property
    def names(self) -> DnsRecordStore:
        self._apply_changes(self._names, self.table.pop_changes())
        resynced = DnsRecordStore()
        resynced.begin_replace()
        self._apply_changes(resynced, self.table.pop_full_state())
        resynced.commit_replace()
        for network, kinds in resynced._networks.items():
            for kind, values in kinds.items():
                assert self._names._networks[network][kind] == values
        return self._names

    def _apply_changes(self, names: DnsRecordStore, changes: RecordChanges) -> None:
        for network, kinds in changes.items():
            for kind, changed in kinds.items():
                names.apply_changes(network, kind, changed)


def test_names_track_added_and_removed_endpoints() -> None:
    synced = SyncedNames()
    first, second = endpoint("10.0.0.2/24", "one", "shared"), endpoint("10.0.0.3/24", "two", "shared")
    synced.table.add("c1", first)
    synced.table.add("c2", second)
    assert synced.names.resolve("shared", [NET]) == ["10.0.0.2", "10.0.0.3"]
    assert synced.names.resolve("one.net", [NET]) == ["10.0.0.2"]
    assert synced.names.resolve("one.other", [NET, OTHER]) is None
    assert synced.names.resolve("one", [OTHER]) is None
    assert synced.names.reverse_lookup("10.0.0.3", [NET]) == "two.net"
    synced.table.remove("c1", first)
    synced.table.remove("c1", first)
    assert synced.names.resolve("shared", [NET]) == ["10.0.0.3"]
    assert synced.names.resolve("one", [NET]) is None
    assert synced.names.reverse_lookup("10.0.0.2", [NET]) is None


def web_endpoint(*backends: Backend, **fields: object) -> ServiceEndpoint:
    return ServiceEndpoint(service_id="s", service_name="Web", network_id="n1", backends=[*backends], **fields)  # type: ignore[arg-type]


BACKENDS = (
    Backend(task_id="t1", slot=1, container_name="web.1.t1", address="10.0.0.5", address6="fd00::5", aliases=["first"]),
    Backend(task_id="t2", slot=2, address="10.0.0.6", ready=False),
)


@pytest.mark.parametrize("vip", ["10.0.0.2", ""])
def test_task_resolves_its_service_to_itself_before_it_is_ready(vip: str) -> None:
    synced = SyncedNames()
    synced.table.add("c2", endpoint("10.0.0.6/24", "c2"))
    synced.table.set_services([web_endpoint(BACKENDS[1], vip=vip, aliases=["www"])])
    for name in ("web", "www", "www.net"):
        addresses = synced.names.resolve(name, [NET])
        assert addresses is not None
        assert synced.names.prefer_own_address(name, addresses, [NET], "Web", "c2") == ["10.0.0.6"]
        assert synced.names.prefer_own_address(name, addresses, [NET], "other", "c2") == addresses


def test_one_of_several_replicas_resolves_its_service_to_the_vip() -> None:
    synced = SyncedNames()
    synced.table.add("c2", endpoint("10.0.0.6/24", "c2"))
    synced.table.set_services([web_endpoint(*BACKENDS, vip="10.0.0.2")])
    assert synced.names.prefer_own_address("web", ["10.0.0.2"], [NET], "Web", "c2") == ["10.0.0.2"]


def test_service_names() -> None:
    synced = SyncedNames()
    synced.table.set_services([web_endpoint(*BACKENDS, vip="10.0.0.2", aliases=["www"])])
    task_addresses = ["10.0.0.5", "fd00::5"]
    expected = {
        "web": ["10.0.0.2"], "www": ["10.0.0.2"], "tasks.web": task_addresses, "1.web": task_addresses,
        "1.www": task_addresses, "web.1.t1": task_addresses, "first": task_addresses, "web.net": ["10.0.0.2"],
    }  # fmt: skip
    for name, addresses in expected.items():
        assert synced.names.resolve(name, [NET]) == addresses, name
    assert synced.names.resolve("2.web", [NET]) is None
    assert synced.names.is_vip("10.0.0.2", [NET])
    assert synced.names.resolve("tasks.www", [NET]) == task_addresses
    owners = {"10.0.0.2": "Web.net", "10.0.0.5": "web.1.t1.net", "fd00::5": "web.1.t1.net", "10.0.0.6": "2.Web.net"}
    assert {address: synced.names.reverse_lookup(address, [NET]) for address in owners} == owners
    synced.table.set_services([])
    assert synced.names.resolve("web", [NET]) is None
    assert not synced.names.is_vip("10.0.0.2", [NET])


def test_shared_alias_resolves_to_the_service_of_the_own_stack() -> None:
    def database(stack: str, network: str, *addresses: str) -> ServiceEndpoint:
        return ServiceEndpoint(
            service_id=stack,
            service_name=f"{stack}_db",
            network_id=network,
            aliases=["db"],
            stack=stack,
            exposed=[PortConfig(target_port=5432, protocol="tcp")],
            backends=[Backend(task_id=a, node_id="n", slot=1, address=a, ready=True) for a in addresses],
        )

    synced, zones = SyncedNames(), [NET, OTHER]
    synced.table.set_services(
        [database("Shop", "n2", "10.0.1.5"), database("blog", "n1", "10.0.0.5"), database("new", "n1")]
    )
    for name in ("db", "tasks.db", "1.db"):
        assert synced.names.resolve(name, zones, "Shop") == ["10.0.1.5"]
        assert synced.names.resolve(name, zones, "wiki") == ["10.0.0.5", "10.0.1.5"]
    assert synced.names.srv_targets("_5432._tcp.db", zones, "Shop") == [(5432, "1.Shop_db.other")]
    assert synced.names.resolve("blog_db", zones, "Shop") == ["10.0.0.5"]
    assert synced.names.resolve("db", zones, "new") == [], (
        "a service without ready tasks must not fall back to another stack"
    )


def test_stack_aliases_resolve_only_within_their_stack() -> None:
    def database(stack: str, address: str, **names: object) -> ServiceEndpoint:
        return ServiceEndpoint(
            service_id=stack,
            service_name=f"{stack}_db",
            network_id="n1",
            stack=stack,
            exposed=[PortConfig(target_port=5432, protocol="tcp")],
            backends=[Backend(task_id=address, node_id="n", slot=1, address=address)],
            **names,
        )

    synced = SyncedNames()
    production = database("shop", "10.0.0.5", aliases=["db"])
    synced.table.set_services([production, database("shop-pr-1", "10.0.0.6", stack_aliases=("db", "cache"))])
    for name in ("db", "tasks.db", "1.db"):
        assert synced.names.resolve(name, [NET], "shop-pr-1") == ["10.0.0.6"]
        assert synced.names.resolve(name, [NET], "shop") == synced.names.resolve(name, [NET]) == ["10.0.0.5"]
    assert synced.names.srv_targets("_5432._tcp.db", [NET], "shop-pr-1") == [(5432, "1.shop-pr-1_db.net")]
    assert synced.names.srv_targets("_5432._tcp.db", [NET]) == [(5432, "1.shop_db.net")]
    assert synced.names.resolve("cache", [NET], "shop") is None
    assert synced.names.resolve("shop-pr-1_db", [NET], "shop") == ["10.0.0.6"]


def test_task_names_resolve_before_the_task_is_ready() -> None:
    """The slot name resolves to a starting task only if no other task in that slot is ready."""
    synced = SyncedNames()
    starting = Backend(task_id="t2", slot=2, container_name="web.2.t2", address="10.0.0.6", ready=False, started=True)
    replacement = Backend(
        task_id="t3", slot=1, container_name="web.1.t3", address="10.0.0.7", ready=False, started=True
    )
    synced.table.set_services([web_endpoint(*BACKENDS[:1], starting, replacement)])
    assert synced.names.resolve("2.web", [NET]) == synced.names.resolve("web.2.t2", [NET]) == ["10.0.0.6"]
    assert synced.names.resolve("1.web", [NET]) == synced.names.resolve("tasks.web", [NET]) == ["10.0.0.5", "fd00::5"]


def test_srv_records_resolve_by_port_name_and_number() -> None:
    synced = SyncedNames()
    synced.table.set_services(
        [web_endpoint(*BACKENDS, exposed=[PortConfig(name="http", protocol="tcp", target_port=80)])]
    )
    for name in ("_http._tcp.web", "_80._tcp.web", "_http._tcp.web.net"):
        assert synced.names.srv_targets(name, [NET]) == [(80, "web.1.t1.net")], name
    assert synced.names.srv_targets("_http._udp.web", [NET]) is None


@pytest.mark.parametrize("name", ["tasks.web", "tasks.nobody", "3.web", "_x._tcp.web", "tasks.web.net"])
def test_service_only_names_are_not_forwarded_upstream(name: str) -> None:
    synced = SyncedNames()
    synced.table.set_services([web_endpoint()])
    assert synced.names.is_reserved_name(name, [NET])


@pytest.mark.parametrize("name", ["nobody", "3.nobody", "example.test", "tasks.example.test", "other.net", "cash.app"])
def test_other_names_may_be_forwarded_upstream(name: str) -> None:
    synced = SyncedNames()
    synced.table.set_services([web_endpoint()])
    assert not synced.names.is_reserved_name(name, [NET])


def test_addresses_of_a_network_are_known_by_its_subnets() -> None:
    for address in ("10.0.0.0", "10.0.0.255", "fd00::1:2"):
        assert DnsRecordStore().is_in_subnets(address, [NET]), address
    for address in ("10.0.1.0", "9.255.255.255", "fd01::1"):
        assert not DnsRecordStore().is_in_subnets(address, [NET]), address


def test_attached_containers_on_other_nodes_resolve() -> None:
    synced = SyncedNames()
    attached = Peer(network_id="n1", node_id="x", host="h", addresses=["10.0.0.9"], names=["Guest", "alias"])
    synced.table.set_remote_containers([attached, Peer(network_id="n1", node_id="x", host="h", addresses=["10.0.0.8"])])
    synced.table.add("c1", endpoint("10.0.0.2/24", "alias"))
    assert synced.names.resolve("guest", [NET]) == ["10.0.0.9"]
    assert synced.names.resolve("alias", [NET]) == ["10.0.0.2", "10.0.0.9"]
    assert synced.names.reverse_lookup("10.0.0.9", [NET]) == "Guest.net"
    synced.table.set_remote_containers([])
    assert synced.names.resolve("guest", [NET]) is None
    assert synced.names.resolve("alias", [NET]) == ["10.0.0.2"]


def test_a_service_without_ready_tasks_is_known_but_empty() -> None:
    synced = SyncedNames()
    synced.table.set_services([ServiceEndpoint(service_id="s", service_name="web", network_id="n1")])
    assert synced.names.resolve("web", [NET]) == []


def test_query_defaults() -> None:
    assert DnsQuery(1, 0, "a", A, b"").limit == dns_wire.UDP_LIMIT


@pytest.mark.parametrize(
    ("label", "confined", "hostname", "resolves_to_task"),
    [
        (SHARED_LABEL, True, "driver", False),
        (SHARED_LABEL, True, "db", False),
        (SHARED_LABEL, True, "Shop_DB", False),
        (SHARED_LABEL, True, "cache", False),
        (SHARED_LABEL, False, "driver", True),
        (SHARED_LABEL, False, "db", True),
        ("other", True, "db", True),
    ],
)
def test_node_publishes_task_hostname_unless_it_is_confined_on_a_shared_network(
    label: str, confined: bool, hostname: str, resolves_to_task: bool
) -> None:
    ipam = IPAM(config=[IPAMPool(subnet="10.0.1.0/24", gateway="10.0.1.1")])
    model = Network(id="n" * 25, spec=NetworkSpec(name="infra", driver="overlay", labels={label: ""}), ipam=ipam)
    zones = [NetworkDnsZone(model.id, "infra")]
    sandbox = NetworkSandboxSpec(container_id="c" * 64, name="job", hostname=hostname, assigned=True, confined=confined)
    allocated = LiveNetwork(model, cluster=True).allocate_endpoint(sandbox, EndpointSettings(), set())
    address = allocated.ipv4.partition("/")[0]
    synced = SyncedNames()

    def resolve(stack: str = "blog") -> list[str]:
        names = synced.names
        assert names.checksums() == synced.table.checksums()
        return names.resolve(hostname.lower(), zones, stack) or []

    synced.table.add("c", allocated, "staging")
    assert resolve("staging") == [address]

    other = ServiceEndpoint(service_id="a", service_name="shop_db", network_id=model.id, stack="shop", aliases=["db"])
    own = ServiceEndpoint(
        service_id="b", service_name="staging_cache", network_id=model.id, stack="staging", stack_aliases=("cache",)
    )
    synced.table.set_services([other, own])
    assert (address in resolve()) == resolves_to_task
    assert (address in resolve("staging")) == (hostname != "cache")

    synced.table.remove("c", allocated, "staging")
    assert not resolve()
    assert not resolve("staging")
