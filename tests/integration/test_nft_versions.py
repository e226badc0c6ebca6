"""Whatever version of nft a machine has, the kernel gets the same rules."""

import struct
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from ipaddress import ip_network
from pathlib import Path

import pytest
from msgspec.structs import replace

from worker.network.firewall import antispoofing, firewall
from worker.network.firewall.firewall import Publication
from worker.network.kernel import expressions as nf
from worker.network.kernel import namespaces, nft
from worker.network.kernel.netlink import NETLINK_NETFILTER, Message, Socket, attribute, attributes, runs
from worker.network.model.live import BridgeRules
from worker.network.model.records import Endpoint
from worker.network.names import dns_sockets
from worker.network.services import balance, return_path
from worker.network.services.balance import Mesh, port_front, vip_front
from worker.network.wireguard import seal

OTHER = Path(__file__).resolve().parents[2] / ".venv/nft"  # packaging/nft
NAME = "shoal_test"
GET_RULES, GET_SETS, GET_ELEMENTS = (10 << 8 | number for number in (7, 10, 13))
GUEST = Endpoint(
    network_id="n",
    endpoint_id="e",
    interface="eth0",
    host_interface="veth1",
    mac="02:42:0a:01:00:02",
    ipv4="10.1.0.2/24",
    ipv6="fd01::2/64",
)


def host_table() -> str:
    wide = BridgeRules("br-1", (ip_network("10.1.0.0/24"), ip_network("fd01::/64")), internal=False, masquerade=True)
    inner = BridgeRules("br-2", (ip_network("10.2.0.0/24"),), internal=True, masquerade=True)
    ports = [
        Publication("tcp", "", 8080, "10.1.0.2", 80, 4),
        Publication("udp", "192.0.2.1", 53, "10.1.0.2", 53, 4),
        Publication("tcp", "", 8080, "fd01::2", 80, 6),
        Publication("sctp", "2001:db8::1", 8080, "fd01::2", 80, 6),
    ]
    networks = "".join(firewall.network_elements(NAME, rules) for rules in (wide, inner))
    hosts = firewall.host_elements(NAME, [("192.0.2.1", 4789), ("2001:db8::1", 4789)])
    return firewall.table(NAME) + networks + hosts + firewall.port_elements(NAME, ports)


def guard() -> str:
    return antispoofing.table(NAME) + antispoofing.elements(NAME, [GUEST])


def service_ports() -> str:
    fronts = {
        port_front("tcp", 80): ("10.0.0.5 . 80", "10.0.0.7 . 80", "fd00::5 . 80", "fd00::6 . 80"),
        port_front("udp", 53): ("10.0.0.5 . 53", "fd00::5 . 53"),
        port_front("tcp", 81): (),
    }
    mesh = Mesh(interface="br-3", own=("10.0.0.2", "fd00::2"), open=frozenset({"10.0.0.5", "fd00::5"}))
    changes = balance.mesh_changes(NAME, Mesh(), mesh) + balance.changes(NAME, {}, fronts)
    return balance.port_table(NAME) + changes


def service_addresses() -> str:
    fronts = {
        vip_front("10.0.0.100"): ("10.0.0.5", "10.0.0.7"),
        vip_front("fd00::100"): ("fd00::5", "fd00::7"),
        vip_front("10.0.0.101"): ("10.0.0.5",),
        vip_front("10.0.0.102"): (),
    }
    return balance.vip_table(NAME) + balance.changes(NAME, {}, fronts)


TEXTS: dict[str, Callable[[], str]] = {
    "the host's": host_table,
    "what containers may send": guard,
    "service ports": service_ports,
    "service addresses": service_addresses,
    "the way back to clients": lambda: return_path._table("lo"),
    "names": lambda: dns_sockets.redirect(1000, 2000),
    "encrypted networks": lambda: seal.table(NAME, "wg0", [(4097, 4789), (4098, 4789), (5000, 4790)]),
}


@pytest.mark.skipif(not OTHER.exists(), reason="packaging/nft has fetched no second version of nft")
@pytest.mark.parametrize("which", TEXTS)
def test_two_versions_compile_alike(which: str) -> None:
    text = TEXTS[which]()
    ours, others = (made_by(apply, text) for apply in (nft.apply_here, apply_other))
    assert any(kind == GET_RULES for kind, *_ in ours)
    assert ours == others


def made_by(apply: Callable[[str], object], text: str) -> list[tuple[object, ...]]:
    """What the kernel has after `text`: rules' expressions and sets' elements."""

    def attempt() -> list[tuple[object, ...]]:
        apply(text)
        return [*kernel()]

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(namespaces.run_in_new, attempt).result()


def apply_other(text: str) -> None:
    libraries = next((OTHER / "usr/lib").glob("*/libnftables.so.1")).parent
    loader = next(libraries.glob("ld-linux*"))
    command = [str(loader), "--library-path", str(libraries), str(OTHER / "usr/sbin/nft"), "-f", "-"]
    subprocess.run(command, input=text.encode(), check=True, timeout=30)


def kernel() -> list[tuple[object, ...]]:
    anything = struct.pack(">BBH", 0, 0, 0)
    found: list[tuple[object, ...]] = []
    with Socket(NETLINK_NETFILTER) as sock:
        for payload in sock.dump(Message(GET_RULES, anything)):
            rule = attributes(payload[4:])
            found.append((GET_RULES, rule[2], rule[4]))
        for payload in [*sock.dump(Message(GET_SETS, anything))]:
            its = attributes(payload[4:])
            wanted = payload[:1] + bytes(3) + attribute(1, its[1]) + attribute(2, its[2])
            elements = {
                (attributes(element).get(1), attributes(element).get(2))  # key and data
                for page in sock.dump(Message(GET_ELEMENTS, wanted))
                for kind, every in runs(page[4:])
                if kind == 3
                for _, element in runs(every)
            }
            found.append((GET_SETS, its[2], its.get(5), elements))
    return found


def test_ports_that_are_guarded_one_by_one_are_as_nft_makes_them() -> None:
    """Their elements go to the kernel without nft."""
    chosen = replace(GUEST, host_interface="veth2", mac="06:00:00:00:00:07", ipv4="10.1.0.3/24", ipv6="")
    gone = replace(chosen, host_interface="veth3", ipv6="fd01::3/64")

    def one_by_one(_: str) -> None:
        with closing(antispoofing.AntiSpoofing(NAME)) as live:
            live.rebuild([])
            live.add([GUEST, gone])
            live.add([chosen])
            live.remove([gone])

    text = antispoofing.table(NAME) + antispoofing.elements(NAME, [GUEST, chosen])
    assert made_by(one_by_one, "") == made_by(nft.apply_here, text)


@pytest.mark.parametrize("wrong", [1, 1000])
def test_a_batch_is_refused_for_its_later_messages_too(wrong: int) -> None:
    right, other = (nf.new_element(nf.BRIDGE, NAME, name, [nf.interface("veth1")]) for name in ("ports", "none"))

    def refused_at_first(text: str) -> None:
        nft.apply_here(text)
        with Socket(NETLINK_NETFILTER) as sock:
            with pytest.raises(FileNotFoundError):
                sock.send_batch(nf.SUBSYSTEM, right, *[other] * wrong)
            with pytest.raises(FileNotFoundError):  # nothing of it was done
                sock.send_batch(nf.SUBSYSTEM, nf.delete_element(nf.BRIDGE, NAME, "ports", [nf.interface("veth1")]))
            sock.send_batch(nf.SUBSYSTEM, right)

    made_by(refused_at_first, antispoofing.table(NAME))
