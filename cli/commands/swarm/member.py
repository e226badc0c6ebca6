"""Implements `shoal swarm init`, `join`, `leave` and `update`."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

import click

from cli.api.node_info import is_development_node
from cli.commands.node.rebalance import BALANCE_PATH as BALANCE
from cli.commands.swarm.current import manager_address, show_unlock_key, update_swarm
from cli.commands.swarm.encryption import encryption_option, switch_encryption
from cli.commands.web import WEB_PATH as WEB
from cli.commands.web import route_labels_option, route_labels_setting
from cli.consent import yes_option
from cli.data_loss import force_new_cluster, print_data_loss_warnings, print_other_warnings, require_consent_to_losses
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.field import (
    Decorator,
    build_request_body,
    option_group,
    request_field_flag,
    request_field_list_option,
    request_field_option,
)
from cli.flags.types import DURATION, UINT, OptionValueType, RenamedChoice
from cli.membership_target import changing_cluster
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target
from common.fs.textfiles import read_text
from common.notation.fields import parse_csv_options
from common.notation.renamed import VOLUME_POLICIES

AVAILABILITY = click.Choice(["active", "pause", "drain"])


def _read_pem_option(path: str) -> str:
    """Read a PEM file. Raises ValueError."""
    try:
        return read_text(path)
    except (OSError, ValueError) as error:
        raise ValueError(f"cannot read {path}: {error}") from None


def parse_external_ca(text: str) -> dict[str, Any]:
    """Parse "protocol=cfssl,url=https://ca.example/sign" into the API's ExternalCA."""
    result: dict[str, Any] = {}
    for name, value in parse_csv_options(text):
        if name in ("protocol", "url"):
            result["Protocol" if name == "protocol" else "URL"] = value or ""
        elif name == "cacert":
            result["CACert"] = _read_pem_option(value or "")
        else:
            result.setdefault("Options", {})[name] = value or ""
    if not result.get("Protocol") or not result.get("URL"):
        raise ValueError(f"invalid external CA {text!r}: expected protocol=cfssl,url=URL")
    return result


def root_ca_options(base: str) -> Decorator:
    pem = OptionValueType("pem-file", _read_pem_option)
    return option_group(
        request_field_option(
            f"{base}CAConfig.SigningCACert",
            "--ca-cert",
            type=pem,
            help="Path to the PEM certificate of a custom root CA",
        ),
        request_field_option(
            f"{base}CAConfig.SigningCAKey",
            "--ca-key",
            type=pem,
            help="Path to the PEM private key of the root CA; omit it if an external CA holds the key",
        ),
    )


def swarm_spec_options(base: str) -> Decorator:
    """Declare the options that `init` and `update` share. `base` is the spec's path prefix in the request body."""
    return option_group(
        request_field_flag(
            f"{base}EncryptionConfig.AutoLockManagers",
            "--autolock",
            help="Require the unlock key to start a stopped manager",
        ),
        request_field_option(
            f"{base}CAConfig.NodeCertExpiry",
            "--cert-expiry",
            type=DURATION,
            help="Validity period for node certificates",
        ),
        request_field_option(
            f"{base}Dispatcher.HeartbeatPeriod",
            "--dispatcher-heartbeat",
            type=DURATION,
            help="Dispatcher heartbeat period",
        ),
        request_field_list_option(
            f"{base}CAConfig.ExternalCAs",
            "--external-ca",
            type=OptionValueType("external-ca", parse_external_ca),
            help="External certificate signing endpoint, as protocol=cfssl,url=URL",
        ),
        request_field_option(
            f"{base}Raft.KeepOldSnapshots",
            "--max-snapshots",
            type=UINT,
            help="Number of additional Raft snapshots to keep",
        ),
        request_field_option(
            f"{base}Raft.SnapshotInterval",
            "--snapshot-interval",
            type=UINT,
            help="Number of log entries between Raft snapshots",
        ),
        request_field_option(
            f"{base}Orchestration.TaskHistoryRetentionLimit",
            "--task-history-limit",
            type=int,
            help="Number of finished tasks to keep per slot",
        ),
    )


def _node_options() -> Sequence[Decorator]:
    return (
        request_field_option(
            "AdvertiseAddr", "--advertise-addr", help="Address advertised to other nodes, as ADDRESS|INTERFACE[:PORT]"
        ),
        request_field_option(
            "Availability",
            "--availability",
            type=AVAILABILITY,
            help="Availability of the node: active, pause or drain (default active)",
        ),
        request_field_option(
            "DataPathAddr", "--data-path-addr", help="Address or interface to use for data path traffic"
        ),
        request_field_option(
            "ListenAddr", "--listen-addr", default="0.0.0.0:2377", help="Address to listen on (default 0.0.0.0:2377)"
        ),
    )


