"""Tests that different versions of nft produce the same rules in the kernel."""

import re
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
from worker.network.firewall.firewall import PortForward
from worker.network.kernel import expressions as nf
from worker.network.kernel import namespaces, nft
from worker.network.kernel.netlink import (
    NETLINK_NETFILTER,
    NetlinkMessage,
    NetlinkSocket,
    iter_netlink_attributes,
    netlink_attribute,
    parse_netlink_attributes,
)
from worker.network.model.live import BridgeFirewallRules
from worker.network.model.records import NetworkEndpoint
from worker.network.names import dns_sockets
from worker.network.services import balance, return_path
from worker.network.services.balance import HELD, IngressMesh, nft_port_frontend, nft_vip_frontend
from worker.network.services.ingress import ingress_table_script
from worker.network.wireguard import leak_guard

OTHER_NFT_DIR = Path(__file__).resolve().parents[3] / ".venv/nft"  # fetched by packaging/nft
TABLE_NAME = "shoal_test"
GET_RULES, GET_SETS, GET_ELEMENTS = (10 << 8 | number for number in (7, 10, 13))
ENDPOINT = NetworkEndpoint(
    network_id="n",
    endpoint_id="e",
    interface="eth0",
    host_interface="veth1",
    mac="02:42:0a:01:00:02",
    ipv4="10.1.0.2/24",
    ipv6="fd01::2/64",
)


def host_table() -> str:
    external = BridgeFirewallRules(
        "br-1", (ip_network("10.1.0.0/24"), ip_network("fd01::/64")), internal=False, masquerade=True
    )
    internal = BridgeFirewallRules("br-2", (ip_network("10.2.0.0/24"),), internal=True, masquerade=True)
    ports = [
        PortForward("tcp", "", 8080, "10.1.0.2", 80, 4),
        PortForward("udp", "192.0.2.1", 53, "10.1.0.2", 53, 4),
        PortForward("tcp", "", 8080, "fd01::2", 80, 6),
        PortForward("sctp", "2001:db8::1", 8080, "fd01::2", 80, 6),
    ]
    networks = "".join(firewall.nft_network_commands(TABLE_NAME, rules) for rules in (external, internal))
    hosts = firewall.nft_blocked_host_commands(TABLE_NAME, [("192.0.2.1", 4789), ("2001:db8::1", 4789)])
    return (
        firewall.firewall_table_script(TABLE_NAME)
        + networks
        + hosts
        + firewall.nft_port_forward_commands(TABLE_NAME, ports)
    )


def antispoofing_table() -> str:
    return antispoofing.antispoofing_table_script(TABLE_NAME) + antispoofing.antispoofing_element_commands(
        TABLE_NAME, [ENDPOINT]
    )


def service_port_table() -> str:
    frontends = {
        nft_port_frontend("tcp", 80): ("10.0.0.5 . 80", "10.0.0.7 . 80", "fd00::5 . 80", "fd00::6 . 80"),
        nft_port_frontend("udp", 53): ("10.0.0.5 . 53", "fd00::5 . 53"),
        nft_port_frontend("tcp", 81): (),
    }
    mesh = IngressMesh(
        interface="br-3", host_addresses=("10.0.0.2", "fd00::2"), no_snat_tasks=frozenset({"10.0.0.5", "fd00::5"})
    )
    return ingress_table_script(frontends, mesh, TABLE_NAME)


def vip_table() -> str:
    frontends = {
        nft_vip_frontend("10.0.0.100"): ("10.0.0.5", "10.0.0.7"),
        nft_vip_frontend("fd00::100"): ("fd00::5", "fd00::7"),
        nft_vip_frontend("10.0.0.101"): ("10.0.0.5",),
        nft_vip_frontend("10.0.0.102"): (),
        nft_vip_frontend("10.0.0.103"): HELD,
    }
    return balance.nft_vip_table_script(TABLE_NAME) + balance.nft_frontend_update_script(TABLE_NAME, {}, frontends)


RULESETS: dict[str, Callable[[], str]] = {
    "host firewall": host_table,
    "anti-spoofing": antispoofing_table,
    "service ports": service_port_table,
    "service VIPs": vip_table,
    "ingress return path": lambda: return_path._table_script("lo"),
    "DNS redirect": lambda: dns_sockets.dns_redirect_nft_script(1000, 2000),
    "encrypted networks": lambda: leak_guard.leak_guard_table_script(
        TABLE_NAME, "wg0", [(4097, 4789), (4098, 4789), (5000, 4790)]
    ),
}


@pytest.mark.skipif(not OTHER_NFT_DIR.exists(), reason="packaging/nft has not fetched a second version of nft")
@pytest.mark.parametrize("ruleset", RULESETS)
def test_two_nft_versions_produce_identical_rules(ruleset: str) -> None:
    text = RULESETS[ruleset]()
    default_state, other_state = (
        kernel_state_after(apply, text) for apply in (nft.apply_nft_script, apply_with_other_nft)
    )
    assert any(kind == GET_RULES for kind, *_ in default_state)
    assert default_state == other_state


