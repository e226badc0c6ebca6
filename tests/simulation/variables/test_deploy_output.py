"""Tests what a deploy prints without a terminal."""

import json

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

NAMES = ("cache", "migrate", "nightly", "proxy", "web", "worker")


def write_release(laptop: Checkout, tag: str, migration: str = "") -> None:
    after_migration = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    app = {"image": f"app:{tag}", "restart": "always", **after_migration}
    services = {
        "cache": {"image": "cache", "restart": "always"},
        "proxy": {"image": "proxy", "restart": "always", "ports": ["80:80"]},
        "migrate": {"image": f"migrate:{migration or tag}"},
        "nightly": {"image": f"app:{tag}", "x-shoal": {"schedule": "0 3 1 1 *"}},
        "web": {**app, "deploy": {"replicas": 2}},
        "worker": app,
    }
    laptop.write({"compose.yaml": f"services: {json.dumps(services)}"})


def read_status_lines(output: str) -> list[str]:
    lines = (" ".join(line.split()) for line in output.splitlines())
    return sorted(line for line in lines if line.startswith(NAMES) and "http" not in line)


def test_healthy_release_prints_one_line_for_each_changed_service(laptop: Checkout) -> None:
    write_release(laptop, "1")
    assert len(read_status_lines(laptop.shoal("up --wait"))) == len(NAMES)

    write_release(laptop, "2")
    changed = ["nightly scheduled", "web 2/2 running", "worker 1/1 running"]
    assert read_status_lines(laptop.shoal("up --wait")) == ["migrate 1/1 complete", *changed]
    assert read_status_lines(laptop.shoal("rollback")) == ["migrate stopped", *changed]

    write_release(laptop, "3")
    assert read_status_lines(laptop.shoal("up -d")) == ["migrate", "nightly", "web", "worker"]


def test_unchanged_service_is_reported_if_the_deploy_lets_it_start(laptop: Checkout) -> None:
    write_release(laptop, "1", migration="crash")
    assert "Serving now in web: nothing" in laptop.shoal("up --wait", 1)

    write_release(laptop, "1")
    assert "web 2/2 running" in read_status_lines(laptop.shoal("up --wait"))


@pytest.mark.parametrize("flag", ["--wait", "-d"])
def test_failed_migration_reports_the_services_that_still_serve(laptop: Checkout, flag: str) -> None:
    write_release(laptop, "1")
    laptop.shoal("up --wait")

    write_release(laptop, "2", migration="crash")
    output = laptop.shoal(f"up {flag}", 1)
    assert "service migrate: exit 1\n  Serving now in proxy: 1/1 tasks\n" in output
    assert "Serving now: the previous version (2/2 tasks)" in output
    assert "shoal service logs shop_migrate" in output
    assert "is down" not in output
