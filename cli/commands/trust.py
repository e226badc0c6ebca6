"""Implements `shoal web trust`."""

from __future__ import annotations

from cli.api.errors import CliError, SilentExit
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import list_format_option
from cli.session import Session
from cli.show.listing import Columns, print_list

TYPE_CHECKING = False
if TYPE_CHECKING:
    from cli.trust.stores import TrustStore

LOCAL_CA_PATH = "/shoal/v1/web/authority"
COLUMNS: Columns = {
    "Store": ("STORE", lambda one: one.store),
    "Place": ("PLACE", lambda one: one.place),
    "Status": ("STATUS", lambda one: one.trouble or one.done),
}


@command(
    examples=[
        "shoal web trust",
        "sudo shoal web trust",
        "shoal web trust --print >shoal.pem",
        "shoal web trust --remove",
    ]
)
@grammar.option("--remove", is_flag=True, help="Trust it no more, nor any earlier one")
@grammar.option("--print", "show", is_flag=True, help="Only print the certificate, to bring it to another machine")
@list_format_option
@grammar.pass_session
def trust(session: Session, remove: bool, show: bool, form: str) -> None:
    """Names below localhost and internal have certificates of the node's own authority, which can sign no others. This adds it to the
    system's store, for which root is needed, and to those of Chromium and Firefox. Exit code 1: a store could not be changed."""
    from cli.trust.browsers import find_browser_owner, find_browser_stores
    from cli.trust.stores import ADDED, REMOVED
    from cli.trust.system import find_system_store

    if remove and show:
        raise CliError("--remove and --print exclude each other")
    pem = "" if remove else _fetch_ca_certificate(session)
    if show:
        print(pem, end="")
        return
    stores: list[TrustStore] = [*filter(None, [find_system_store()]), *find_browser_stores(find_browser_owner())]
    if not stores:
        raise CliError("no store of certificates is known here: install ca-certificates, or start your browser once")
    results = [store.remove() if remove else store.add(pem) for store in stores]
    print_list(results, COLUMNS, [*COLUMNS], form=form)
    if not form and any(result.done in (ADDED, REMOVED) for result in results):
        grammar.echo("Browsers that are open have to be started again.", err=True)
    if any(result.trouble for result in results):
        raise SilentExit(1)


def _fetch_ca_certificate(session: Session) -> str:
    with session.client.stream("GET", LOCAL_CA_PATH) as response:
        return response.read().decode()
