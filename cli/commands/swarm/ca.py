"""Implements `shoal swarm ca`."""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

import click

from cli.api.clock import PollTimer
from cli.api.errors import CliError
from cli.commands.swarm.current import update_swarm
from cli.commands.swarm.member import parse_external_ca, root_ca_options
from cli.commands.swarm.rotation_access import confirm_cut_off, explaining_cut_off, trusting_roots
from cli.flags.command import ShoalCommand
from cli.flags.field import build_request_body, request_field_list_option, request_field_option
from cli.flags.shared import no_progress_option
from cli.flags.types import DURATION, OptionValueType
from cli.session import CliSession
from cli.show.status_area import TerminalStatusArea
from cli.stack.confirm.announce import announce_remote_target

POLL_INTERVAL = 0.2  # seconds
Json = dict[str, Any]


@click.command(
    cls=ShoalCommand,
    examples=[
        "shoal swarm ca > ca.pem",
        "shoal swarm ca --rotate",
        "shoal swarm ca --rotate --ca-cert ca.pem --ca-key ca-key.pem",
    ],
)
@root_ca_options("")
@request_field_option(
    "CAConfig.NodeCertExpiry", "--cert-expiry", type=DURATION, help="Validity period for node certificates"
)
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the rotation to complete")
@request_field_list_option(
    "CAConfig.ExternalCAs",
    "--external-ca",
    type=OptionValueType("external-ca", parse_external_ca),
    help="External certificate signing endpoint, as protocol=cfssl,url=URL",
)
@no_progress_option
@click.option("--rotate", is_flag=True, help="Rotate the root CA; a new one is generated unless --ca-cert is given")
@click.pass_obj
def ca(session: CliSession, /, detach: bool, quiet: bool, rotate: bool, **_: object) -> None:
    changes = build_request_body(click.get_current_context())
    if not rotate:
        if changes:
            raise click.UsageError("--ca-cert, --ca-key, --cert-expiry and --external-ca require --rotate")
        print(_fetch_trust_root(session), end="")
        return
    announce_remote_target(session, "Root CA")
    config = changes.setdefault("CAConfig", {})
    if "SigningCAKey" in config and "SigningCACert" not in config:
        raise click.UsageError("--ca-key requires --ca-cert")
    cut_off_caller = confirm_cut_off(session) if _is_new_root(session, config) else ""

    config["ForceRotate"] = _next_rotation_counter(session)
    query = {"returnTrustRoot": True} if session.endpoint.tls else {}
    response = update_swarm(session, changes, **query) or {}  # empty without `returnTrustRoot`, and from Docker Engine
    if detach:
        return
    with trusting_roots(session, response.get("TrustRoot", "")), explaining_cut_off(cut_off_caller):
        _wait_for_rotation(session, quiet)
        print(_fetch_trust_root(session), end="")


def _is_new_root(session: CliSession, config: Json) -> bool:
    """Return False for a root that the cluster already trusts, as when a rotation is canceled."""
    supplied = "".join(config.get("SigningCACert", "").split())
    trusted = session.client.get("/swarm").get("TLSInfo", {}).get("TrustRoot", "")
    return not supplied or supplied not in "".join(trusted.split())


def _fetch_trust_root(session: CliSession) -> str:
    root = session.client.get("/swarm").get("TLSInfo", {}).get("TrustRoot", "")
    if not root:
        raise CliError("No CA information available: run `shoal swarm init` to create the CA")
    return str(root)


def _next_rotation_counter(session: CliSession) -> int:
    config: dict[str, Any] = session.client.get("/swarm")["Spec"].get("CAConfig") or {}
    return int(config.get("ForceRotate") or 0) + 1


def _wait_for_rotation(session: CliSession, quiet: bool) -> None:
    """Wait until all reachable nodes use the new root CA. Progress goes to stderr, so that stdout holds only the certificate."""
    timer = PollTimer(session.client.clock, POLL_INTERVAL)
    try:
        with TerminalStatusArea(sys.stderr, quiet=quiet) as area:
            while True:
                progress = ca_rotation_progress(session.client.get("/swarm"), session.client.get("/nodes"))
                area.update(progress.lines)
                if progress.complete:
                    return
                timer.sleep()
    except KeyboardInterrupt:
        raise CliError("Root CA rotation continues in the background.", 130) from None


class CARotationProgress(NamedTuple):
    """Describes the progress of a root CA rotation.

    `nodes` is the total. `certified` counts nodes with a certificate from the new root, and `trusting` those with the current trust
    root. `unreachable` names the unreachable nodes that have not rotated. `complete` is true once all the other nodes have rotated.
    """

    digest: str
    nodes: int
    certified: int
    trusting: int
    unreachable: tuple[str, ...]
    complete: bool

    @property
    def lines(self) -> list[str]:
        lines = [
            f"desired root digest: sha256:{self.digest}",
            f"  rotated TLS certificates: {self.certified}/{self.nodes} nodes",
            f"  rotated CA certificates: {self.trusting}/{self.nodes} nodes",
        ]
        if self.unreachable:
            hint = "reconnect them (run `shoal swarm unlock` on locked managers) or remove them with `shoal node rm`"
            lines.append(f"  unreachable: {', '.join(self.unreachable)}: {hint}")
        return lines


def ca_rotation_progress(swarm: Json, nodes: Sequence[Json]) -> CARotationProgress:
    desired = swarm["TLSInfo"]
    reported = [(node, node.get("Description", {}).get("TLSInfo") or {}) for node in nodes]
    certified = [
        node for node, info in reported if info.get("CertIssuerPublicKey") == desired.get("CertIssuerPublicKey")
    ]
    trusting = [node for node, info in reported if info.get("TrustRoot") == desired["TrustRoot"]]
    done = [node for node in certified if node in trusting]
    unreachable = [node for node in nodes if node not in done and _is_unreachable(node)]
    rotating = bool(swarm.get("RootRotationInProgress"))
    return CARotationProgress(
        digest=hashlib.sha256(desired["TrustRoot"].encode()).hexdigest(),
        nodes=len(nodes),
        certified=len(certified),
        trusting=len(trusting),
        unreachable=tuple(node.get("Description", {}).get("Hostname") or node["ID"] for node in unreachable),
        complete=not rotating and len(done) + len(unreachable) == len(nodes),
    )


def _is_unreachable(node: Json) -> bool:
    """Return whether a node is down or its manager is unreachable. A locked manager counts as unreachable."""
    manager = node.get("ManagerStatus") or {}
    return node["Status"]["State"] == "down" or manager.get("Reachability") == "unreachable"
