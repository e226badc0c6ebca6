"""Implements the option --data-path-encryption."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import echo
from cli.flags.field import Decorator

if TYPE_CHECKING:
    from common.responses.cluster import EncryptionJson, EncryptionSwitchedJson

ENCRYPTION_PATH = "/shoal/v1/cluster/encryption"
_SWITCH_TIMEOUT = 120.0  # seconds
_POLL_INTERVAL = 0.5  # seconds


def encryption_option(remark: str) -> Decorator:
    return click.option(
        "--data-path-encryption",
        "encryption",
        type=click.Choice(["on", "off"]),
        help=f"Encrypt all container traffic between nodes with WireGuard: on or off ({remark})",
    )


def switch_encryption(client: DaemonClient, *, enabled: bool) -> None:
    """Switch all overlay networks, and wait until the nodes have applied the change. Raises CliError."""
    echo(f"Testing {'WireGuard' if enabled else 'VXLAN'} between the nodes", err=True)
    switched: EncryptionSwitchedJson = client.post(ENCRYPTION_PATH, {"Enabled": enabled})
    for warning in switched["Warnings"]:
        echo(f"WARNING: {warning}", err=True)

    deadline = time.monotonic() + _SWITCH_TIMEOUT
    reported = ""
    while pending := ", ".join(_fetch_encryption(client)["Pending"]):
        if time.monotonic() > deadline:
            raise CliError(
                f"the networks on {pending} are not switched yet, and cannot reach other nodes: check "
                "`journalctl -u shoald` there, then run this command again"
            )
        if pending != reported:
            echo(f"Waiting for {pending} to switch", err=True)
            reported = pending
        time.sleep(_POLL_INTERVAL)


def _fetch_encryption(client: DaemonClient) -> EncryptionJson:
    encryption: EncryptionJson = client.get(ENCRYPTION_PATH)
    return encryption
