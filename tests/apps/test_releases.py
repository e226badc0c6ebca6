"""Takes gunicorn and Celery through ten releases with default settings, while customers use them."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from examples.lab.processes import load_factor
from tests.apps.base_image import BASE_IMAGE, base_image
from tests.apps.customers import Customers
from tests.apps.traffic import send_traffic
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.lab import lab as start_lab
from tests.harness.wait import until
from tests.projects.mirror import MIRROR_URL, start_mirror
from tests.projects.project import Project, Target

RELEASES = ["1", "2", "3-crash", "4", "5-migration", "6", "7-errors", "8", "9", "10"]
MAX_JOB_WAIT = 20  # seconds


@pytest.fixture
def lab() -> Iterator[ClusterLab]:
    with start_lab(1, 1, "--registry-mirrors", MIRROR_URL, disk=8 << 30) as hosts:
        start_mirror(hosts, {BASE_IMAGE: base_image()})
        yield hosts


@pytest.fixture
def project(lab: ClusterLab) -> Iterator[Project]:
    with TemporaryDirectory(dir="/dev/shm") as home:  # the nodes cannot see this directory
        shutil.copytree(Path(__file__).parent / "projects", home, dirs_exist_ok=True)
        project = Project(
            Target(lab.hosts, is_local=False), "saas", Path(home, "saas"), Path(home), command_timeout=300
        )
        project.write({"release": "0"})
        project.up()
        yield project


@contextmanager
def run_long_job(customers: Customers, name: str) -> Iterator[None]:
    """Keep a job running until the block ends. It must then finish."""

    def wait_for(state: str) -> None:
        until(lambda: customers.read_records()["long"].get(name) == state, f"job {name} is {state}", every=0.5)

    customers.request("POST", f"/long/{name}")
    wait_for("running")
    yield
    customers.request("DELETE", f"/long/{name}")
    wait_for("finished")


def wait_for_old_tasks(project: Project) -> None:
    def list_old_tasks() -> list[str]:
        tasks = call_host_api(project.target.hosts[0], "/tasks", filters={"desired-state": ["shutdown"]})
        return [task["ID"] for task in tasks if task["Status"]["State"] == "running"]

    until(lambda: not list_old_tasks(), "the replaced tasks have stopped", timeout=60, every=1)


def test_ten_releases_cut_no_upload_stall_no_job_and_undo_the_bad_ones(lab: ClusterLab, project: Project) -> None:
    customers = Customers(lab.hosts[0].ip, Path(f"/proc/{lab.rack.require_init().pid}/ns/net"))
    working_release = "0"

    for release in RELEASES:
        is_good = release.isdigit()
        project.write({"release": release})

        with send_traffic(customers.queue_short_job) as traffic, customers.keep_websocket_open():
            with run_long_job(customers, release), customers.upload_slowly():
                result = project.try_shoal("up", "--wait")
                output = result.stdout + result.stderr
                print(f"release {release}:\n{output}", flush=True)  # noqa: T201
                assert result.returncode == (0 if is_good else 1)

                if is_good:
                    working_release = release
                else:
                    assert ("service migrate:" if release.endswith("migration") else "service web:") in output
                assert customers.read_records()["release"] == working_release
                assert project.shoal("service", "run", "saas_report") == working_release
            wait_for_old_tasks(project)

        is_tried_on_visitors = release.endswith(("crash", "errors"))  # gunicorn listens before it loads the application
        assert is_tried_on_visitors or not traffic.failures
        waits = sorted(json.loads(customers.request("DELETE", "/short")))
        # Celery leaves one read pending on Redis when it stops, and returns that job to the queue only when it exits.
        assert waits[-2] <= MAX_JOB_WAIT * load_factor()
