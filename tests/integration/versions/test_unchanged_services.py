"""A service whose files have not changed since an earlier release keeps all of its volumes at its next deploy."""

import subprocess
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from examples.lab.host import Host
from tests.data import make_cluster
from tests.harness.images import archive, busybox_layer
from tests.harness.lab import call_host_api, service_containers
from tests.harness.release import PREVIOUS_RELEASE, booted_lab, install_release
from tests.harness.stored_clusters import boot_hosts, read_recording, read_task_file
from tests.harness.wait import until
from tests.projects.project import Project, Target

pytestmark = pytest.mark.slow

IDLE = "pull_policy: never, command: sleep 9999, stop_signal: SIGKILL, env_file: app.env"
COMPOSE = f"""
services:
  named: {{{IDLE}, image: plain, volumes: ["data:/data"]}}
  anonymous: {{{IDLE}, image: plain, volumes: [/data]}}
  declared: {{{IDLE}, image: with-volume}}
  other: {{{IDLE}, image: plain}}
volumes: {{data: {{}}}}
"""
DATA_SERVICES = ("named", "anonymous", "declared")


def list_volumes(host: Host, service: str) -> dict[str, str]:
    [container] = service_containers(host, service)
    mounts = call_host_api(host, f"/containers/{container}/json")["Mounts"]
    return {mount["Destination"]: mount["Name"] for mount in mounts if mount["Type"] == "volume"}


def test_stored_project_keeps_its_volumes(tmp_path: Path) -> None:
    recording = read_recording("457761a4")  # 0.2.0, the first release with `shoal up`
    with boot_hosts(recording, 0) as lab:
        [host] = lab.hosts
        files = (recording.directory / "manager1.tar.xz").read_bytes()
        subprocess.run(host.command(*make_cluster.TAR, "-C", make_cluster.ROOT, "-xJ"), input=files, check=True)
        host.start()
        until(lambda: service_containers(host, "site_web"), "the task starts again", timeout=60, every=0.2)
        volumes = list_volumes(host, "site_web")
        assert {"/media", "/settings.ini", "/pinned"} <= volumes.keys()

        project = make_cluster.write_site_checkout(host, tmp_path, revision=2)
        project.shoal("up", "--wait", "--yes")  # without the .env of the fixture's failed deploy

        assert list_volumes(host, "site_web") == volumes
        contents = [
            read_task_file(host, "site_web", path) for path in ("/media/upload", "/settings.ini", "/pinned/row")
        ]
        assert contents == ["uploaded", "settings, edited", "pinned"]


def test_service_that_the_previous_release_left_with_swarm_behavior_keeps_its_volumes() -> None:
    with booted_lab(managers=1, workers=1) as lab, TemporaryDirectory(dir="/dev/shm") as home:
        manager, worker = lab.hosts
        for host in lab.hosts:
            host.install(PREVIOUS_RELEASE)
            host.start()
        for name, config in (("plain", {}), ("with-volume", {"Volumes": {"/data": {}}})):
            Path(home, name).write_bytes(archive([busybox_layer()], [f"{name}:latest"], config))
            lab.load(Path(home, name))
        lab.cluster.form()
        lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine
        project = Project(Target(lab.hosts, is_local=False), "shop", Path(home, "checkout"), Path(home))
        project.write({"compose.yaml": COMPOSE, "app.env": "A='1'"})  # only Swarm keeps the quotes
        old_client = replace(project, client_source=install_release(PREVIOUS_RELEASE) / "source")

        def list_tasks() -> list[str]:
            return [project.running_task(service)["ID"] for service in DATA_SERVICES]

        # All tasks start on the manager, so that the scheduler prefers the worker afterward.
        old_client.shoal("node", "update", "--availability", "pause", worker.name)
        old_client.shoal("stack", "deploy", "--detach=false", "--resolve-image=never", "-c", "compose.yaml", "shop")
        old_client.shoal("node", "update", "--availability", "active", worker.name)
        old_client.up("other")
        tasks = list_tasks()
        assert "keeping the behavior from before 0.2.0" in old_client.try_shoal("up", "--wait").stderr
        for service in DATA_SERVICES:
            old_client.exec(service, "echo precious >/data/row")

        def assert_deploy_changes_nothing(client: Project) -> None:
            client.up()
            assert list_tasks() == tasks
            assert [client.exec(service, "cat /data/row") for service in DATA_SERVICES] == ["precious"] * 3

        for host in (worker, manager):
            host.install_current()
            host.stop()
            host.start()
        lab.cluster.until_ready()
        assert_deploy_changes_nothing(old_client)
        assert_deploy_changes_nothing(project)
