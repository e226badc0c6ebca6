"""The work of the control loops grows linearly with the number of volumes that one service mounts."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from manager.store.view import LiveStoreView
from tests.simulation.test_volume_data import cluster_of_four
from tests.simulation.volumes import SimulatedVolume, volume_service_spec


def count_store_reads(volume_count: int, suffix: str) -> Counter[str]:
    """Deploy a service, restart the loops and drain its node. Return the number of store reads in each phase."""
    reads: Counter[str] = Counter()
    cluster, phase = cluster_of_four(), "deploy"
    sources = [f"v{number}{suffix}" for number in range(volume_count)]
    volumes = [SimulatedVolume(cluster, source.replace("{{.Task.Slot}}", "1")) for source in sources]

    def with_read_counter(method: Callable[..., Any]) -> Callable[..., Any]:
        def read(*args: Any) -> Any:
            reads[phase] += 1
            return method(*args)

        return read

    def replicate() -> None:
        for _ in range(4):
            volumes[0].run_until_idle()
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(cluster, "settle", lambda: None)  # a node reports all of its volumes in one message
                for volume in volumes:
                    volume.write()
                    volume.replicate()
                    volume.report_state()
        volumes[0].run_until_idle()

    with pytest.MonkeyPatch.context() as patch:
        for name in ("get", "find", "all"):
            patch.setattr(LiveStoreView, name, with_read_counter(getattr(LiveStoreView, name)))
        cluster.create("db", volume_service_spec(volume=" ".join(sources), copies="1"))
        replicate()
        (primary,) = {volume.placement.primary for volume in volumes}
        (replica,) = {node for volume in volumes for node in volume.placement.replicas}
        phase = "restart"
        cluster.queue.start(cluster.view)
        cluster.settle()
        phase = "move"
        cluster.set_node(primary, availability="drain")
        replicate()
    assert {volume.placement.primary for volume in volumes} == {replica}
    return reads


@pytest.mark.parametrize("suffix", ["", "-{{.Task.Slot}}"])
def test_store_reads_grow_linearly_with_volume_count(suffix: str) -> None:
    few, many = count_store_reads(6, suffix), count_store_reads(24, suffix)
    growth = {phase: many[phase] / few[phase] for phase in ("deploy", "restart", "move")}
    assert max(growth.values()) < 5, growth
