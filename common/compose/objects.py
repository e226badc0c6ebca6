"""Translates the networks, secrets and configs of a stack, which are created before its services."""

from __future__ import annotations

from typing import Any

from common.compose.attachments import joins_stack_networks
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.names import StackContext, is_external_resource
from common.compose.unsupported import UNSUPPORTED_SECRET_KEYS, reject_unsupported_keys
from common.compose.values import (
    ValueParser,
    as_bool,
    as_labels,
    as_list,
    as_str,
    as_str_list,
    translate_keys_to_api_fields,
)

Request = dict[str, Any]
_BOOLEAN_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "attachable": ("Attachable", as_bool),
    "internal": ("Internal", as_bool),
    "enable_ipv6": ("EnableIPv6", as_bool),
}
_NETWORK_KEYS = (*_BOOLEAN_FIELDS, "enable_ipv4", "external", "name", "driver", "driver_opts", "ipam", "labels")
_POOL_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "subnet": ("Subnet", as_str),
    "gateway": ("Gateway", as_str),
    "ip_range": ("IPRange", as_str),
    "aux_addresses": ("AuxiliaryAddresses", as_labels),
}
_IPV6_OPTION = "com.docker.network.enable_ipv6"
_FILE_KEYS = ("external", "name", "file", "environment", "content", "labels", "template_driver")


def stack_owned_networks(names: StackContext) -> list[str]:
    """Return the keys of the non-external networks that services use."""
    used = set[str]()
    for name, service in names.compose["services"].items():
        if not joins_stack_networks(service):
            continue
        value = service.get("networks")
        used |= set(value if isinstance(value, dict) else as_str_list(value, f"services.{name}.networks")) or {
            "default"
        }
    defined = names.compose["networks"]
    keys = sorted(used & {*defined, "default"})  # undefined networks are reported on their service
    return [name for name in keys if not is_external_resource(defined.get(name, {}), f"networks.{name}")]


def translate_network(name: str, entry: dict[str, Any], names: StackContext) -> Request:
    """Build the body of POST /networks/create."""
    where = f"networks.{name}"
    config = check_compose_keys(entry, _NETWORK_KEYS, where)
    driver = as_str(config.get("driver"), f"{where}.driver") or "overlay"
    if driver not in ("overlay", "bridge"):  # an overlay network does a bridge's job, on one node or across several
        raise ComposeError(
            where,
            f"driver {driver!r} is not supported because services require a swarm-scoped network: use overlay, or remove the key",
            at=f"{where}.driver",
        )
    request: Request = {
        "Name": names.resolve_name("networks", name, where),
        "Driver": "overlay",
        "Labels": {**as_labels(config.get("labels"), f"{where}.labels"), **names.labels},
        **{
            field: True
            for field, value in translate_keys_to_api_fields(config, _BOOLEAN_FIELDS, where).items()
            if value
        },
    }
    if config.get("attachable") is not None:
        request.setdefault("Attachable", False)  # overrides the default that the planner applies to projects
    if not as_bool(config.get("enable_ipv4", True), f"{where}.enable_ipv4"):
        request["EnableIPv4"] = False
    options = as_labels(config.get("driver_opts"), f"{where}.driver_opts")
    if driver == "bridge":
        options.pop("com.docker.network.bridge.name", "")
    if options.pop(_IPV6_OPTION, None) is not None:
        names.notes.append(f"Ignoring {where}.driver_opts.{_IPV6_OPTION}: use enable_ipv6")
    if options:
        request["Options"] = options
    if config.get("ipam"):
        request["IPAM"] = _ipam(config["ipam"], f"{where}.ipam")
    return request


def _ipam(value: Any, where: str) -> Request:
    entry = check_compose_keys(value, ("driver", "config", "options"), where)
    pools = [
        check_compose_keys(pool, _POOL_FIELDS, f"{where}.config")
        for pool in as_list(entry.get("config"), f"{where}.config")
    ]
    request: Request = {
        "Driver": as_str(entry.get("driver"), f"{where}.driver") or "default",
        "Config": [translate_keys_to_api_fields(pool, _POOL_FIELDS, f"{where}.config") for pool in pools],
    }
    options = as_labels(entry.get("options"), f"{where}.options")
    return {**request, "Options": options} if options else request


def stack_owned_secrets_or_configs(section: str, names: StackContext) -> list[str]:
    """Return the keys of the non-external secrets or configs."""
    return [
        name for name, entry in names.compose[section].items() if not is_external_resource(entry, f"{section}.{name}")
    ]


def translate_secret_or_config(section: str, name: str, entry: dict[str, Any], names: StackContext) -> Request:
    """Build the body of POST /secrets/create or /configs/create. The data is omitted because a project does not contain it."""
    where = f"{section}.{name}"
    config = check_compose_keys(
        entry, (*_FILE_KEYS, *UNSUPPORTED_SECRET_KEYS) if section == "secrets" else _FILE_KEYS, where
    )
    reject_unsupported_keys(config, UNSUPPORTED_SECRET_KEYS, where)
    request: Request = {
        "Name": names.resolve_name(section, name, where),
        "Labels": {**as_labels(config.get("labels"), f"{where}.labels"), **names.labels},
    }
    if config.get("template_driver"):
        request["Templating"] = {"Name": as_str(config["template_driver"], where)}
    return request
