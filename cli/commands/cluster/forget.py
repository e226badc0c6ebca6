"""Implements `shoal cluster forget`, which prepares the store for a downgrade."""

from __future__ import annotations

from cli.escape import escape_controls
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import force_option
from cli.session import Session
from cli.show.prompt import confirm

FORGET_PATH = "/shoal/v1/cluster/forget"
_WARNING = (
    "This forgets all revisions of stacks, the repositories that they follow, and on which nodes volumes are at home."
)


@command(usage="", examples=["shoal cluster forget"])
@force_option
@grammar.pass_session
def forget(session: Session, force: bool) -> None:
    """Managers of an older version stop if they meet kinds of objects that they do not know. This removes those that the cluster can do
    without, and names the others. Services, tasks and volumes stay as they are."""
    confirm(force, _WARNING)
    response = session.client.post(FORGET_PATH)
    print(f"Forgotten: {escape_controls(response['Forgotten'] or 'nothing')}.")
    if response["Left"]:
        print(f"Left: {escape_controls(response['Left'])}. Remove them, too, if the older version does not know them.")
