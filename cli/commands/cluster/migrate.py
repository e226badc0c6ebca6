"""Implements `shoal cluster migrate`, which moves the cluster state between Raft and etcd."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from cli.api.errors import ApiError, CliError, ConnectError
from cli.flags.command import ShoalCommand
from cli.flags.usage import warn_ignored
from cli.session import CliSession

if TYPE_CHECKING:
    from common.responses.cluster import StoreLocationJson

MIGRATE_PATH, STORE_PATH = "/shoal/v1/cluster/migrate", "/shoal/v1/cluster/store"
POLL_INTERVAL = 0.2  # seconds
MIGRATION_TIMEOUT = 60.0  # seconds for this node's manager to switch stores


@click.command(
    cls=ShoalCommand,
    examples=[
        "shoal cluster migrate --to etcd://10.0.0.1:2379,10.0.0.2:2379 --prefix /shoal/prod",
        "shoal cluster migrate --to raft",
    ],
)
@click.option(
    "--to",
    "store",
    required=True,
    metavar="STORE",
    help="Destination store: raft or etcd://HOST:PORT[,HOST:PORT...]",
)
@click.option("--prefix", default="", help="Key prefix in etcd (default: the daemon's --store-prefix)")
@click.option("-d", "--detach", is_flag=True, help="Do not wait for this node's manager to switch stores")
@click.pass_obj
def migrate(session: CliSession, store: str, prefix: str, detach: bool) -> None:
    if store == "raft":
        warn_ignored({"--prefix": prefix}, "with --to raft")
    location: StoreLocationJson = session.client.post(MIGRATE_PATH, {"store": store, "prefix": prefix})
    if not detach:
        _wait_for_migration(session, location["number"])
    print(_describe_store(location))


def _wait_for_migration(session: CliSession, generation: int) -> None:
    """Wait until this node's manager reaches the store `generation`. The manager does not respond while switching."""
    deadline = time.monotonic() + MIGRATION_TIMEOUT
    while time.monotonic() < deadline:
        try:
            location: StoreLocationJson = session.client.get(STORE_PATH)
            if location["number"] >= generation:
                return
        except (ApiError, ConnectError):
            pass
        time.sleep(POLL_INTERVAL)
    raise CliError(
        "The migration has started, but this node's manager has not switched stores yet: check the daemon log."
    )


def _describe_store(location: StoreLocationJson) -> str:
    if location["store"] == "raft":
        return "The cluster state is now stored on the managers (Raft)."
    return f"The cluster state is now stored in {location['store']} under {location['prefix']}."
