"""Implements `shoal events`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import TYPE_CHECKING, Any, TypeVar

import click

from cli.api.client import DaemonClient
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option
from cli.flags.types import TIMESTAMP
from cli.session import CliSession
from cli.show.templates import compile_template

if TYPE_CHECKING:
    from common.responses.cluster import AuditedObjectJson, AuditRecordJson

AUDIT_PATH = "/shoal/v1/cluster/audit"
T = TypeVar("T")


@click.command(
    cls=ShoalCommand,
    examples=[
        "shoal events --since 10m",
        "shoal events -f type=container -f event=die --format '{{json .}}'",
        "shoal events --audit --since 24h --until 0s -f type=service",
    ],
)
@filter_option("type=container, event=die, container=web, label=key; with --audit: user, type, event or name")
@list_format_option
@click.option(
    "--since",
    type=TIMESTAMP,
    help="Show events since a timestamp (2026-01-02T15:04:05Z or UNIX time) or a relative time (42m)",
)
@click.option("--until", type=TIMESTAMP, help="Stream events until a timestamp or a relative time")
@click.option("--audit", is_flag=True, help="Show the audit log: each change and access, with its user and origin")
@click.pass_obj
def events(
    session: CliSession, filters: dict[str, list[str]], form: str, since: str | None, until: str | None, audit: bool
) -> None:
    query = {"since": since, "until": until, "filters": filters}
    if audit:
        _print_audit_log(session.client, query, form)
        return
    formatter = _choose_formatter(form, format_event)
    with session.client.stream("GET", "/events", query=query) as response:
        for event in response.iter_json():
            print(formatter(event), flush=True)


def _print_audit_log(client: DaemonClient, query: dict[str, Any], form: str) -> None:
    formatter = _choose_formatter(form, format_audit_record)
    with client.stream("GET", AUDIT_PATH, query=query) as response:
        records: Iterator[AuditRecordJson] = response.iter_json()
        for record in records:
            print(formatter(record), flush=True)


def _choose_formatter(form: str, plain: Callable[[T], str]) -> Callable[[T], str]:
    if form == "json":
        return lambda event: json.dumps(event, ensure_ascii=False)
    if not form:
        return plain
    return compile_template(form)


def format_event(event: dict[str, Any]) -> str:
    actor = event.get("Actor") or {}
    attributes = ", ".join(f"{k}={v}" for k, v in sorted((actor.get("Attributes") or {}).items()))
    text = f"{_format_event_time(event)} {event.get('Type', '')} {event.get('Action', '')} {actor.get('ID', '')}"
    return escape_control_chars(f"{text} ({attributes})" if attributes else text)


def format_audit_record(change: AuditRecordJson) -> str:
    timestamp = datetime.fromisoformat(change["Time"]).astimezone().isoformat(timespec="milliseconds")
    parts = [_format_object_change(obj) for obj in change["Objects"]]
    if change["More"]:
        parts.append(f"and {change['More']} more")
    return escape_control_chars(
        f"{timestamp} {change['User'] or '-'}@{change['Address'] or change['Node']} {', '.join(parts)}"
    )


def _format_object_change(change: AuditedObjectJson) -> str:
    text = f"{change['Action']} {change['Kind']} {change['Name'] or change['ID']}"
    return f"{text} ({', '.join(change['Fields'])})" if change["Fields"] else text


def _format_event_time(event: dict[str, Any]) -> str:
    seconds, nanos = divmod(event.get("timeNano") or event.get("time", 0) * 10**9, 10**9)
    local = datetime.fromtimestamp(seconds).astimezone()
    zone = local.strftime("%z")
    return f"{local.strftime('%Y-%m-%dT%H:%M:%S')}.{nanos:09d}{zone[:3]}:{zone[3:]}"
