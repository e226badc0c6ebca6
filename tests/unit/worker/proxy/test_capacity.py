"""Tests how the proxy's capacity follows from the node."""

import resource

import pytest

from worker.proxy.capacity import compute_capacity
from worker.proxy.process import compute_draining_limit

UNIT_FILE_LIMIT = 1048576


@pytest.mark.parametrize(
    ("mebibytes", "descriptors", "expected"),
    [
        (512, UNIT_FILE_LIMIT, 16_384),
        (1024, UNIT_FILE_LIMIT, 25_600),
        (4096, UNIT_FILE_LIMIT, 37_888),
        (16384, resource.RLIM_INFINITY, 87_040),
        (1 << 20, UNIT_FILE_LIMIT, 524_088),
        (4096, 20_000, 9_800),
        (4096, 256, 100),
    ],
)
def test_capacity_is_bounded_by_memory_and_descriptors(mebibytes: int, descriptors: int, expected: int) -> None:
    assert compute_capacity(mebibytes << 20, descriptors) == expected


def test_draining_processes_with_many_certificates_cannot_fill_the_memory() -> None:
    limits = [compute_draining_limit(2 << 30, certificates) for certificates in (0, 500, 5000, 50_000)]
    assert limits == [16, 16, 4, 2]
