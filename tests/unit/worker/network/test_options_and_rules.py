"""Tests network option parsing, containers' resolv.conf and hosts entries, and generated nftables rules."""

import pytest

from common.errors import InvalidArgument, NotAcceptable, NotFound, Unsupported
from common.model import IPAM, IPAMPool, Network, NetworkSpec
from common.model.service import PortConfig
from common.net.mtu import MTU_OPTION
from common.protocol.wire import Backend, ServiceEndpoint
from worker.network.base import PortMapping
from worker.network.firewall.port_mapping import build_port_bindings, build_port_forwards
from worker.network.model import options
from worker.network.names import files
from worker.network.names.files import ResolvConf
from worker.network.services import balance
from worker.network.services.balance import IngressMesh, nft_port_frontend, nft_vip_frontend
from worker.network.services.service_ports import HealthPortStatus, ProxyProtocolPort, plan_published_ports
from worker.network.services.vip_plan import vips_by_network

HOST = ResolvConf(("127.0.0.53", "192.0.2.1"), ("example.test",), ("edns0",))


def network(**given: str) -> Network:
    return Network(id="0123456789abcdef", spec=NetworkSpec(name="net", options=given))


def test_bridge_options() -> None:
    bridge = options.parse_bridge_options(network())
    assert (bridge.interface, bridge.mtu, bridge.icc, bridge.masquerade) == ("br-0123456789ab", 1500, True, True)
    bridge = options.parse_bridge_options(
        network(**{options.BRIDGE_NAME: "lan0", options.ICC: "false", MTU_OPTION: "9000"})
    )
    assert (bridge.interface, bridge.mtu, bridge.icc) == ("lan0", 9000, False)
    assert not bridge.spoofing
    assert options.parse_bridge_options(network(mtu="1300")).mtu == 1300
    assert options.parse_bridge_options(network(**{options.SPOOFING: "true"})).spoofing


@pytest.mark.parametrize(
    ("name", "value"),
    [
        (MTU_OPTION, "9"), (MTU_OPTION, "many"), (options.ICC, "perhaps"), (options.BRIDGE_NAME, "far-too-long-a-name"),
        (options.BRIDGE_NAME, "a/b"), (options.HOST_BINDING, "::1"), (options.INTERFACE_PREFIX, "../../x"),
    ],
)  # fmt: skip
def test_bad_values_of_options(name: str, value: str) -> None:
    with pytest.raises(InvalidArgument):
        options.parse_bridge_options(network(**{name: value}))


def test_unknown_options_are_refused() -> None:
    with pytest.raises(Unsupported, match="'parent' is not supported"):
        options.parse_bridge_options(network(parent="eth0"))


@pytest.mark.parametrize(
    ("spec", "error"),
    [
        (NetworkSpec(name="a "), InvalidArgument),
        (NetworkSpec(name="a", driver="ipvlan"), NotFound),
        (NetworkSpec(name="a", driver="overlay"), NotAcceptable),
        (NetworkSpec(name="a", scope="global"), InvalidArgument),
        (NetworkSpec(name="a", config_only=True), Unsupported),
        (NetworkSpec(name="a", config_from={"Network": "b"}), Unsupported),
        (NetworkSpec(name="a", ingress=True), InvalidArgument),
    ],
)
def test_specs_that_are_refused(spec: NetworkSpec, error: type[Exception]) -> None:
    with pytest.raises(error):
        options.check_network_spec(spec)


def test_ip_versions() -> None:
    assert options.enabled_ip_versions(NetworkSpec(name="a")) == {4}
    assert options.enabled_ip_versions(NetworkSpec(name="a", enable_ipv4=False, enable_ipv6=True)) == {6}
    subnets = IPAM(config=[IPAMPool(subnet="10.1.0.0/24"), IPAMPool(subnet="fd01::/64")])
    assert options.enabled_ip_versions(NetworkSpec(name="a", ipam=subnets)) == {4, 6}
    assert options.enabled_ip_versions(NetworkSpec(name="a", ipam=subnets, enable_ipv6=False)) == {4}
    with pytest.raises(InvalidArgument):
        options.enabled_ip_versions(NetworkSpec(name="a", enable_ipv4=False))