@click.command(cls=ShoalCommand, examples=["shoal swarm init --advertise-addr 192.168.1.10"])
@option_group(*_node_options())
@request_field_option(
    "DataPathPort", "--data-path-port", type=UINT, help="UDP port to use for data path traffic (default 4789)"
)
@request_field_list_option(
    "DefaultAddrPool", "--default-addr-pool", help="Default address pool for network subnets, in CIDR format"
)
@request_field_option(
    "SubnetSize", "--default-addr-pool-mask-length", type=UINT, help="Prefix length of a network's subnet (default 24)"
)
@request_field_flag(
    "ForceNewCluster", "--force-new-cluster", help="Create a new single-manager cluster from this node's current state"
)
@encryption_option("default on with a public address")
@swarm_spec_options("Spec.")
@root_ca_options("Spec.")
@click.pass_obj
def init(session: CliSession, /, encryption: str | None, **_: object) -> None:
    request = {"Spec": {}, **build_request_body(click.get_current_context())}
    if encryption and request.get("ForceNewCluster"):
        raise click.UsageError("--force-new-cluster keeps the encryption setting: change it with `shoal swarm update`")
    if encryption:
        request["DataPathEncryption"] = encryption == "on"
    with changing_cluster(session):
        if request.get("ForceNewCluster"):
            announce_remote_target(session, "Cluster")
            result = force_new_cluster(session.client, request)
            print_data_loss_warnings(result["Warnings"])
            node_id = result["NodeID"]
        else:
            node_id = session.client.post("/swarm/init", request)
    print(f"Swarm initialized: current node ({node_id}) is now a manager.\n")
    swarm = session.client.get("/swarm")
    if is_development_node(session.client.get("/info")):
        print("This is a development node, so no other node can join it.")
    else:
        if swarm.get("DataPathEncryption"):
            print("Overlay traffic is encrypted: allow WireGuard's port (default 51820/udp) between the nodes.\n")
        token = swarm["JoinTokens"]["Worker"]
        print("To add a worker to this swarm, run the following command:\n")
        print(f"    shoal swarm join --token {token} {manager_address(session)}\n")
        print("To add a manager to this swarm, run `shoal swarm join-token manager` and follow the instructions.")
    if request["Spec"].get("EncryptionConfig", {}).get("AutoLockManagers"):
        show_unlock_key(session)


@click.command(cls=ShoalCommand, usage="HOST:PORT", examples=["shoal swarm join --token SWMTKN-1-… 192.168.1.10:2377"])
@option_group(*_node_options())
@request_field_option("JoinToken", "--token", help="Join token, as shown by `shoal swarm join-token` on a manager")
@click.argument("remote", metavar="HOST:PORT")
@click.pass_obj
def join(session: CliSession, /, remote: str, **_: object) -> None:
    """Without --token, reconnects a member after its addresses or those of the managers have changed."""
    request = {"RemoteAddrs": [remote], **build_request_body(click.get_current_context())}
    with changing_cluster(session):
        response = session.client.post("/swarm/join", request) or {}
    for warning in response.get("Warnings", ()):
        print(f"WARNING: {escape_control_chars(warning)}", file=sys.stderr)
    info = session.client.get("/info")["Swarm"]
    print(f"This node joined a swarm as a {'manager' if info.get('ControlAvailable') else 'worker'}.")


@click.command(cls=ShoalCommand)
@click.option("-f", "--force", is_flag=True, help="Leave even if this node is a manager; the swarm may lose its quorum")
@yes_option
@click.pass_obj
def leave(session: CliSession, force: bool, yes: bool) -> None:
    """Stops if this node has the only copy of some data, unless you pass --yes."""
    with changing_cluster(session):
        announce_remote_target(session, "Node")
        accepted = require_consent_to_losses(session.client, ["/shoal/v1/node-data"], yes=yes)
        response = session.client.post("/swarm/leave", force=force)
        print_other_warnings(response, accepted)
    print("Node left the swarm.")


@click.command(
    cls=ShoalCommand, examples=["shoal swarm update --task-history-limit 2", "shoal swarm update --volumes pinned"]
)
@swarm_spec_options("")
@click.option(
    "--volumes",
    type=RenamedChoice(["pinned", "any"], VOLUME_POLICIES),
    help="Which services are scheduled on their volumes' primary node: pinned (all) or any (only those deployed with `shoal up`)",
)
@click.option(
    "--shared-paths",
    metavar="PATH,...",
    help='Host directories that all nodes share, such as NFS mounts, and that therefore pin no task; "" for none',
)
@request_field_flag(
    "Rebalance",
    "--rebalance",
    help="Automatically move running tasks to new or recovered nodes (see `shoal node rebalance`)",
)
@route_labels_option("--web-labels")
@encryption_option("tests the nodes first, and restarts no task")
@click.pass_obj
def update(
    session: CliSession,
    /,
    volumes: str | None,
    shared_paths: str | None,
    web_labels: str | None,
    encryption: str | None,
    **_: object,
) -> None:
    changes, web = build_request_body(click.get_current_context()), route_labels_setting(web_labels)
    rebalance = changes.pop("Rebalance", None)
    if not changes and not volumes and shared_paths is None and rebalance is None and not web and not encryption:
        raise click.UsageError("nothing to update: specify at least one option")
    if encryption:
        switch_encryption(session.client, enabled=encryption == "on")
    if changes:
        update_swarm(session, changes)
    if volumes:
        session.client.post("/shoal/v1/cluster/volumes", {"Homes": volumes != "any"})
    if shared_paths is not None:
        session.client.post("/shoal/v1/cluster/pins", {"Paths": shared_paths})
    if rebalance is not None:
        session.client.post(BALANCE, {"Always": rebalance})
    if web:
        session.client.post(f"{WEB}/settings", web)
    print("Swarm updated.")
    if changes.get("EncryptionConfig", {}).get("AutoLockManagers"):
        show_unlock_key(session)
