"""Finding one object by what a user calls it: id, name, or the beginning of an id.

What others have is not found: so neither an answer nor a refusal tells anything of it.
"""

from __future__ import annotations

from collections.abc import Sequence

from common import caller
from common.errors import InvalidArgument, NotFound
from common.model import Node, Service, Task
from manager.state.seen import view_for_caller
from manager.store.base import T, View

_MAX_LISTED_NAMES = 5  # of several names


def require_object(view: View, kind: type[T], text: str) -> T:
    """Raises NotFound, and InvalidArgument where `text` fits several objects."""
    found = find_object(view, kind, text)
    if found is None:
        raise NotFound(f"{kind.__name__.lower()} {text} not found", (kind.__name__.lower(), text))
    return found


def find_object(view: View, kind: type[T], text: str) -> T | None:
    """The same with None where there is no such object."""
    view = view_for_caller(view, caller.current())
    exact = view.get(kind, text)
    if exact is not None or not text:
        return exact
    candidates = _find_by_name(view, kind, text) or [object for object in view.all(kind) if object.id.startswith(text)]
    if len(candidates) > 1:
        raise InvalidArgument(f"{kind.__name__.lower()} {text} is ambiguous ({len(candidates)} matches found)")
    return candidates[0] if candidates else None


def _find_by_name(view: View, kind: type[T], text: str) -> list[T]:
    if kind is Task:
        return []
    index = "hostname" if kind is Node else "name"
    return [object for object in view.find(kind, index, text.lower()) if text in object_names(object)]


def redact_if_hidden(view: View, object: T, text: str) -> str:
    """`text`, which names the object, for whoever sees it: others only hear that there is one."""
    shown = view_for_caller(view, caller.current()).get(type(object), object.id)
    return text if shown else f"a {type(object).__name__.lower()} of another stack"


def object_names(object: object) -> tuple[str, ...]:
    """What the object is called, beside its id."""
    if isinstance(object, Node):
        return object.description.hostname, object.spec.name
    if isinstance(object, Task):
        return (object.name,)
    return (getattr(getattr(object, "spec", None), "name", ""),)


def node_name(node: Node) -> str:
    """What people call the node."""
    return node.description.hostname or node.id


def unique_node_name(view: View, node: Node) -> str:
    """By what commands find this node and no other one: its name, or its id where others have the name too."""
    name = node_name(node)
    return name if len(_find_by_name(view, Node, name)) == 1 else node.id


def summarize_names(names: Sequence[str]) -> str:
    """The first ones, and how many more."""
    return ", ".join(names[:_MAX_LISTED_NAMES]) + (
        f" and {len(names) - _MAX_LISTED_NAMES} more" if len(names) > _MAX_LISTED_NAMES else ""
    )


def service_name(view: View, id: str) -> str:
    service = view.get(Service, id)
    return service.spec.name if service else id


def manager_addresses(view: View) -> list[str]:
    """host:port of all managers, those that can be reached first."""
    known = [node.manager_status for node in view.all(Node) if node.manager_status and node.manager_status.addr]
    return [status.addr for status in sorted(known, key=lambda status: status.reachability != "reachable")]