@pytest.mark.parametrize("ruleset", RULESETS)
def test_no_concatenation_has_a_raw_payload(ruleset: str) -> None:
    """libnftables 1.0.2, as in Ubuntu 22.04, rejects that."""
    assert not re.search(r"\. @\w+,\d|@\w+,\d+,\d+ \.", RULESETS[ruleset]())


def kernel_state_after(apply: Callable[[str], object], text: str) -> list[tuple[object, ...]]:
    """Apply `text` in a new network namespace, and return the resulting rule expressions and set elements."""

    def attempt() -> list[tuple[object, ...]]:
        apply(text)
        return [*dump_kernel_rules()]

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(namespaces.run_in_temporary_netns, attempt).result()


def apply_with_other_nft(text: str) -> None:
    libraries = next((OTHER_NFT_DIR / "usr/lib").glob("*/libnftables.so.1")).parent
    loader = next(libraries.glob("ld-linux*"))
    command = [str(loader), "--library-path", str(libraries), str(OTHER_NFT_DIR / "usr/sbin/nft"), "-f", "-"]
    subprocess.run(command, input=text.encode(), check=True, timeout=30)


def dump_kernel_rules() -> list[tuple[object, ...]]:
    any_family = struct.pack(">BBH", 0, 0, 0)
    state: list[tuple[object, ...]] = []
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        for payload in sock.dump(NetlinkMessage(GET_RULES, any_family)):
            rule = parse_netlink_attributes(payload[4:])
            state.append((GET_RULES, rule[2], rule[4]))
        for payload in [*sock.dump(NetlinkMessage(GET_SETS, any_family))]:
            set_attributes = parse_netlink_attributes(payload[4:])
            selector = (
                payload[:1]
                + bytes(3)
                + netlink_attribute(1, set_attributes[1])
                + netlink_attribute(2, set_attributes[2])
            )
            elements = {
                (parse_netlink_attributes(element).get(1), parse_netlink_attributes(element).get(2))  # key and data
                for page in sock.dump(NetlinkMessage(GET_ELEMENTS, selector))
                for kind, element_list in iter_netlink_attributes(page[4:])
                if kind == 3
                for _, element in iter_netlink_attributes(element_list)
            }
            state.append((GET_SETS, set_attributes[2], set_attributes.get(5), elements))
    return state


def test_antispoofing_works_if_the_kernel_rejects_mac_rewriting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(antispoofing, "_MAC_REWRITE_RULE", "jump missing")

    def start_and_repair(_: str) -> None:
        with closing(antispoofing.AntiSpoofing(TABLE_NAME)) as live:
            live.rebuild([ENDPOINT])
            table = live.desired_table()
            assert table is not None
            nft.apply_nft_script(table.script)

    text = antispoofing.antispoofing_table_script(TABLE_NAME, rewrite_macs=False)
    text += antispoofing.antispoofing_element_commands(TABLE_NAME, [ENDPOINT])
    assert kernel_state_after(start_and_repair, "") == kernel_state_after(nft.apply_nft_script, text)


def test_incremental_antispoofing_elements_match_nft_output() -> None:
    """Incremental updates are sent over netlink, without running nft."""
    custom = replace(ENDPOINT, host_interface="veth2", mac="06:00:00:00:00:07", ipv4="10.1.0.3/24", ipv6="")
    removed = replace(custom, host_interface="veth3", ipv6="fd01::3/64")

    def one_by_one(_: str) -> None:
        with closing(antispoofing.AntiSpoofing(TABLE_NAME)) as live:
            live.rebuild([])
            live.add([ENDPOINT, removed])
            live.add([custom])
            live.remove([removed])

    text = antispoofing.antispoofing_table_script(TABLE_NAME) + antispoofing.antispoofing_element_commands(
        TABLE_NAME, [ENDPOINT, custom]
    )
    assert kernel_state_after(one_by_one, "") == kernel_state_after(nft.apply_nft_script, text)


@pytest.mark.parametrize("invalid_count", [1, 1000])
def test_batch_fails_atomically_if_a_later_message_fails(invalid_count: int) -> None:
    valid, invalid = (
        nf.nft_new_element(nf.BRIDGE, TABLE_NAME, name, [nf.pack_interface_name("veth1")]) for name in ("ports", "none")
    )

    def refused_at_first(text: str) -> None:
        nft.apply_nft_script(text)
        with NetlinkSocket(NETLINK_NETFILTER) as sock:
            with pytest.raises(FileNotFoundError):
                sock.send_batch(nf.SUBSYSTEM, valid, *[invalid] * invalid_count)
            with pytest.raises(FileNotFoundError):  # the batch was rolled back entirely
                sock.send_batch(
                    nf.SUBSYSTEM,
                    nf.nft_delete_element(nf.BRIDGE, TABLE_NAME, "ports", [nf.pack_interface_name("veth1")]),
                )
            sock.send_batch(nf.SUBSYSTEM, valid)

    kernel_state_after(refused_at_first, antispoofing.antispoofing_table_script(TABLE_NAME))
