"""Runs a release's guides and scripts unedited: on a new node, and after an upgrade with either client.

The three nodes mostly wait for tasks, so a test runs on all of them concurrently. To save CPU time, only `_CORE_CASES` do so unless
ALL_SETUPS is set. The others run on the upgraded node with the current client, where the most has changed.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from tests.released.exceptions import KNOWN_BREAKS
from tests.released.freeze import DIRECTORY
from tests.released.node import Node, Setup, start_node

Action = Callable[[Node], None]

_CORE_CASES = ("README", "ci", "ci-from-git", "git", "rotate-env-file", "separate-env-files")


def _select_nodes(nodes: Sequence[Node], name: str) -> Sequence[Node]:
    if name in _CORE_CASES or os.environ.get("ALL_SETUPS"):
        return nodes
    return [node for node in nodes if node.setup is Setup.NEW_CLIENT]


def list_cases(version: str, guides: Mapping[str, Action]) -> list[str]:
    names = [*guides, *_list_scripts(version)]
    assert {name for release, name in KNOWN_BREAKS if release == version} <= set(names)
    return names


def _list_scripts(version: str) -> list[str]:
    return sorted(path.stem for path in (DIRECTORY / version).glob("scripts/*.sh"))


def _run_on_each(nodes: Sequence[Node], action: Action) -> None:
    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(action, node) for node in nodes]
    errors = []
    for node, future in zip(nodes, futures, strict=True):
        if error := future.exception():
            error.add_note(f"on {node.setup.value}")
            errors.append(error)
    if errors:
        raise BaseExceptionGroup(f"{len(errors)} of {len(nodes)} nodes failed", errors)


@contextmanager
def start_nodes(version: str, request: pytest.FixtureRequest, *preparations: Action) -> Iterator[list[Node]]:
    """Start a node for each setup. The release runs the selected tests' scripts first, which also proves that they worked."""
    selected = {item.callspec.params["name"] for item in request.session.items if item.path == request.path}
    scripts = [name for name in _list_scripts(version) if name in selected]

    with ExitStack() as stack:
        nodes = [stack.enter_context(start_node(version, setup)) for setup in Setup]
        released = [node for node in nodes if node.setup is not Setup.NEW_NODE]
        for action in preparations:
            _run_on_each(released, action)
        for name in scripts:
            first_round = partial(Node.run_script, name=name, steps="ROUND=1; setup; run")
            _run_on_each(_select_nodes(released, name), first_round)
        for node in released:
            node.upgrade()
        yield nodes


def check_case(nodes: Sequence[Node], name: str, guides: Mapping[str, Action]) -> None:
    """Check that a guide or script succeeds, or fails exactly as KNOWN_BREAKS says."""
    action = guides.get(name) or partial(_run_second_round, name)

    def check(node: Node) -> None:
        known = KNOWN_BREAKS.get((node.version, name))
        if known and node.setup in known.setups:
            with pytest.raises(AssertionError, match=re.escape(known.output)):
                action(node)
        else:
            action(node)

    _run_on_each(_select_nodes(nodes, name), check)


def _run_second_round(name: str, node: Node) -> None:
    if node.setup is Setup.NEW_NODE:
        node.run_script(name, "ROUND=2; setup")
    node.run_script(name, "ROUND=2; run")
