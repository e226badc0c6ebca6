"""Implements `shoal notify`, which manages the receivers of failure and recovery notifications."""

from __future__ import annotations

from cli.api.urls import object_path
from cli.escape import escape_controls
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import list_format_option, name_argument, names_argument, quiet_option
from cli.flags.types import DURATION
from cli.session import Session
from cli.show.files import read_input_text
from cli.show.listing import Columns, print_list
from cli.show.objects import for_each_name
from cli.show.retry_status import format_retry_status
from cli.show.units import format_timestamp_age

_RECEIVERS_PATH = "shoal/v1/cluster/receivers"
_RECEIVER_TYPES = ("webhook", "slack", "ntfy", "mail")
_TOPICS = ("services", "nodes", "quorum", "certificates", "disk", "web", "backups", "updates", "accounts")


@command(
    usage="NAME ADDRESS|-",
    examples=[
        "shoal notify add ops https://hooks.example.com/shoal",
        "shoal notify add chat - < slack-webhook.txt",
        "shoal notify add phone https://ntfy.sh/my-topic --only nodes --only quorum",
        "shoal notify add anna smtp://shoal@mail.example.com --from shoal@example.com --to anna@example.com "
        "--password-file password.txt",
    ],
)
@grammar.option(
    "--as", "form", type=grammar.Choice(_RECEIVER_TYPES), help="What the server takes (default: as its address looks)"
)
@grammar.option(
    "--only", "topics", multiple=True, type=grammar.Choice(_TOPICS), help="Tell of this; repeatable (default: of all)"
)
@grammar.option("--stack", "stacks", multiple=True, help="Tell only of this stack's services; repeatable")
@grammar.option("--after", type=DURATION, help="Tell of faults that last so long (default 1m)")
@grammar.option("--from", "sender", default="", metavar="MAILBOX", help="Who mail comes from")
@grammar.option("--to", multiple=True, metavar="MAILBOX", help="Who gets mail; repeatable")
@grammar.option("--password-file", default="", metavar="FILE",
                help="File with the server's password or token; - for standard input")  # fmt: skip
@name_argument("NAME")
@grammar.argument("address", metavar="ADDRESS|-")
@grammar.pass_session
def add(
    session: Session,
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
    """The addresses of webhooks are secrets, as passwords are: - reads them from standard input. They are stored encrypted."""
    if address == password_file == "-":
        raise grammar.UsageError("standard input is either the address or the password: name a file for one of them")
    request = {
        "Name": name,
        "Address": read_input_text(address, "the address") if address == "-" else address,
        "Form": form or "",
        "Topics": [*topics],
        "Stacks": [*stacks],
        "From": sender,
        "To": [*to],
        **({"Password": read_input_text(password_file, "the password")} if password_file else {}),
        **({"After": after} if after is not None else {}),
    }
    session.client.post(f"/{_RECEIVERS_PATH}", request)
    print(name)


COLUMNS: Columns = {
    "ID": ("ID", lambda r: r["ID"]),
    "Name": ("NAME", lambda r: r["Spec"]["Name"]),
    "Form": ("FORM", lambda r: r["Spec"]["Form"]),
    "Server": ("SERVER", lambda r: escape_controls(r["Server"])),
    "Topics": ("TOPICS", lambda r: ", ".join(r["Spec"]["Topics"]) or "all"),
    "Stacks": ("STACKS", lambda r: ", ".join(r["Spec"]["Stacks"]) or "all"),
    "Faults": ("FAULTS", lambda r: str(len(r["Faults"]))),
    "Status": ("STATUS", format_retry_status),
    "CreatedAt": ("CREATED", lambda r: format_timestamp_age(r["CreatedAt"])),
}


@command()
@list_format_option
@quiet_option
@grammar.pass_session
def ls(session: Session, form: str, quiet: bool) -> None:
    """FAULTS are those that last at the moment."""
    visible = ["Name", "Form", "Server", "Topics", "Stacks", "Faults", "Status"]
    print_list(session.client.get(f"/{_RECEIVERS_PATH}"), COLUMNS, visible, form=form, quiet="Name" if quiet else "")


@command(usage="NAME [NAME...]")
@names_argument("NAME")
@grammar.pass_session
def rm(session: Session, names: tuple[str, ...]) -> None:
    for_each_name(names, lambda receiver: session.client.delete(object_path(_RECEIVERS_PATH, receiver)))


@command(usage="NAME", examples=["shoal notify test ops"])
@name_argument("NAME")
@grammar.pass_session
def test(session: Session, name: str) -> None:
    """Fails where the server does not take the message."""
    response = session.client.post(object_path(_RECEIVERS_PATH, name, "test"))
    print(escape_controls(f"{response['Node']} sent a message, and the server answered: {response['Answer']}"))
