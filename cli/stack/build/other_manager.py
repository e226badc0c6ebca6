"""Advises on a build that has failed because the manager cannot run the programs of its platform."""

from __future__ import annotations

import shlex
from typing import Any

from cli.api.address import Endpoint
from cli.command_line import list_command_arguments
from cli.node_addresses import derive_node_addresses
from cli.stack.deployed.node import DeployTargetNode
from common.text.platforms import normalize_platform

_EMULATION = "install emulation on the manager that builds, such as Debian's qemu-user-static"


def suggest_other_manager(node: DeployTargetNode, platform: str) -> str:
    """Raises CliError if the nodes cannot be listed."""
    cause = f"This manager cannot run the build's steps for {platform}, and nothing was deployed."
    arguments = list_command_arguments()
    if not arguments:  # a followed commit, for which the leader tries the other managers
        return f"{cause} Make a manager of that platform available, or {_EMULATION}. Then run `shoal stack sync STACK`"

    nodes = node.client.get("/nodes")
    suitable = [each for each in nodes if each["Status"]["State"] == "ready" and _read_platform(each) == platform]
    managers = [each for each in suitable if each["Spec"]["Role"] == "manager"]
    if not managers:
        promotion = f"Run `shoal node promote {_name(suitable[0])}` and try again" if suitable else "Add such a manager"
        return f"{cause} No available manager has that platform. {promotion}, or {_EMULATION}"

    endpoint = node.client.endpoint
    addresses = derive_node_addresses(nodes, endpoint, node.id)
    for manager in managers:
        if address := addresses[manager["ID"]]:
            command = shlex.join(["shoal", "-H", address, *_list_tls_options(endpoint), *arguments])
            return f"{cause} To build on manager {_name(manager)}, run `{command}`"
    return f"{cause} Run `{shlex.join(['shoal', *arguments])}` in a checkout on manager {_name(managers[0])}"


def _read_platform(node: dict[str, Any]) -> str:
    platform = node["Description"]["Platform"]
    return normalize_platform(f"{platform.get('OS', '')}/{platform.get('Architecture', '')}")


def _name(node: dict[str, Any]) -> str:
    return str(node["Spec"].get("Name") or node["Description"]["Hostname"])


def _list_tls_options(endpoint: Endpoint) -> list[str]:
    """With -H, the context's certificates no longer apply."""
    if endpoint.tls is None:
        return []
    files = {"--tlscacert": endpoint.tls.ca, "--tlscert": endpoint.tls.cert, "--tlskey": endpoint.tls.key}
    return ["--tlsverify", *(word for flag, path in files.items() if path for word in (flag, path))]
