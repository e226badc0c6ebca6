"""Takes 200 customers' names, some with wrong DNS, through a release, a leader's power cut and a renewal."""

from pathlib import Path

import pytest

from examples.lab.layout import OUTSIDE
from tests.harness.customer_domains import SaasApplication, lab_ca
from tests.harness.lab import call_host_api, lab

pytestmark = pytest.mark.long

NAMES = [f"shop.customer{number}.com" for number in range(200)]
WRONG = NAMES[::20]
RIGHT = [name for name in NAMES if name not in WRONG]
RENEWED = RIGHT[::10]
LATE = "shop.latecomer.com"


def test_customers_names_survive_a_release_a_power_cut_and_a_renewal(tmp_path: Path) -> None:
    with lab(managers=3, workers=1) as cluster_lab, lab_ca(cluster_lab, tmp_path, cluster_lab.workers[0].ip) as ca:
        cluster = cluster_lab.cluster
        entry = cluster_lab.workers[0]
        app = SaasApplication(cluster_lab, ca)

        def wait_for_state(names: list[str], state: str) -> None:
            for name in names:
                cluster.until(
                    lambda name=name: app.read_state(name)["State"] == state, f"{name} is {state}", timeout=300
                )

        def wait_until_served(address: str, names: list[str], release: str) -> None:
            def is_served() -> bool:
                return {visit.body for visit in app.visit(address, names)} == {release}

            cluster.until(is_served, f"{len(names)} names serve release {release} at {address}", timeout=90)

        def read_serials() -> dict[str, str]:
            return {name: visit.serial for name, visit in zip(RIGHT, app.visit(entry.ip, RIGHT), strict=True)}

        for name in WRONG:
            ca.configure_dns("add-a", host=f"{name}.", addresses=[OUTSIDE])
        app.create("--constraint", "node.role==worker", "--update-order", "start-first")
        app.set_list(NAMES)
        wait_for_state(RIGHT, "active")
        wait_for_state(WRONG, "failed")
        wait_until_served(entry.ip, RIGHT, "1")
        assert OUTSIDE in app.read_state(WRONG[0])["Reason"]
        assert "get no certificate" in cluster_lab.managers[0].shoal("status")  # a notice, so the command succeeds
        serials = read_serials()
        assert len({*serials.values()}) == len(RIGHT)

        with app.visitors(entry.ip, RIGHT) as visits:
            cluster_lab.managers[0].shoal("service", "update", "--detach", "--env-add", "RELEASE=2", app.SERVICE)
            wait_until_served(entry.ip, RIGHT[:5], "2")

            leader = cluster.leader()
            leader.kill()
            app.set_list([*NAMES, LATE])
            ca.configure_dns("clear-a", host=f"{WRONG[0]}.")
            wait_for_state([LATE, WRONG[0]], "active")
            wait_until_served(entry.ip, [LATE, WRONG[0]], "2")
            assert read_serials() == serials

            survivor = cluster.leader()
            for name in RENEWED:
                call_host_api(survivor, f"/shoal/v1/cluster/web/renew?name={name}", method="POST")
            leader.start()
            for name in RENEWED:
                cluster.until(
                    lambda name=name: app.visit(entry.ip, [name])[0].serial not in ("", serials[name]),
                    f"{name} is renewed",
                    timeout=300,
                )

        assert {visit.body for visit in visits} == {"1", "2"}
        wait_until_served(leader.ip, RIGHT, "2")
        wait_for_state(WRONG[1:], "failed")
        first_orders = len([app.HOSTNAME, *RIGHT, LATE, WRONG[0]])
        assert ca.log.read_text().count("Issued certificate") == first_orders + len(RENEWED)
