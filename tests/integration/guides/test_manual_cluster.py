"""Follows the guides about operating a cluster. See tests/harness/manual.py for the conventions."""

import re
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from examples.lab.host import REPO, Host
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.manual import DATABASE_DUMP, Reader, manual_lab
from tests.harness.manual_gallery import STORE_VARIABLES, GalleryReader
from tests.harness.wait import until

pytestmark = pytest.mark.long

SCRAPE = "curl --silent --unix-socket /run/shoal/shoal.sock http://localhost/metrics"
READ_NOTE = "shoal exec web cat /srv/media/note.txt"
DATABASE_FILE = "/var/lib/postgresql/data/test.txt"


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[ClusterLab]:
    """Yield a cluster with one service, because some metrics exist only while a container runs."""
    with manual_lab(workers=2, form=True) as hosts:
        options = ("--detach", "--no-resolve-image", "--name", "measured", "--constraint", "node.role==manager")
        hosts.managers[0].docker("service", "create", *options, "redis")
        hosts.cluster.until_running("measured", 1)
        yield hosts


@pytest.fixture
def shared_directory() -> Iterator[Path]:
    """Yield a directory that all hosts see. Each host has a private /tmp."""
    with TemporaryDirectory(prefix="shoal-manual-", dir="/var/tmp") as directory:
        yield Path(directory)


def test_cluster_guide_forms_a_cluster_with_remote_access() -> None:
    with manual_lab(workers=2, form=False) as hosts, Reader(hosts, "docs/guides/cluster.md") as reader:
        reader.run_through("shoal swarm join")
        reader.run_block("shoal swarm join", host=hosts.workers[1])
        hosts.cluster.until_ready()
        reader.run_through("shoal node promote")
        hosts.cluster.until(lambda: all(node.manager for node in hosts.cluster.nodes()), "all nodes are managers")
        reader.run_through("shoal cluster api enable")
        reader.run("shoal user create me --role admin; shoal context import me me.dockercontext")
        assert reader.run("shoal --context me node ls").count(" Ready ") == 3


def test_databases_guide_survives_the_loss_of_the_primary() -> None:
    with manual_lab(workers=2, form=True) as hosts, GalleryReader(hosts, "docs/guides/databases.md") as reader:
        cluster = hosts.cluster
        manager, failing, other = hosts.hosts
        reader.check_out(only="db")
        reader.run_through("shoal up --wait")
        reader.run(f"shoal exec db sh -c 'echo photo 1001 > {DATABASE_FILE}'")
        reader.run_block("shoal volume move")
        cluster.until_running("gallery_db", 1, without=[manager, other])
        until(lambda: _count_replicas_with(hosts, "photo 1001") == 2, "both replicas are synced", timeout=90, every=1)
        until(
            lambda: reader.run("shoal status || true").count("2/2") == 2,
            "both volumes are protected",
            timeout=90,
            every=3,
        )

        failing.kill()
        cluster.until_running("gallery_db", 1, without=[failing], timeout=120)
        assert reader.run(f"shoal exec db cat {DATABASE_FILE}") == "photo 1001\n"
        failing.start()
        until(lambda: "postgres.before-" in failing.docker("volume", "ls"), "the old data is kept", every=1)

        reader.run_through("shoal volume move")
        cluster.until_running("gallery_db", 1, without=[manager, other])
        assert reader.run(f"shoal exec db cat {DATABASE_FILE}") == "photo 1001\n"

        reader.finish()
        reader.run("shoal up --wait")
        until(lambda: _count_replicas_with(hosts, DATABASE_DUMP) == 1, "the dump is replicated", timeout=90, every=1)


def _count_replicas_with(hosts: ClusterLab, text: str) -> int:
    """Return the number of hosts that have `text` in a replica."""
    search = f"grep -rls -e '{text}' /var/lib/shoal --include test.txt --include all.sql || true"
    return sum("/_data/" not in path for host in hosts.hosts for path in host.run("sh", "-c", search).split())


