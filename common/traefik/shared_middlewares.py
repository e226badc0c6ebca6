"""Finds the middlewares that a service's labels define, and those that it needs from the labels of other services."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from common.text.booleans import parse_bool

LABEL_PROVIDERS = ("docker", "swarm")  # providers that read labels, as in NAME@docker
MiddlewareLabels = dict[str, str]  # all labels of one middleware
_DEFINITION = re.compile(r"traefik\.http\.middlewares\.([^.]+)\.", re.IGNORECASE)
_REFERENCE = re.compile(
    r"traefik\.http\.(routers\.[^.]+|middlewares\.[^.]+\.chain)\.middlewares(\[\d+\])?", re.IGNORECASE
)
_MAX_IMPORTED_MIDDLEWARES = 100  # per service; routers that need more are skipped


def is_traefik_enabled(labels: Mapping[str, str]) -> bool:
    return all(parse_bool(value) for label, value in labels.items() if label.lower() == "traefik.enable")


def defined_middlewares(labels: Mapping[str, str]) -> dict[str, MiddlewareLabels]:
    """Return the labels of each middleware, by its lowercase name."""
    definitions: defaultdict[str, MiddlewareLabels] = defaultdict(dict)
    for label, value in labels.items() if is_traefik_enabled(labels) else ():
        if match := _DEFINITION.match(label):
            definitions[match[1].lower()][label] = value
    return dict(definitions)


def referenced_middlewares(labels: Mapping[str, str]) -> set[str]:
    """Return the lowercase names of the middlewares that routers and chains expect to find in labels."""
    lists = (value for label, value in labels.items() if _REFERENCE.fullmatch(label))
    references = (item.strip().lower().partition("@") for value in lists for item in value.split(","))
    return {name for name, _, provider in references if name and provider in ("", *LABEL_PROVIDERS)}


def is_unambiguous(definitions: Sequence[MiddlewareLabels]) -> bool:
    """Return whether there are definitions, and all are the same."""
    return len({frozenset((label.lower(), value) for label, value in each.items()) for each in definitions}) == 1


def import_middlewares(
    labels: Mapping[str, str], find_definitions: Callable[[str], Sequence[MiddlewareLabels]]
) -> dict[str, str]:
    """Return the labels of the middlewares that `labels` uses but does not define, including those in chains.

    As in Traefik, a middleware with several different definitions counts as undefined.
    """
    imported: dict[str, str] = {}
    known, needed = {*defined_middlewares(labels)}, referenced_middlewares(labels)
    for _ in range(_MAX_IMPORTED_MIDDLEWARES):
        if not (name := min(needed - known, default="")):
            break
        known.add(name)
        definitions = find_definitions(name)
        if is_unambiguous(definitions):
            definition = min(definitions, key=lambda each: sorted(each.items()))  # the labels can differ in case
            imported |= definition
            needed |= referenced_middlewares(definition)
    return imported
