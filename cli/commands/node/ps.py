"""Implements `shoal node ps`."""

from __future__ import annotations

from typing import Any

import click

from cli.commands.node.inspect import fetch_node
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, task_list_options
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.tasks import print_tasks


@click.command(
    cls=ShoalCommand, usage="[NODE...]", examples=["shoal node ps", "shoal node ps -f desired-state=running node1"]
)
@filter_option("name=web.1, desired-state=running, label=key")
@task_list_options
@names_argument("NODE", required=False)
@click.pass_obj
def ps(session: CliSession, /, filters: dict[str, list[str]], names: tuple[str, ...], **shown: Any) -> None:
    nodes = [fetch_node(session.client, name)["ID"] for name in names or ("self",)]
    tasks = session.client.get("/tasks", filters={**filters, "node": nodes})
    print_tasks(session.client, tasks, **shown)
