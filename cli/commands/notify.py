"""Implements `shoal notify`, which manages the receivers of notifications about failures, recoveries and deploys."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.urls import object_path
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, quiet_option
from cli.flags.types import DURATION, RenamedChoice
from cli.flags.usage import warn_ignored
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.files import read_input_text
from cli.show.listing import ColumnsOf, print_list
from cli.show.objects import for_each_name
from cli.show.retry_status import format_retry_status
from cli.show.units import format_timestamp_age
from cli.stack.confirm.announce import announce_remote_target
from common.notation.renamed import NOTIFICATION_TOPICS

if TYPE_CHECKING:
    from common.responses.notifications import CreatedReceiverJson, ReceiverJson, ReceiverTestJson

_RECEIVERS_PATH = "shoal/v1/cluster/receivers"
_RECEIVER_TYPES = ("webhook", "slack", "ntfy", "mail", "heartbeat")
_TOPICS = (
    "services",
    "nodes",
    "quorum",
    "certificates",
    "disk",
    "web",
    "backups",
    "updates",
    "credentials",
    "losses",
    "replication",
    "deploys",
    "load",
    "images",
    "deployed",
)


@click.command(
    cls=ShoalCommand,
    usage="NAME ADDRESS|-",
    examples=[
        "shoal notify add ops https://hooks.example.com/shoal",
        "shoal notify add chat - < slack-webhook.txt",
        "shoal notify add phone https://ntfy.sh/my-topic --only nodes --only quorum",
        "shoal notify add alive - --as heartbeat < ping-url.txt",
        "shoal notify add releases - --only deployed --only deploys < slack-webhook.txt",
        "shoal notify add anna smtp://shoal@mail.example.com --from shoal@example.com --to anna@example.com "
        "--password-file password.txt",
    ],
)
@click.option(
    "--as", "form", type=click.Choice(_RECEIVER_TYPES), help="Receiver type (default: inferred from the address)"
)
@click.option(
    "--only",
    "topics",
    multiple=True,
    type=RenamedChoice(_TOPICS, NOTIFICATION_TOPICS),
    help="Only notify about this topic; repeatable (default: all except deployed, which announces successful deploys)",
)
@click.option("-p", "--stack", "stacks", multiple=True, help="Only notify about this stack's services; repeatable")
@click.option("--after", type=DURATION, help="How long a problem must last before a notification is sent (default 1m)")
@click.option("--from", "sender", default="", metavar="MAILBOX", help="Email sender")
@click.option("--to", multiple=True, metavar="MAILBOX", help="Email recipient; repeatable")
@click.option("--password-file", default="", metavar="FILE",
                help="Read the server's password or token from a file, or - for STDIN")  # fmt: skip
@name_argument("NAME")
@click.argument("address", metavar="ADDRESS|-")
@click.pass_obj
def add(
    session: CliSession,
    name: str,
    address: str,
    form: str | None,
    topics: tuple[str, ...],
    stacks: tuple[str, ...],
    after: int | None,
    sender: str,
    to: tuple[str, ...],
    password_file: str,
) -> None:
    """Webhook URLs are secrets, like passwords: use - to read the address from STDIN. Both are stored encrypted.

    A heartbeat receiver gets no alerts. The leader calls its URL every minute, so that an outside monitor can report the silence.
    """
    if address == password_file == "-":
        raise click.UsageError(
            "cannot read both the address and the password from STDIN: pass a file to --password-file"
        )
    request = {
        "Name": name,
        "Address": read_input_text(address, "the address") if address == "-" else address,
        "Form": form or "",
        "Topics": [*map(NOTIFICATION_TOPICS.old_name, topics)],
        "Stacks": [*stacks],
        "From": sender,
        "To": [*to],
        **({"Password": read_input_text(password_file, "the password")} if password_file else {}),
        **({"After": after} if after is not None else {}),
    }
    if str(request["Address"]).startswith("smtp") and "@" not in str(request["Address"]):
        warn_ignored({"--password-file": password_file}, "without a username: use smtp://USER@HOST")
    response: CreatedReceiverJson = session.client.post(f"/{_RECEIVERS_PATH}", request)
    for warning in response.get("Warnings", ()):
        echo(f"WARNING: {escape_control_chars(warning)}", err=True)
    print(name)


def _format_filter(receiver: ReceiverJson, names: list[str]) -> str:
    if receiver["Spec"]["Form"] == "heartbeat":
        return "none"
    return ", ".join(names) or "all"


COLUMNS: ColumnsOf[ReceiverJson] = {
    "ID": ("ID", lambda r: r["ID"]),
    "Name": ("NAME", lambda r: r["Spec"]["Name"]),
    "Form": ("TYPE", lambda r: r["Spec"]["Form"]),
    "Server": ("SERVER", lambda r: escape_control_chars(r["Server"])),
    "Topics": ("TOPICS", lambda r: _format_filter(r, r["Spec"]["Topics"])),
    "Stacks": ("STACKS", lambda r: _format_filter(r, r["Spec"]["Stacks"])),
    "Faults": ("ALERTS", lambda r: str(len(r["Faults"]))),
    "Status": ("STATUS", format_retry_status),
    "CreatedAt": ("CREATED", lambda r: format_timestamp_age(r.get("CreatedAt"))),
}


@click.command(cls=ShoalCommand)
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    """ALERTS is the number of currently active alerts."""
    visible = ["Name", "Form", "Server", "Topics", "Stacks", "Faults", "Status"]
    receivers: list[ReceiverJson] = session.client.get(f"/{_RECEIVERS_PATH}")
    for receiver in () if form else receivers:  # scripts that use --format keep getting the API's names
        receiver["Spec"]["Topics"] = [*map(NOTIFICATION_TOPICS.current_name, receiver["Spec"]["Topics"])]
    print_list(
        receivers,
        COLUMNS,
        visible,
        form=form,
        quiet="Name" if quiet else "",
        raw=_raw_receiver,
        minor=("Stacks", "Topics", "Server"),
    )


@click.command(cls=ShoalCommand, usage="NAME [NAME...]")
@names_argument("NAME")
@click.pass_obj
def rm(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Receiver", *names)
    for_each_name(names, lambda receiver: session.client.delete(object_path(_RECEIVERS_PATH, receiver)))


@click.command(cls=ShoalCommand, usage="NAME", examples=["shoal notify test ops"])
@name_argument("NAME")
@click.pass_obj
def test(session: CliSession, name: str) -> None:
    """Fails if the server does not accept the notification."""
    response: ReceiverTestJson = session.client.post(object_path(_RECEIVERS_PATH, name, "test"))
    print(
        escape_control_chars(f"{response['Node']} sent a test notification; the server responded: {response['Answer']}")
    )


def _raw_receiver(receiver: ReceiverJson) -> dict[str, object]:
    return {
        "CreatedAt": receiver.get("CreatedAt"),
        "Faults": len(receiver["Faults"]),
        "FailingSince": receiver.get("FailingSince"),
    }
