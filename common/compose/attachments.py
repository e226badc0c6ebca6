"""Translates the networks of a compose service into NetworkAttachmentConfigs."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.names import LOCAL_NETWORKS, StackContext, is_external_resource
from common.compose.sharing import shares_network
from common.compose.unsupported import UNSUPPORTED_NETWORK_KEYS, reject_unsupported_keys
from common.compose.values import as_bool, as_int, as_labels, as_list, as_str, as_str_list, parse_compose_value
from common.notation.macs import parse_mac

Spec = dict[str, Any]
# `priority` only selects which network gets the service's MAC address; join order has no visible effect.
_KEYS = (
    "aliases",
    "driver_opts",
    "interface_name",
    "gw_priority",
    "mac_address",
    "priority",
    "use_service_name_alias",
)
INTERFACE_NAME_OPTION = "com.docker.network.endpoint.ifname"
_ADDRESSES = {"ipv4_address": "IPv4Address", "ipv6_address": "IPv6Address"}


def host_or_none_network_mode(service: Spec) -> str:
    """Return "host" or "none" if the service uses that network mode instead of cluster networks, otherwise an empty string."""
    mode = service.get("network_mode")
    return mode if mode in ("host", "none") and not service.get("networks") else ""


def joins_stack_networks(service: Spec) -> bool:
    return not (host_or_none_network_mode(service) or shares_network(service))


def translate_service_networks(name: str, service: Spec, names: StackContext, where: str) -> list[Spec]:
    """Return the service's attachments, sorted by network so that reordering the file does not replace tasks."""
    if shares_network(service):
        return []
    mac = _mac(service.get("mac_address"), f"{where}.mac_address")
    if mode := host_or_none_network_mode(service):
        if mac:
            raise ComposeError(f"{where}.mac_address", f"cannot be used with network_mode {mode}")
        return [{"Target": mode, "Aliases": []}]
    if mode := as_str(service.get("network_mode"), f"{where}.network_mode"):
        names.notes.append(f"Ignoring {where}.network_mode: {mode}: containers use the stack's networks")
    value = service.get("networks")
    where = f"{where}.networks"
    networks = value if isinstance(value, dict) else dict.fromkeys(as_str_list(value, where))
    networks = networks or {"default": None}
    if mac:
        primary = _primary_network(networks, where)
        networks = {
            **networks,
            primary: {"mac_address": mac, **require_compose_map(networks[primary], f"{where}.{primary}")},
        }
    attachments = [_attachment(name, network, options, names, where) for network, options in networks.items()]
    return sorted(attachments, key=lambda attachment: str(attachment["Target"]))


def _primary_network(networks: Mapping[str, Any], where: str) -> str:
    """Return the network that gets the service-level MAC address, chosen as Docker Compose does."""
    declared = {
        name: require_compose_map(options, f"{where}.{name}").get("priority") for name, options in networks.items()
    }
    priorities = {name: as_int(value or 0, f"{where}.{name}.priority") for name, value in declared.items()}
    return min(priorities, key=lambda name: (-priorities[name], name))


def _mac(value: Any, where: str) -> str:
    return parse_compose_value(parse_mac, value, where) if value else ""


def _attachment(name: str, network: str, value: Any, names: StackContext, where: str) -> Spec:
    path = f"{where}.{network}"
    options = check_compose_keys(value, (*_KEYS, *_ADDRESSES, *UNSUPPORTED_NETWORK_KEYS), path)
    reject_unsupported_keys(options, UNSUPPORTED_NETWORK_KEYS, path)
    target = names.resolve_name("networks", network, where)
    attachment: Spec = {"Target": target, "Aliases": as_str_list(options.get("aliases"), f"{path}.aliases")}
    uses_name = options.get("use_service_name_alias")
    if uses_name is not None and not as_bool(uses_name, f"{path}.use_service_name_alias"):
        if name not in attachment["Aliases"]:
            attachment["OmitsServiceName"] = True
    elif target not in LOCAL_NETWORKS:
        attachment["Aliases"].append(name)
    driver = as_labels(options.get("driver_opts"), f"{path}.driver_opts")
    if interface := as_str(options.get("interface_name"), f"{path}.interface_name"):
        driver[INTERFACE_NAME_OPTION] = interface
    if driver:
        attachment["DriverOpts"] = driver
    if options.get("gw_priority") is not None:
        attachment["GwPriority"] = as_int(options["gw_priority"], f"{path}.gw_priority")
    if mac := _mac(options.get("mac_address"), f"{path}.mac_address"):
        attachment["MacAddress"] = mac
    for key, field in _ADDRESSES.items():
        if address := as_str(options.get(key), f"{path}.{key}"):
            if _is_address_usable(names.compose["networks"].get(network, {}), address, network):
                attachment[field] = address
            else:
                names.notes.append(
                    f"Ignoring {path}.{key}: {address} is not in any subnet declared for network {network}"
                )
    return attachment


def _is_address_usable(entry: Spec, address: str, network: str) -> bool:
    """Return whether the static address is usable. On a network that the stack creates, it must be in a subnet declared in the file."""
    if is_external_resource(entry, f"networks.{network}"):
        return True
    pools = as_list((entry.get("ipam") or {}).get("config"), f"networks.{network}.ipam.config")
    try:
        ip = ipaddress.ip_address(address)
        subnets = [ipaddress.ip_network(str(pool["subnet"]), strict=False) for pool in pools if pool.get("subnet")]
    except ValueError as error:
        raise ComposeError(f"networks.{network}", str(error)) from None
    return any(ip in subnet for subnet in subnets)