def test_backup_guide_recovers_from_each_disaster(shared_directory: Path) -> None:
    offsite = {"s3:https://s3.example.com/backups": str(shared_directory / "offsite")}
    with manual_lab(workers=2, form=True) as hosts:
        manager, worker1, worker2 = hosts.hosts
        with GalleryReader(hosts, "docs/guides/backup.md", addresses=offsite) as reader:
            reader.check_out(only="web")
            reader.run_through("shoal up --wait")
            # A later scheduled backup could be the newest one, and lack the note.
            until(
                lambda: reader.run("shoal volume snapshots -q offsite"), "the first backup exists", timeout=120, every=5
            )
            reader.run("shoal exec web sh -c 'echo first version > /srv/media/note.txt'")
            reader.run_through("shoal volume backup")
            reader.run("shoal exec web rm /srv/media/note.txt")
            reader.run_through("--in-place")
            assert reader.run(READ_NOTE) == "first version\n"

            reader.run_through("shoal volume revert")
            assert "note.txt" not in reader.run("shoal exec web ls /srv/media")
            reader.run_block("shoal volume revert")
            assert reader.run(READ_NOTE) == "first version\n"

            tasks = hosts.cluster.running("gallery_web")
            reader.run_through("shoal volume files")  # its sample has the restored file's content
            reader.run("shoal exec web rm /srv/media/prices.txt")
            reader.run_through("--archive")
            assert reader.run("shoal exec web cat /srv/media/prices.txt") == "12 EUR\n"
            assert hosts.cluster.running("gallery_web") == tasks
            reader.skip_through("pg_restore")  # tests/projects/test_manual_dropped_table.py has a real database
        reader.run("shoal volume move ./media worker1; shoal volume backup ./media")
        recovery = _follow_recovery_guide(hosts)

        # The whole cluster is lost, and it had no cluster backup. tests/release/s3 covers the other case.
        worker1.kill()
        worker2.kill()
        _reinstall(manager)
        reader.run(STORE_VARIABLES)
        recovery.run_block("volume target add", offsite)
        assert reader.run(READ_NOTE) == "first version\n"


def _follow_recovery_guide(hosts: ClusterLab) -> Reader:
    """Lose a node and then the manager, in the backup guide's directory."""
    cluster, (manager, worker1, _) = hosts.cluster, hosts.hosts
    with GalleryReader(hosts, "docs/guides/recovery.md", "/tmp/backup") as reader:
        # A node with a volume is lost.
        worker1.kill()
        cluster.until_ready(2)
        reader.run_block("--on node3")
        cluster.until_running("gallery_web", 1, without=[worker1, manager])
        assert reader.run(READ_NOTE) == "first version\n"
        worker1.start()
        cluster.until_ready()

        # All managers are lost.
        assert "gallery_web" in reader.run_through("shoal cluster verify")
        tasks = cluster.running("gallery_web")
        _reinstall(manager)
        reader.run_block("shoal cluster restore")
        cluster.until_ready()
        assert cluster.running("gallery_web") == tasks
        assert reader.run(READ_NOTE) == "first version\n"
    return reader


def _reinstall(host: Host) -> None:
    """Replace the host with a fresh installation at the same address. The reader's files and the base image remain."""
    image = f"{host.folder}/python.tar"
    host.docker("save", "--output", image, "python:3.13-slim")
    host.kill()
    host.boot()
    host.run("find", "/var/lib/shoal", "-mindepth", "1", "-delete")
    host.start()
    host.docker("load", "--input", image)


def test_monitoring_guide_reports_health_changes_and_metrics(shared_cluster: ClusterLab) -> None:
    with Reader(shared_cluster, "docs/guides/monitoring.md") as reader:
        overview = reader.run_through("shoal doctor")
        assert "Checked 3 nodes" in overview
        assert "root@manager1 create service measured" in overview
        reader.run("mkdir -p hooks/cgi-bin; cd hooks; busybox httpd -p 127.0.0.1:8000")
        reader.write_file(
            "hooks/cgi-bin/shoal", "#!/bin/sh\nhead -c $CONTENT_LENGTH > ../received\nprintf '\\r\\nok'\n"
        )
        reader.run("chmod +x hooks/cgi-bin/shoal")
        reader.run_block("shoal notify test", {"https://hooks.example.com": "http://127.0.0.1:8000/cgi-bin"})
        assert "test" in reader.run("cat hooks/received")
        reader.run("shoal notify rm ops")
        reader.run_through("shoal user create prometheus")
        assert re.fullmatch(
            r"shoal_\w+\n-----BEGIN CERTIFICATE-----\n", reader.run("head -qn1 shoal-token shoal-ca.pem")
        )


def test_upgrade_guide_keeps_tasks_running(shared_cluster: ClusterLab) -> None:
    manager, tasks = shared_cluster.managers[0], shared_cluster.cluster.running("measured")
    with Reader(shared_cluster, "docs/guides/upgrade.md") as reader:
        reader.run_through("--dispatcher-heartbeat 60s")
        manager.stop()
        manager.start()
        shared_cluster.cluster.until_ready()
        assert reader.run("shoal node ls").count(" Ready ") == 3
        assert "worker1 is safe to stop" in reader.run_through("ok-to-stop")
    assert shared_cluster.cluster.running("measured") == tasks
    assert {node.availability for node in shared_cluster.cluster.nodes()} == {"Active"}
    assert call_host_api(manager, "/swarm")["Spec"]["Dispatcher"]["HeartbeatPeriod"] == 5 * 10**9


def test_every_metric_is_documented(shared_cluster: ClusterLab) -> None:
    page = (REPO / "docs" / "reference" / "monitoring.md").read_text()
    names = re.findall(r"^# TYPE (\w+)", shared_cluster.managers[0].run(*SCRAPE.split()), re.MULTILINE)
    assert len(names) > 40
    assert [name for name in names if f"`{name}" not in page] == []
