from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.simulation.sequences import virtual
from tests.simulation.variables.checkout import AnyProjectWorld, Checkout


@pytest.fixture
def laptop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Checkout]:
    monkeypatch.setattr(virtual, "World", AnyProjectWorld)
    with virtual.virtual_cluster() as cluster:
        yield Checkout(cluster, tmp_path / "laptop")


@pytest.fixture
def clone(laptop: Checkout, tmp_path: Path) -> Checkout:
    return Checkout(laptop.cluster, tmp_path / "clone")
