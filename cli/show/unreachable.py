"""Names the nodes that are missing from a response about the whole cluster."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cli.escape import echo, escape_control_chars

if TYPE_CHECKING:
    from common.responses.nodes import NodeFailureJson


def warn_about_unreachable_nodes(subject: str, failures: Iterable[NodeFailureJson]) -> None:
    for failure in failures:
        warning = f"WARNING: cannot query the {subject} on node {failure['Node']}: {failure['Reason']}"
        echo(escape_control_chars(warning), err=True)
