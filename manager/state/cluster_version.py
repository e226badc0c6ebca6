"""Decides whether all nodes are new enough for a feature. This is the only gate between adjacent releases."""

from __future__ import annotations

from common.errors import Conflict
from common.model import Node
from common.version import extract_shoal_version, is_older_version
from manager.state.lookup import node_name, summarize_names
from manager.store.base import StoreView


def get_node_version(node: Node) -> str:
    """Return the version of Shoal that the node last reported, or "" if it has never connected."""
    return extract_shoal_version(node.description.engine.engine_version)


def find_cluster_version(view: StoreView) -> str:
    """Return the lowest version among the nodes, or "" if none has reported one. A node that is down counts, because it can return."""
    lowest = ""
    for node in view.all(Node):
        version = get_node_version(node)
        if not lowest or is_older_version(version, lowest):
            lowest = version
    return lowest


def runs_release(node: Node, release: str) -> bool:
    """Return whether the node runs `release`, one of its development builds, or a later one. An unknown version counts as later."""
    return not is_older_version(get_node_version(node), f"{release}.dev0")


def do_managers_run_release(view: StoreView, release: str) -> bool:
    return all(runs_release(node, release) for node in view.find(Node, "role", "manager"))


def check_cluster_version(view: StoreView, release: str, feature: str, *, only_managers: bool = False) -> None:
    """Raise Conflict, which names the older nodes, unless all nodes run `release`, one of its development builds, or a later one."""
    nodes = view.find(Node, "role", "manager") if only_managers else view.all(Node)
    older = sorted(node_name(node) for node in nodes if not runs_release(node, release))
    if older:
        raise Conflict(
            f"{feature} needs Shoal {release} on all {'managers' if only_managers else 'nodes'}, but an older release "
            f"runs on {summarize_names(older)}: run `shoal cluster upgrade`, and remove any lost node with `shoal node rm`"
        )