@pytest.mark.parametrize(
    "text", ["net.ipv4.conf.eth0.x=1", "kernel.x=1", "net.ipv4.conf.IFNAME.x", "net.a/b.conf.IFNAME.x=1"]
)
def test_bad_endpoint_sysctls(text: str) -> None:
    with pytest.raises(InvalidArgument, match="endpoint sysctl"):
        options.parse_endpoint_options({options.SYSCTLS: text})


def test_resolv_conf_with_and_without_the_embedded_resolver() -> None:
    assert (
        files.render_resolv_conf(files.without_loopback_servers(HOST))
        == "nameserver 192.0.2.1\nsearch example.test\noptions edns0\n"
    )
    expected = "nameserver 127.0.0.11\nsearch example.test\noptions edns0 ndots:0\n"
    assert files.render_resolv_conf(files.with_embedded_dns(HOST)) == expected
    assert "ndots:0" not in files.render_resolv_conf(files.with_embedded_dns(ResolvConf(options=("ndots:3",))))


def test_container_dns_settings_override_the_hosts() -> None:
    merged = files.apply_dns_overrides(HOST, dns=["192.0.2.9"], search=["."], options=["rotate"])
    assert merged == ResolvConf(("192.0.2.9",), (), ("rotate",))
    assert files.apply_dns_overrides(HOST, dns=[], search=[], options=[]) == HOST


def test_reading_resolv_conf() -> None:
    text = "# c\nnameserver 192.0.2.1 # x\nsearch a b\noptions x y\noptions z\nnameserver\n"
    assert files.parse_resolv_conf(text) == ResolvConf(("192.0.2.1",), ("a", "b"), ("x", "y", "z"))


@pytest.mark.parametrize("text", ["db", "db:", ":192.0.2.1", "d b:192.0.2.1", "db:name", "db\n:192.0.2.1"])
def test_bad_extra_hosts(text: str) -> None:
    with pytest.raises(InvalidArgument, match="bad format for add-host"):
        files.parse_extra_host(text)


def test_extra_hosts() -> None:
    assert files.parse_extra_host("six:[2001:db8::1]") == ("six", "2001:db8::1")
    assert files.parse_extra_host("six=2001:db8::1") == ("six", "2001:db8::1")


def test_published_ports_are_selected_by_ip_version() -> None:
    ports = [
        PortMapping(protocol="tcp", container_port=80, host_port=8080),
        PortMapping(protocol="tcp", container_port=80, host_port=8081, host_ip="0.0.0.0"),
        PortMapping(protocol="udp", container_port=53, host_port=53, host_ip="2001:db8::1"),
    ]
    ipv4_only = build_port_forwards(ports, {4: "10.0.0.2"})
    assert [(p.host_port, p.host_ip, p.version) for p in ipv4_only] == [(8080, "", 4), (8081, "", 4)]
    dual_stack = build_port_forwards(ports, {4: "10.0.0.2", 6: "fd00::2"})
    assert [(p.host_port, p.version) for p in dual_stack] == [(8080, 4), (8080, 6), (8081, 4), (53, 6)]
    bindings = build_port_bindings(ports, {4: "10.0.0.2"})
    assert [(b.host_ip, b.host_port) for b in bindings["80/tcp"] or []] == [("0.0.0.0", "8080"), ("0.0.0.0", "8081")]
    assert bindings["53/udp"] is None


def test_only_changed_frontends_are_reprogrammed() -> None:
    web, db = nft_port_frontend("tcp", 80), nft_vip_frontend("10.0.0.2")
    before = {web: ("10.0.0.5 . 80",), db: ("10.0.0.6",)}
    assert balance.nft_frontend_update_script("t", before, dict(before)) == ""
    script = balance.nft_frontend_update_script(
        "t", before, {web: ("10.0.0.5 . 80", "10.0.0.7 . 80"), db: ("10.0.0.6",)}
    )
    assert script.splitlines() == [
        "add chain inet t p_tcp_80",
        "flush chain inet t p_tcp_80",
        "add rule inet t p_tcp_80 meta nfproto ipv4 meta l4proto tcp "
        "dnat ip to numgen inc mod 2 map { 0 : 10.0.0.5 . 80, 1 : 10.0.0.7 . 80 }",
        "add rule inet t p_tcp_80 meta nfproto ipv4 meta l4proto tcp dnat ip to 10.0.0.5:80",
    ]
    assert balance.removed_backend_addresses(before, {web: ("10.0.0.9 . 80",)}) == {"10.0.0.5", "10.0.0.6"}


