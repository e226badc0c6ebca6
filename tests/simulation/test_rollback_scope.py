"""Checks when an automatic rollback starts, and what it restores, for projects that the sequence tester does not generate."""

import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.simulation.sequences.project import Project
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import virtual_cluster


class ProjectWithSecondWorker(Project):
    def files(self) -> dict[str, str]:
        files = super().files()
        document = json.loads(files["compose.yaml"])
        document["services"]["cron"] = replace(self, worker="cron")._service("worker")
        return files | {"compose.yaml": json.dumps(document)}


class ProjectWithRetriedMigration(Project):
    def _service(self, role: str) -> dict:
        service = super()._service(role)
        del service["x-shoal"]["ready_timeout"]
        if role == "migrate":
            service["restart"] = "on-failure"
        return service


def test_failed_worker_gets_its_files_back_from_a_service_that_the_release_added(tmp_path: Path) -> None:
    with virtual_cluster() as target:
        user = StackUser(target, "shop", tmp_path / "shop", print)
        user.do_edit("uploads", "path")
        user.do_up()
        user.file = ProjectWithSecondWorker("shop", uploads="path", release="2", fault="worker-crash")

        assert user.shoal("up", "--wait").code == 1
        target.wait(60)

        assert target.read_project_file("shop") == "1"
        assert {each.name: each.release for each in user.checks.servers()}["web"] == "1.1"


@pytest.mark.parametrize("uploads", ["none", "path"])
@pytest.mark.parametrize(("outage", "release"), [(60, "2.1"), (3600, "1.1")])
def test_stopped_site_awaits_a_retried_migration_until_its_ready_timeout(
    tmp_path: Path, uploads: str, outage: int, release: str
) -> None:
    with virtual_cluster() as target:
        user = StackUser(target, "shop", tmp_path / "shop", print)
        user.file = ProjectWithRetriedMigration("shop", uploads=uploads)
        user.do_up()
        user.do_stop("all")
        user.do_edit("release", "next")
        world = target.world
        read_container = world.container
        database_opens_at = target.now() + outage

        def fail_early_migrations(task):
            container = read_container(task)
            is_early = container.role == "migrate" and task.created_at.timestamp() < database_opens_at
            return container._replace(fault="crash") if is_early else container

        with patch.object(world, "container", fail_early_migrations):
            user.shoal("up", "-d")
            target.wait(600)

        assert [each.release for each in user.checks.servers() if each.role == "web"] == [release]
