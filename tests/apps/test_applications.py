"""Takes real applications through updates and failures on three managers with default settings.

They share the cluster, so each event reaches all of them. APPS selects some, as in APPS="django sqlite".
"""

import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from common.model.task import UNKNOWN_EXIT_CODE
from examples.lab.host import Host
from tests.apps.application import DEFINITIONS, RECOVERY_TIMEOUT, Application
from tests.apps.base_image import BASE_IMAGE, base_image
from tests.apps.traffic import Traffic
from tests.harness.lab import ClusterLab, call_host_api, tasks_on
from tests.harness.lab import lab as start_lab
from tests.harness.skips import skip_inapplicable
from tests.projects.mirror import MIRROR_URL, start_mirror

NODES = ["manager1", "manager2", "manager3"]
# Gunicorn already listens while it runs this code. To Apache and PHP-FPM, both are syntax errors.
DEFECTS = {
    "syntax": "this is a syntax error",
    "slow-import": "import time\nend = time.monotonic() + 8\nwhile time.monotonic() < end: pass\nimport missing",
}


def run_for_each(apps: list[Application], action: Callable[[Application], object]) -> None:
    with ThreadPoolExecutor(max_workers=3) as pool:
        list(pool.map(action, apps))


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with start_lab(len(NODES), 0, "--registry-mirrors", MIRROR_URL, disk=12 << 30) as hosts:
        start_mirror(hosts, {BASE_IMAGE: base_image()})
        hosts.hosts[0].shoal("volume", "target", "add", "spare", f"nodes:{NODES[-1]}")
        yield hosts


@pytest.fixture(scope="module")
def deployed(lab: ClusterLab) -> Iterator[list[Application]]:
    names = os.environ.get("APPS", "").split() or DEFINITIONS
    with TemporaryDirectory(dir="/dev/shm") as home, ExitStack() as stack:  # the nodes cannot see this directory
        apps = [stack.enter_context(closing(Application(lab, name, Path(home)))) for name in names]
        run_for_each(apps, Application.set_up)
        yield apps


@pytest.fixture
def apps(deployed: list[Application]) -> list[Application]:
    """Provide the applications, each with a new note that the test must not lose."""
    run_for_each(deployed, Application.queue_note)
    return deployed


@pytest.fixture(autouse=True)
def traffic(deployed: list[Application]) -> Iterator[dict[str, Traffic]]:
    """Send requests throughout each test, and provide their results by application."""
    with ExitStack() as stack:
        results = {app.project.name: stack.enter_context(app.send_traffic()) for app in deployed if app.has_traffic}
        yield results
    for name, requests in results.items():
        print(f"\n{name}: {requests}", flush=True)  # noqa: T201
        assert requests.success_times, name


def list_volumes(observer: Host) -> list[dict]:
    """Return the replicated volumes."""
    return [volume for volume in call_host_api(observer, "/shoal/v1/cluster/volumes") if volume.get("Wanted")]


def list_primary_volumes(observer: Host, node: str) -> list[str]:
    """Return the names of the replicated volumes whose primary is on `node`."""
    return [volume["Name"] for volume in list_volumes(observer) if volume["Home"] == node]


def wait_for_replication(lab: ClusterLab) -> None:
    """Wait until all writes so far are replicated, because a failover loses later ones."""
    now = datetime.now(UTC)

    def is_replicated(volume: dict) -> bool:
        times = [datetime.fromisoformat(copy["Taken"]) for copy in volume["Copies"] if copy["Taken"]]
        return len(times) == volume["Wanted"] and min(times) > now

    lab.cluster.until(
        lambda: all(map(is_replicated, list_volumes(lab.hosts[0]))), "replicas are current", timeout=RECOVERY_TIMEOUT
    )


def avoid_host(lab: ClusterLab, apps: list[Application], name: str) -> Host:
    """Send the visitors to another node, as DNS or a load balancer would, and return that node."""
    other = next(host for host in lab.hosts if host.name != name)
    for app in apps:
        app.connect_through(other)
    return other


def test_update_and_rollback(apps: list[Application], traffic: dict[str, Traffic]) -> None:
    run_for_each(apps, Application.update_and_roll_back)
    for name, requests in traffic.items():
        assert not requests.failures, name


@pytest.mark.parametrize("defect", DEFECTS)
def test_broken_update_is_rolled_back(apps: list[Application], traffic: dict[str, Traffic], defect: str) -> None:
    run_for_each(apps, lambda app: app.deploy_defect(DEFECTS[defect]))
    if "php" in traffic:  # it starts first
        assert not traffic["php"].failures


