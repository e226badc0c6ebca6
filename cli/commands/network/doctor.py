"""Implements `shoal network doctor`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import click

from cli.api.errors import SilentExit
from cli.escape import print_escaped
from cli.flags.command import ShoalCommand
from cli.names.arguments import complete_argument
from cli.session import CliSession

if TYPE_CHECKING:
    from common.responses.doctor import NetworkDiagnosisJson, NetworkDifferenceJson

NETWORK_DOCTOR_PATH = "/shoal/v1/doctor"


@click.command(
    cls=ShoalCommand,
    usage="[NETWORK...]",
    examples=[
        "shoal network doctor",
        "shoal network doctor --repair front",
        "shoal network doctor --json | jq .differences",
    ],
)
@click.option("--repair", is_flag=True, help="Repair any differences from the desired state")
@click.option("--json", "as_json", is_flag=True, help="Print JSON")
@click.argument("names", metavar="NETWORK", shell_complete=complete_argument, nargs=-1)
@click.pass_obj
def doctor(session: CliSession, repair: bool, as_json: bool, names: tuple[str, ...]) -> None:
    """Exits with 0 if every node matches the desired state, and with 1 if a difference remains or a node is unreachable."""
    report: NetworkDiagnosisJson = session.client.post(NETWORK_DOCTOR_PATH, {"Networks": [*names], "Repair": repair})
    if as_json:
        print(json.dumps(report, indent=2, ensure_ascii=False))
    else:
        print_escaped(format_network_report(report))
    if report["unreachable"] or any(not difference.get("repaired") for difference in report["differences"]):
        raise SilentExit(1)


def format_network_report(report: NetworkDiagnosisJson) -> list[str]:
    lines = [_format_difference(entry) for entry in report["differences"]]
    lines += [f"{entry['node']}: unreachable: {entry['reason']}" for entry in report["unreachable"]]
    count, nodes = len(report["differences"]), len(report["nodes"])
    where = f"on {nodes} node" + ("" if nodes == 1 else "s")
    if not count:
        return [*lines, f"No differences {where}."]
    return [*lines, f"{count} difference{'' if count == 1 else 's'} {where}."]


def _format_difference(difference: NetworkDifferenceJson) -> str:
    network = difference.get("network")
    scope = f"network {network}: " if network else ""
    outcome = " (repaired)" if difference.get("repaired") else ""
    return f"{difference.get('node', '')}: {scope}{difference['text']}{outcome}"
