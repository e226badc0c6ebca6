"""Tests and breaks the links between a lab's nodes."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from common.protocol.checkup import CHECKUP_PATH
from examples.lab.host import Host
from tests.harness import api
from tests.harness.lab import ClusterLab


def request_checkup(cluster: ClusterLab, **body: object) -> Any:
    return api.request_json(
        Path(cluster.managers[0].url.removeprefix("unix://")), CHECKUP_PATH, method="POST", body=body
    )


def data_path_findings(cluster: ClusterLab) -> list[tuple[str, str, str]]:
    """Test all nodes, and return the node, text and next step of each finding."""
    names = [host.name for host in cluster.hosts]
    report = request_checkup(cluster, DataPathNodes=names)
    assert report["nodes"] == names, report
    return [(finding["node"], finding["text"], finding["next"]) for finding in report["findings"]]


@contextmanager
def dropping(host: Host, match: str) -> Iterator[None]:
    """Drop the matching packets that arrive at the host."""
    host.run("nft", f"add table ip other {{ chain input {{ type filter hook input priority 0; {match} drop; }}; }}")
    try:
        yield
    finally:
        host.run("nft", "delete table ip other")