def test_frontends_without_backends_are_marked_dead_or_closed() -> None:
    vip, port = nft_vip_frontend("10.0.0.2"), nft_port_frontend("udp", 53)
    emptied = balance.nft_frontend_update_script("t", {vip: ("10.0.0.6",)}, {vip: ()})
    assert "add element inet t dead4 { 10.0.0.2 }" in emptied
    assert "delete element inet t vips4 { 10.0.0.2 }" in emptied
    assert balance.nft_frontend_update_script("t", {vip: ()}, {}) == "delete element inet t dead4 { 10.0.0.2 }\n"
    assert balance.nft_frontend_update_script("t", {}, {port: ()}) == "add element inet t closed { udp . 53 }\n"


def test_ingress_ports_route_to_ready_reachable_backends() -> None:
    ports = [
        PortConfig(target_port=80, published_port=8080),
        PortConfig(target_port=81, published_port=8081, publish_mode="host"),
    ]
    backends = [Backend(task_id="a", address="10.0.0.6"), Backend(task_id="b", address="10.0.0.5", ready=True),
                Backend(task_id="c", address="10.0.0.7", ready=False)]  # fmt: skip
    endpoint = ServiceEndpoint(service_id="s", service_name="s", network_id="n", ports=ports, backends=backends)
    full_mesh = IngressMesh(interface="br-x", host_addresses=("10.0.0.2",))
    assert plan_published_ports([endpoint], full_mesh).frontends == {
        nft_port_frontend("tcp", 8080): ("10.0.0.5 . 80", "10.0.0.6 . 80")
    }
    local_only = IngressMesh(local_tasks=frozenset({"10.0.0.5"}), no_snat_tasks=frozenset({"10.0.0.5"}))
    assert plan_published_ports([endpoint], local_only).frontends == {
        nft_port_frontend("tcp", 8080): ("10.0.0.5 . 80",)
    }
    assert vips_by_network([endpoint]) == {}


def test_ports_with_local_policy_or_proxy_protocol() -> None:
    ports = [
        PortConfig(target_port=80, published_port=8080, policy="local", health_port=8090),
        PortConfig(target_port=81, published_port=8081, proxy_protocol="v2"),
        PortConfig(target_port=82, published_port=8082, proxy_protocol="v1", policy="local", health_port=8092),
    ]
    backends = [Backend(task_id="a", address="10.0.0.6"), Backend(task_id="b", address="10.0.0.5", address6="fd00::5"),
                Backend(task_id="c", address="10.0.0.7", ready=False)]  # fmt: skip
    endpoint = ServiceEndpoint(service_id="s", service_name="web", network_id="n", ports=ports, backends=backends)
    mesh = IngressMesh(
        interface="br-x", host_addresses=("10.0.0.2",), local_tasks=frozenset({"10.0.0.5", "fd00::5", "10.0.0.7"})
    )
    plan = plan_published_ports([endpoint], mesh)
    assert plan.frontends == {nft_port_frontend("tcp", 8080): ("10.0.0.5 . 80", "fd00::5 . 80")}
    assert plan.relays == {
        8081: ProxyProtocolPort("v2", [("10.0.0.5", 81), ("10.0.0.6", 81), ("fd00::5", 81)]),
        8082: ProxyProtocolPort("v1", [("10.0.0.5", 82), ("fd00::5", 82)]),
    }
    assert plan.health == {8090: HealthPortStatus("s", "web", 1), 8092: HealthPortStatus("s", "web", 1)}
    remote_plan = plan_published_ports([endpoint], IngressMesh(interface="br-x", host_addresses=("10.0.0.2",)))
    assert remote_plan.frontends == {nft_port_frontend("tcp", 8080): ()}
    assert remote_plan.health[8090].tasks == 0
