"""Parses and validates network specs and driver options.

Only local networks are validated here. The control plane has already validated overlay networks, so their unknown options are
ignored.
"""

from __future__ import annotations

import re
from ipaddress import IPv4Address, ip_address

import msgspec

from common import limits
from common.errors import Forbidden, InvalidArgument, NotAcceptable, NotFound, Unsupported
from common.ids import check_name
from common.model import Network, NetworkSpec
from common.model.container import EndpointSettings
from common.net.mtu import MTU_OPTION, MTU_OPTION_ALIAS, configured_mtu
from common.reasons import ErrorCode
from common.text.booleans import parse_bool

PREDEFINED = {"bridge": "bridge", "host": "host", "none": "null"}  # name → driver
DEFAULT_BRIDGE = "com.docker.network.bridge.default_bridge"
BRIDGE_NAME = "com.docker.network.bridge.name"
ICC = "com.docker.network.bridge.enable_icc"
MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
HOST_BINDING = "com.docker.network.bridge.host_binding_ipv4"
SPOOFING = "shoal.bridge.allow_spoofing"
INTERFACE_PREFIX = "com.docker.network.container_iface_prefix"
IFNAME = "com.docker.network.endpoint.ifname"
SYSCTLS = "com.docker.network.endpoint.sysctls"

PARENT, MACVLAN_MODE = "parent", "macvlan_mode"
MACVLAN_MODES = {"private": 1, "vepa": 2, "bridge": 4, "passthru": 8}  # kernel constants
BRIDGE_MTU, OVERLAY_MTU = 1500, 1450  # the overlay default applies on a standalone node
_INTERFACE = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
_MAC = re.compile(r"([0-9a-fA-F]{2}[:-]){5}[0-9a-fA-F]{2}")
_BRIDGE_OPTIONS = {BRIDGE_NAME, ICC, MASQUERADE, HOST_BINDING, MTU_OPTION, MTU_OPTION_ALIAS, INTERFACE_PREFIX, SPOOFING}


class BridgeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a network's parsed driver options.

    `interface` is the bridge's name on the host. `spoofing` allows containers to use addresses that were not assigned to them.
    """

    interface: str
    icc: bool = True
    masquerade: bool = True
    spoofing: bool = False
    host_binding: str = ""
    mtu: int = BRIDGE_MTU
    prefix: str = "eth"


def parse_bridge_options(network: Network) -> BridgeOptions:
    """Parse the network's driver options. Raises InvalidArgument or Unsupported."""
    options = network.spec.options
    overlay = network.spec.driver != "bridge"
    if not overlay:
        for name in options:
            if name not in _BRIDGE_OPTIONS and name != DEFAULT_BRIDGE:
                raise Unsupported(
                    f"network option {name!r} is not supported by the bridge driver", ("network", network.id)
                )
    return BridgeOptions(
        interface=validate_interface_name(options.get(BRIDGE_NAME) or f"br-{network.id[:12]}"),
        icc=_parse_bool_option(options, ICC, True),
        masquerade=_parse_bool_option(options, MASQUERADE, True),
        spoofing=not overlay and _parse_bool_option(options, SPOOFING, False),
        host_binding=_parse_ipv4_option(options, HOST_BINDING),
        mtu=configured_mtu(options) or (OVERLAY_MTU if overlay else BRIDGE_MTU),
        prefix=validate_interface_name(options.get(INTERFACE_PREFIX) or "eth", max_length=12),
    )


def check_network_spec(spec: NetworkSpec) -> None:
    """Reject a spec that this node cannot create. Raises InvalidArgument, Forbidden, NotFound, NotAcceptable or Unsupported."""
    # As in Docker, a name may contain inner spaces.
    check_name("network", spec.name if spec.name.endswith(" ") else spec.name.replace(" ", "-"))
    limits.check_label_limits(spec.labels)
    if spec.name in PREDEFINED:
        raise Forbidden(f"operation is not permitted on predefined {spec.name} network", ("network", spec.name))
    if spec.driver in ("host", "null"):
        raise Forbidden(f"only one instance of {spec.driver!r} network is allowed", ("network", spec.name))
    if spec.driver == "overlay" or spec.scope == "swarm":
        raise NotAcceptable(
            "cannot create an overlay network: this node is not a swarm manager", code=ErrorCode.NOT_A_MANAGER
        )
    if spec.driver not in ("", "bridge", "macvlan"):
        raise NotFound(
            f"network driver {spec.driver!r} not found: supported drivers are bridge, macvlan, host, none and overlay"
        )
    if spec.driver == "macvlan":
        _check_macvlan(spec)
    if spec.scope not in ("", "local"):
        raise InvalidArgument(f"invalid scope {spec.scope!r} for a local network: use 'local'")
    if spec.config_only or (spec.config_from or {}).get("Network"):
        raise Unsupported("config-only networks are not supported")
    if spec.ingress:
        raise InvalidArgument("an ingress network requires the overlay driver")


