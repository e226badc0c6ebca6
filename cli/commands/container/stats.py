"""Implements `shoal stats`."""

from __future__ import annotations

import sys
import threading
import time
from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.urls import object_path
from cli.commands.container.ls import list_containers
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_trunc_option
from cli.flags.types import TIMESTAMP
from cli.names.containers import resolve_container_ids, resolve_services
from cli.session import CliSession
from cli.show import history
from cli.show.listing import print_list
from cli.show.node_scope import format_single_node_hint
from cli.show.usage import ContainerUsage, raw_usage_fields, stats_columns, usage_from_stats
from cli.stack.arguments import targets_argument

if TYPE_CHECKING:
    from common.responses.usage import UsageHistoryJson

REFRESH_INTERVAL = 1.0  # seconds
DEFAULT_COLUMNS = ["ID", "Name", "CPUPerc", "MemUsage", "MemPerc", "NetIO", "BlockIO", "PIDs"]
_HISTORY_PATH = "shoal/v1/cluster/usage/history"
_CLEAR_SCREEN = "\033[H\033[2J"
_WIDER_SCOPES = "Run `shoal stats STACK` for one stack, or add --cluster for all nodes."


@click.command(
    cls=ShoalCommand,
    usage="[CONTAINER|SERVICE|STACK...]",
    examples=[
        "shoal stats",
        "shoal stats shop",
        "shoal stats --no-stream --format '{{.Name}}: {{.CPUPerc}}' web",
        "shoal stats --since 24h shop_web",
    ],
)
@click.option("-a", "--all", "everything", is_flag=True, help="Show all containers (default shows just running)")
@click.option("--cluster", is_flag=True, help="Show service containers on all nodes")
@list_format_option
@click.option("--no-stream", is_flag=True, help="Show one sample and exit")
@click.option(
    "--since", type=TIMESTAMP, help="Show the average and peak usage of services since this time (up to 168h ago)"
)
@click.option("--nodes", is_flag=True, help="With --since, show nodes instead of services")
@no_trunc_option
@targets_argument(required=False)
@click.pass_obj
def stats(
    session: CliSession,
    everything: bool,
    cluster: bool,
    form: str,
    no_stream: bool,
    no_trunc: bool,
    since: str | None,
    nodes: bool,
    names: tuple[str, ...],
) -> None:
    if since is not None:
        _print_history(session.client, int(float(since)), form, nodes, names)
        return
    if nodes:
        raise click.UsageError("--nodes requires --since: run `shoal node stats` for current usage")

    hint = ""
    if not (cluster or names or form):
        hint = format_single_node_hint(session.endpoint, "containers", _WIDER_SCOPES)
    collector = StatsCollector(session.client, names, everything, cluster)
    print_stats(collector, form, no_stream=no_stream, trunc=not no_trunc, hint=hint)


def print_stats(collector: StatsCollector, form: str, *, no_stream: bool, trunc: bool, hint: str = "") -> None:
    """Print `hint` to stderr below the first table, and again whenever the screen was cleared."""
    live = not no_stream
    clears_screen = live and sys.stdout.isatty()
    collector.refresh_containers()
    while True:
        usage = collector.latest_usage(wait=no_stream)
        if clears_screen:
            sys.stdout.write(_CLEAR_SCREEN)
        print_list(
            usage,
            stats_columns(trunc),
            DEFAULT_COLUMNS,
            form=form,
            trunc=trunc,
            minor=("ID", "PIDs", "MemPerc", "BlockIO"),
            raw=raw_usage_fields,
        )
        sys.stdout.flush()
        if hint:
            echo(hint, err=True)
        if not clears_screen:
            hint = ""

        if not live or (collector.has_names and collector.all_streams_ended):
            return
        time.sleep(REFRESH_INTERVAL)
        collector.refresh_containers()


def _print_history(client: DaemonClient, since: int, form: str, nodes: bool, names: tuple[str, ...]) -> None:
    if nodes and names:
        raise click.UsageError("--nodes shows all nodes and does not accept names")
    ids = [service["ID"] for name in names for service in resolve_services(client, name)]
    response: UsageHistoryJson = client.get(f"/{_HISTORY_PATH}", since=since, service=ids)
    history.print_usage_history(response["Nodes" if nodes else "Services"], form, nodes=nodes)
    if response["Missing"]:
        missing = ", ".join(response["Missing"])
        print(f"usage history is incomplete: no response from managers {missing}", file=sys.stderr)


class StatsCollector:
    """Tracks the latest usage of each container, with one thread per stats stream."""

    def __init__(
        self, client: DaemonClient, names: tuple[str, ...], include_stopped: bool, cluster: bool = False
    ) -> None:
        self._client = client
        self._container_ids = tuple(id for name in names for id in resolve_container_ids(client, name))
        self.has_names = bool(names)
        self._cluster = cluster
        self._include_stopped = include_stopped
        self._usage: dict[str, ContainerUsage] = {}
        self._threads: dict[str, threading.Thread] = {}

    @property
    def all_streams_ended(self) -> bool:
        return not any(thread.is_alive() for thread in self._threads.values())

    def refresh_containers(self) -> None:
        """Start tracking new containers and drop those that are no longer listed."""
        ids = (
            self._container_ids
            if self.has_names
            else tuple(
                container["Id"] for container in list_containers(self._client, self._cluster, all=self._include_stopped)
            )
        )
        for name in set(self._threads) - set(ids):
            del self._threads[name]
            self._usage.pop(name, None)
        for name in ids:
            if name not in self._threads:
                self._threads[name] = threading.Thread(target=self._read_stats, args=(name,), daemon=True)
                self._threads[name].start()

    def latest_usage(self, *, wait: bool = False, timeout: float = 5.0) -> list[ContainerUsage]:
        """Return each container's latest usage. With `wait`, allow up to `timeout` seconds for all of them to report."""
        deadline = time.monotonic() + timeout
        while wait and not self._has_all_samples() and time.monotonic() < deadline:
            time.sleep(0.02)
        return [self._usage.get(name, ContainerUsage(name="", id=name)) for name in self._threads]

    def _has_all_samples(self) -> bool:
        return all(name in self._usage or not thread.is_alive() for name, thread in self._threads.items())

    def _read_stats(self, name: str) -> None:
        try:
            with self._client.stream(
                "GET", object_path("containers", name, "stats"), query={"stream": True}
            ) as response:
                for index, message in enumerate(response.iter_json()):
                    # The first message has no previous sample, so its CPU percentage is meaningless.
                    if index or (message.get("precpu_stats") or {}).get("system_cpu_usage"):
                        self._usage[name] = usage_from_stats(message)
        except (ApiError, ConnectError, CliError):
            self._usage.pop(name, None)
