"""Selects the daemon for commands that change a node's membership, which must not fail over to a node that the user did not mean."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from cli.context_pin import load_pinned_context
from cli.endpoint import context_address_parser
from cli.manager_selection import check_home_node, identify_cluster, select_manager
from cli.session import CliSession


def select_own_node(session: CliSession, *, allow_standalone: bool = False) -> None:
    """Make a context that was created for one node use that node. Raises ConnectError.

    With `allow_standalone`, any other context can use a reinstalled server if its cluster has no manager left.
    """
    context = load_pinned_context(session.context_name)
    if context is None or not context.cluster_id or session.connection_options.host:
        return
    parse = context_address_parser(context.name)
    if context.home:
        check_home_node(context, parse(context.home))
        session.use_endpoint(parse(context.home))
    else:
        session.use_endpoint(select_manager(context, parse, allow_standalone=allow_standalone))


def follow_restored_cluster(session: CliSession) -> None:
    """Keep the context with its node if a backup has just replaced that node's cluster with another."""
    context = load_pinned_context(session.context_name)
    if context is None or not context.cluster_id or session.connection_options.host:
        return
    if identify_cluster(session.client.get("/info").get("Swarm") or {}) != context.cluster_id:
        context.reset_to(context.home or context.addresses[0])  # `select_own_node` has put the node first
        context.save()


@contextmanager
def changing_cluster(session: CliSession) -> Iterator[None]:
    """Run a block in which the node enters or leaves a cluster. A context that was created for that node stays with it."""
    select_own_node(session)
    yield
    context = load_pinned_context(session.context_name)
    if context and context.home:
        context.reset_to(context.home)
        context.save()
