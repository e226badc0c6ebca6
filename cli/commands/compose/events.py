"""Implements `shoal compose events`."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

import click

from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.types import TIMESTAMP
from cli.names.arguments import names_argument
from cli.names.services import compose_service_name
from cli.session import CliSession
from cli.stack.current import current_project_name, find_project_services
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key

_COMPOSE_LABEL_PREFIX = "com.docker.compose."


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose events --json web"])
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per event")
@click.option("--since", type=TIMESTAMP, help="Show events since a timestamp or a relative time (42m)")
@click.option("--until", type=TIMESTAMP, help="Stream events until a timestamp or a relative time")
@names_argument("SERVICE", required=False)
@click.pass_obj
def events(session: CliSession, as_json: bool, since: str | None, until: str | None, names: tuple[str, ...]) -> None:
    """Covers the containers on the node that you are connected to, except those of one-off commands."""
    selected = {*names}  # a service can be deployed later
    if names:
        selected.update(map(compose_service_name, find_project_services(session, names, skip_undeployed=True)))

    filters = {"type": ["container"], "label": [f"{STACK_LABEL}={current_project_name(session)}"]}
    with session.client.stream("GET", "/events", query={"since": since, "until": until, "filters": filters}) as stream:
        for event in stream.iter_json():
            labels = event["Actor"]["Attributes"]
            service = compose_service_key(labels.get("com.docker.swarm.service.name", ""), labels)
            is_one_off = labels.get(f"{_COMPOSE_LABEL_PREFIX}oneoff") == "True"
            if not is_one_off and (service in selected or not selected):
                print(_format_event(event, service, as_json=as_json), flush=True)


def _format_event(event: dict[str, Any], service: str, *, as_json: bool) -> str:
    actor = event["Actor"]
    time = datetime.fromtimestamp(event["timeNano"] / 1e9).astimezone()
    attributes = {key: value for key, value in actor["Attributes"].items() if not key.startswith(_COMPOSE_LABEL_PREFIX)}
    if as_json:
        fields = {"time": time.isoformat(), "type": "container", "action": event["Action"], "id": actor["ID"]}
        return json.dumps({**fields, "service": service, "attributes": attributes}, ensure_ascii=False)

    pairs = ", ".join(f"{key}={value}" for key, value in sorted(attributes.items()))
    return escape_control_chars(f"{time:%Y-%m-%d %H:%M:%S.%f} container {event['Action']} {actor['ID']} ({pairs})")
