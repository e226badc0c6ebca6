"""Resolves an object by ID, name or ID prefix.

Objects outside the caller's scope are treated as missing, so neither results nor errors reveal them.
"""

from __future__ import annotations

from collections.abc import Sequence

from common.auth import caller
from common.compose.names import STACK_LABEL
from common.errors import InvalidArgument, NotFound
from common.model import Node, Service, Task
from common.model.kinds import kind_noun
from common.text.name_lists import format_name_list
from manager.state.scoped_view import view_for_caller
from manager.store.base import StoreView, T

_MAX_LISTED_NAMES = 5


def require_object(view: StoreView, kind: type[T], text: str) -> T:
    """Return the object that `text` identifies. Raises NotFound, or InvalidArgument if `text` is ambiguous."""
    found = find_object(view, kind, text)
    if found is None:
        raise NotFound(f"{kind_noun(kind)} {text} not found", (kind_noun(kind), text))
    return found


def find_object(view: StoreView, kind: type[T], text: str) -> T | None:
    """Return the object that `text` identifies, or None. Raises InvalidArgument if `text` is ambiguous."""
    view = view_for_caller(view, caller.current_caller())
    exact = view.get(kind, text)
    if exact is not None or not text:
        return exact
    candidates = _find_by_name(view, kind, text) or [object for object in view.all(kind) if object.id.startswith(text)]
    if len(candidates) > 1:
        raise InvalidArgument(f"{kind_noun(kind)} {text} is ambiguous ({len(candidates)} matches found)")
    return candidates[0] if candidates else None


def _find_by_name(view: StoreView, kind: type[T], text: str) -> list[T]:
    if kind is Task:
        return []
    index = "hostname" if kind is Node else "name"
    return [object for object in view.find(kind, index, text.lower()) if text in object_names(object)]


def redact_if_hidden(view: StoreView, object: T, text: str) -> str:
    """Return `text` if the caller may see the object, and an anonymous description otherwise."""
    visible = view_for_caller(view, caller.current_caller()).get(type(object), object.id)
    return text if visible else f"a {kind_noun(type(object))} in another stack"


def object_names(object: object) -> tuple[str, ...]:
    """Return the names that the object has in addition to its ID."""
    if isinstance(object, Node):
        return object.description.hostname, object.spec.name
    if isinstance(object, Task):
        return (object.name,)
    return (getattr(getattr(object, "spec", None), "name", ""),)


def node_name(node: Node) -> str:
    return node.description.hostname or node.id


def unique_node_name(view: StoreView, node: Node) -> str:
    """Return the node's name for use in a command, or its ID if the name is ambiguous."""
    name = node_name(node)
    return name if len(_find_by_name(view, Node, name)) == 1 else node.id


def summarize_names(names: Sequence[str]) -> str:
    return format_name_list(names, _MAX_LISTED_NAMES)


def service_name(view: StoreView, id: str) -> str:
    service = view.get(Service, id)
    return service.spec.name if service else id


def proxy_node_ids(view: StoreView) -> list[str]:
    """Return the IDs of the nodes whose proxies can report requests to routes."""
    return [node.id for node in view.all(Node) if node.status.state == "ready"]


def manager_addresses(view: StoreView) -> list[str]:
    """Return the host:port of every manager, reachable ones first."""
    statuses = [node.manager_status for node in view.all(Node) if node.manager_status and node.manager_status.addr]
    return [status.addr for status in sorted(statuses, key=lambda status: status.reachability != "reachable")]


def stack_name_of(service: Service) -> str:
    return service.spec.labels.get(STACK_LABEL, "")