def _check_macvlan(spec: NetworkSpec) -> None:
    for name in spec.options:
        if name not in (PARENT, MACVLAN_MODE, MTU_OPTION, MTU_OPTION_ALIAS):
            raise Unsupported(f"network option {name!r} is not supported by the macvlan driver")
    if not spec.options.get(PARENT):
        raise InvalidArgument("a macvlan network requires a parent interface, such as --opt parent=eth0")
    validate_interface_name(spec.options[PARENT])
    if (mode := spec.options.get(MACVLAN_MODE) or "bridge") not in MACVLAN_MODES:
        raise InvalidArgument(f"invalid macvlan mode {mode!r}: must be one of {', '.join(MACVLAN_MODES)}")


def enabled_ip_versions(spec: NetworkSpec) -> set[int]:
    """Return the enabled IP versions. An IPv6 subnet enables IPv6 by default. Raises InvalidArgument if none is enabled."""
    pools = spec.ipam.config if spec.ipam else ()
    ipv6 = any(":" in pool.subnet for pool in pools) if spec.enable_ipv6 is None else spec.enable_ipv6
    versions = {version for version, on in ((4, spec.enable_ipv4 is not False), (6, ipv6)) if on}
    if not versions:
        raise InvalidArgument("IPv4 or IPv6 must be enabled", ("network", spec.name))
    return versions


def validate_interface_name(name: str, max_length: int = 15) -> str:
    if len(name) > max_length or not _INTERFACE.fullmatch(name):
        raise InvalidArgument(
            f"invalid interface name {name!r}: must be at most {max_length} characters from a-z, A-Z, 0-9, '_', '.' and '-'"
        )
    return name


def check_endpoint_settings(settings: EndpointSettings) -> None:
    """Validate the endpoint settings that do not depend on the network. Raises InvalidArgument or Unsupported."""
    for text in settings.links or ():
        parse_container_link(text)
    for text in settings.ipam_config.link_local_ips if settings.ipam_config else ():
        _check_link_local(text)
    if settings.mac_address and not _MAC.fullmatch(settings.mac_address):
        raise InvalidArgument(f"invalid MAC address {settings.mac_address!r}")
    parse_endpoint_options(settings.driver_opts)


def _check_link_local(text: str) -> None:
    try:
        if ip_address(text).is_link_local:
            return
    except ValueError:
        pass
    raise InvalidArgument(f"invalid link-local IP address: {text!r}: must be in 169.254.0.0/16 or fe80::/64")


def parse_container_link(text: str) -> tuple[str, str]:
    """Parse "db:database", "db" or the `docker inspect` form "/db:/web/database" into (container, alias). Raises InvalidArgument."""
    name, _, alias = text.partition(":")
    name, alias = name.removeprefix("/"), (alias or name).rpartition("/")[2]
    if not name or not alias or any(c.isspace() or c == ":" for c in name + alias):
        raise InvalidArgument(f"bad format for links: {text!r}: expected container:alias")
    return name, alias


def parse_endpoint_options(options: dict[str, str] | None) -> tuple[str, dict[str, str]]:
    """Return the requested interface name (or "") and the sysctls, keyed by their path under /proc/sys.

    Paths contain IFNAME as a placeholder for the interface name. As in Docker, other drivers' options are ignored.
    """
    name, sysctls = "", {}
    for key, value in (options or {}).items():
        if key == IFNAME:
            name = validate_interface_name(value)
        elif key == SYSCTLS:
            sysctls = dict(_parse_sysctl(part) for part in value.split(",") if part)
    return name, sysctls


def _parse_sysctl(text: str) -> tuple[str, str]:
    key, equals, value = text.strip().partition("=")
    parts = key.split(".")
    if not equals or len(parts) != 5 or parts[0] != "net" or parts[3] != "IFNAME" or not _is_safe_sysctl_path(parts):
        raise InvalidArgument(
            f"invalid endpoint sysctl {text!r}: expected the form net.ipv4.conf.IFNAME.log_martians=1"
        )
    return "/".join(parts), value


def _is_safe_sysctl_path(parts: list[str]) -> bool:
    return all(re.fullmatch(r"[a-zA-Z0-9_]+", part) for part in parts)


def _parse_bool_option(options: dict[str, str], name: str, default: bool) -> bool:
    text = options.get(name, "")
    flag = parse_bool(text, empty=default)
    if flag is None:
        raise InvalidArgument(f"invalid value {text!r} for network option {name!r}: must be true or false")
    return flag


def _parse_ipv4_option(options: dict[str, str], name: str) -> str:
    """Parse an IPv4 address option. Return "" if it is unset or 0.0.0.0."""
    text = options.get(name, "")
    try:
        address = IPv4Address(text or "0.0.0.0")
    except ValueError:
        raise InvalidArgument(f"invalid value {text!r} for network option {name!r}: must be an IPv4 address") from None
    return "" if address.is_unspecified else str(address)