def test_status_reports_failing_requests(apps: list[Application], traffic: dict[str, Traffic]) -> None:
    app = next((app for app in apps if app.project.name == "php-uploads"), None)
    if app is None:
        skip_inapplicable("needs the application that has a route and traffic")
    app.project.exec("app", "touch /tmp/broken")
    app.check_status(works=False)
    assert traffic["php-uploads"].failures

    app.project.exec("app", "rm /tmp/broken")
    app.check_works()


@pytest.mark.parametrize("node", NODES)
def test_short_partition(lab: ClusterLab, apps: list[Application], node: str) -> None:
    observer = avoid_host(lab, apps, node)
    lab.cut(node)
    try:
        lab.cluster.until(lambda: call_host_api(observer, f"/nodes/{node}")["Status"]["State"] == "down", "it is down")
    finally:
        lab.heal()
    lab.cluster.until_ready()
    run_for_each(apps, Application.check_works)


@pytest.mark.parametrize("node", NODES)
def test_power_failure(lab: ClusterLab, apps: list[Application], node: str) -> None:
    observer = avoid_host(lab, apps, node)
    wait_for_replication(lab)
    if not list_primary_volumes(observer, node):
        observer.shoal("volume", "move", list_volumes(observer)[0]["Name"], node, timeout=RECOVERY_TIMEOUT)
        run_for_each(apps, Application.check_works)
        wait_for_replication(lab)
    assert list_primary_volumes(observer, node)

    lab.host(node).kill()
    try:
        run_for_each(apps, Application.check_works)
        lab.cluster.until(
            lambda: not list_primary_volumes(observer, node), "all volumes have failed over", timeout=RECOVERY_TIMEOUT
        )
    finally:
        lab.host(node).start()
        lab.cluster.until_ready()
    run_for_each(apps, Application.check_works)


@pytest.mark.parametrize("node", NODES)
def test_drain(lab: ClusterLab, apps: list[Application], node: str) -> None:
    lab.cluster.ask("node", "update", "--availability", "drain", node)
    try:
        lab.cluster.until(lambda: not tasks_on(lab.host(node)), "the node is empty", timeout=RECOVERY_TIMEOUT)
        run_for_each(apps, Application.check_works)
    finally:
        lab.cluster.ask("node", "update", "--availability", "active", node)


def list_incidents(lab: ClusterLab) -> set[str]:
    """Return the reported data losses, the volumes that were set aside, and the tasks that died with their node."""
    losses = {f"{volume['Name']} at {loss['At']}" for volume in list_volumes(lab.hosts[0]) for loss in volume["Losses"]}
    set_aside = {str(path) for host in lab.hosts for path in host.disk.glob("shoal/volumes/*.before-*")}
    tasks = call_host_api(lab.hosts[0], "/tasks")
    crashes = {task["ID"] for task in tasks if f"exit ({UNKNOWN_EXIT_CODE})" in task["Status"].get("Err", "")}
    return losses | set_aside | crashes


def test_rolling_reboot(lab: ClusterLab, apps: list[Application]) -> None:
    wait_for_replication(lab)  # the nodes have recovered from earlier tests
    earlier_incidents = list_incidents(lab)
    for host in lab.hosts:
        avoid_host(lab, apps, host.name)
        run_for_each(apps, Application.queue_note)
        host.shut_down(timeout=2 * RECOVERY_TIMEOUT)
        try:
            run_for_each(apps, Application.check_works)
        finally:
            host.start()
            lab.cluster.until_ready()
    wait_for_replication(lab)
    run_for_each(apps, Application.check_works)
    assert list_incidents(lab) <= earlier_incidents


def test_reboot_of_all_nodes(lab: ClusterLab, apps: list[Application]) -> None:
    for host in lab.hosts:
        host.kill()
    for host in lab.hosts:
        host.start()
    lab.cluster.until_ready()
    run_for_each(apps, Application.check_works)


def test_restore(lab: ClusterLab, apps: list[Application]) -> None:
    def back_up_and_restore(app: Application) -> None:
        names = [volume["Name"] for volume in list_volumes(lab.hosts[0])]
        volumes = [name for name in names if name.startswith(f"{app.project.name}_")]
        for volume in volumes:
            app.project.shoal("volume", "backup", volume, "--to", "spare")
        backed_up = app.notes.copy()
        app.check_works()
        (later_note,) = app.notes - backed_up

        for volume in volumes:
            app.project.shoal("volume", "restore", volume, "--from", "spare", "--in-place")
        app.notes = backed_up
        assert later_note not in app.check_works()

    run_for_each(apps, back_up_and_restore)
