"""A project that a version before 0.2.0 deployed from a remote client keeps its data and its tasks after a stepwise upgrade."""

import sys
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.images import busybox_archive
from tests.harness.release import booted_lab, install_release
from tests.harness.wait import until
from tests.projects.project import Project, Target

pytestmark = pytest.mark.slow

RELEASE = "796f150c"  # has neither project volumes nor stored pins
# 0.3.0 is the last release that adopts its containers. 0.8.0 can replace a running 0.3.0.
INTERMEDIATE_RELEASES = ("bd34eae9", "ead2a403")
IDLE = "image: busybox, pull_policy: never, command: sleep 9999, stop_signal: SIGKILL, restart: always"
COMPOSE = f"services: {{db: {{{IDLE}, volumes: ['./postgres:/data']}}, web: {{{IDLE}}}}}"


def assert_upgrade_is_refused(host: Host, *arguments: str) -> None:
    stamp = host.run("cat", "/var/lib/shoal/format.json")
    with pytest.raises(LabError, match="one minor version at a time"):
        host.run(sys.executable, "-m", "shoal", "daemon", *arguments)
    assert host.run("cat", "/var/lib/shoal/format.json") == stamp


def test_data_in_a_project_directory_survives_the_upgrade() -> None:
    with booted_lab(managers=1, workers=1) as lab, TemporaryDirectory(dir="/dev/shm") as home:
        for host in lab.hosts:
            host.install(RELEASE)
            host.start()
        lab.load(busybox_archive())
        lab.cluster.form()
        lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine
        project = Project(Target(lab.hosts, is_local=False), "shop", Path(home, "checkout"), Path(home))
        project.write({"compose.yaml": COMPOSE})
        old_client = replace(project, client_source=install_release(RELEASE) / "source")
        old_client.shoal("up", "-d")
        project.exec("db", "echo precious >/data/row")
        tasks = [project.running_task(service)["ID"] for service in ("db", "web")]
        assert "one minor version at a time" in project.try_shoal("up", "-d").stderr

        node = project.host_of("db")
        assert_upgrade_is_refused(node, "setup")
        node.stop()
        assert_upgrade_is_refused(node)  # the containers are still running
        for release in INTERMEDIATE_RELEASES:
            for host in lab.hosts:
                host.stop()
                host.install(release)
                host.start()
            lab.cluster.until_ready()

        for host in lab.hosts:
            host.install_current()
            host.stop()
            host.start()
        lab.cluster.until_ready()
        until(lambda: "shop_db.1" in project.shoal("service", "pins"), "the database is pinned", every=0.2)
        colleague = replace(project, directory=project.home / "colleague")
        colleague.write({"compose.yaml": COMPOSE, "postgres/PG_VERSION": "17"})
        for checkout in (project, colleague):
            assert f"./postgres stays in {project.directory}/postgres" in checkout.try_shoal("up", "-d").stderr
            assert [project.running_task(service)["ID"] for service in ("db", "web")] == tasks

        project.shoal("down", "--yes")
        crowd = ("--replicas", "3", "--constraint", f"node.hostname=={node.name}", "--no-resolve-image", "--detach")
        project.shoal("service", "create", *crowd, "--stop-signal", "SIGKILL", "busybox", "sleep", "9999")
        colleague.compose("up", "-d")
        assert colleague.exec("db", "cat /data/row") == "precious"
