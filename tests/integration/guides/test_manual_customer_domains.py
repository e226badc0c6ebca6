"""Follows the guide to customers' domains, with Pebble as the CA."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.customer_domains import lab_ca
from tests.harness.lab import ClusterLab
from tests.harness.manual import Reader, manual_lab
from tests.harness.pebble import Pebble
from tests.harness.wait import until

pytestmark = pytest.mark.long


@pytest.fixture
def machine() -> Iterator[ClusterLab]:
    with manual_lab(workers=0, form=True) as cluster_lab:
        yield cluster_lab


@pytest.fixture
def ca(machine: ClusterLab, tmp_path: Path) -> Iterator[Pebble]:
    with lab_ca(machine, tmp_path, machine.managers[0].ip) as server:
        yield server


def test_customer_domains_guide_serves_a_listed_name_and_explains_a_failed_one(machine: ClusterLab, ca: Pebble) -> None:
    with Reader(machine, "docs/guides/customer-domains.md") as reader:
        ca.configure_dns("add-a", host="www.typo.com.", addresses=[ca.address])
        reader.run_through("--refresh")
        states = "shoal web hostnames --format '{{.State}}' web"
        until(lambda: reader.run(states).split() == ["active", "failed"], lambda: reader.run(states), timeout=60)

        reader.write_file("root.pem", ca.fetch_issuing_root())
        assert "shop.customer.com" in reader.run(
            "curl --retry 5 --retry-all-errors --cacert root.pem https://shop.customer.com/domains"
        )
        assert "www.typo.com" in reader.run("shoal status")  # a notice, so the command succeeds
