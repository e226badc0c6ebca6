"""Implements `shoal swarm join-token`, `unlock-key`, `unlock` and `rotate-key`."""

from __future__ import annotations

import getpass
import sys

import click

from cli.api.clock import PollTimer
from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.commands.swarm.current import manager_address, print_unlock_key, update_swarm
from cli.flags.command import ShoalCommand
from cli.membership_target import select_own_node
from cli.session import CliSession
from cli.show.files import read_stdin_text
from cli.stack.confirm.announce import announce_remote_target
from common.development import describe_cluster_refusal

POLL_INTERVAL = 0.2  # seconds
# seconds to wait before listing the managers that lack the new key, and before adding a troubleshooting hint
WAIT_NOTICE_DELAY, WAIT_HINT_DELAY = (
    3.0,
    30.0,
)


@click.command(
    cls=ShoalCommand,
    usage="worker|manager",
    examples=["shoal swarm join-token worker", "shoal swarm join-token --rotate -q manager"],
)
@click.option("-q", "--quiet", is_flag=True, help="Only show the token")
@click.option("--rotate", is_flag=True, help="Rotate the join token, invalidating the old one")
@click.argument("role", type=click.Choice(["worker", "manager"]))
@click.pass_obj
def join_token(session: CliSession, quiet: bool, rotate: bool, role: str) -> None:
    if is_development_node(session.client.get("/info")):
        raise CliError(describe_cluster_refusal("this node"))
    if rotate:
        announce_remote_target(session, "Join token", role)
        name = "rotateWorkerToken" if role == "worker" else "rotateManagerToken"
        update_swarm(session, {}, **{name: True})
        if not quiet:
            print(f"Successfully rotated {role} join token.\n")
    token = (session.client.get("/swarm").get("JoinTokens") or {}).get(role.capitalize())
    if not token:
        raise CliError("Other nodes cannot join this node yet: run `shoal swarm init` first.")
    if quiet:
        print(token)
        return
    print(f"To add a {role} to this swarm, run the following command:\n")
    print(f"    shoal swarm join --token {token} {manager_address(session)}\n")


@click.command(cls=ShoalCommand)
@click.option("-q", "--quiet", is_flag=True, help="Only show the key")
@click.option("--rotate", is_flag=True, help="Rotate the unlock key")
@click.pass_obj
def unlock_key(session: CliSession, quiet: bool, rotate: bool) -> None:
    if rotate:
        announce_remote_target(session, "Unlock key")
        update_swarm(session, {}, rotateManagerUnlockKey=True)
    key = session.client.get("/swarm/unlockkey")["UnlockKey"]
    if not key:
        raise CliError("no unlock key is set")
    if quiet:
        print(key)
    else:
        print_unlock_key(key)


@click.command(cls=ShoalCommand)
@click.pass_obj
def unlock(session: CliSession) -> None:
    select_own_node(session)
    _check_locked(session.client.get("/info")["Swarm"]["LocalNodeState"])
    key = getpass.getpass("Please enter unlock key: ") if sys.stdin.isatty() else read_stdin_text().partition("\n")[0]
    session.client.post("/swarm/unlock", {"UnlockKey": key.strip()})


def _check_locked(state: str) -> None:
    """Raise CliError unless the swarm is locked, so that the user is not prompted for a key needlessly."""
    if state == "inactive":
        raise CliError("Error: This node is not part of a swarm")
    if state != "locked":
        raise CliError("Error: swarm is not locked")


@click.command(cls=ShoalCommand, examples=["shoal swarm rotate-key"])
@click.pass_obj
def rotate_key(session: CliSession) -> None:
    """Re-encrypts the secrets and keys in the cluster state with a new key that former managers do not have.

    Waits until all managers have the new key.
    """
    if "KeyRotationInProgress" not in session.client.get("/swarm"):  # Docker Engine would ignore the request
        raise CliError("Error: cluster key rotation requires a Shoal daemon")
    update_swarm(session, {}, rotateClusterKey=True)
    timer = PollTimer(session.client.clock, POLL_INTERVAL)
    last_text = ""
    while (swarm := session.client.get("/swarm"))["KeyRotationInProgress"]:
        pending = swarm.get("KeyRotationAwaits") or []
        text = f"waiting for {', '.join(pending)} to receive the new key"
        if timer.elapsed > WAIT_HINT_DELAY:
            text += ": run `shoal swarm unlock` on locked managers"
        if pending and timer.elapsed > WAIT_NOTICE_DELAY and text != last_text:
            last_text = text
            print(text, file=sys.stderr)
        timer.sleep()
