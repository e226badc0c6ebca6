"""Follows the guides about operating a cluster. See tests/harness/manual.py for the conventions."""

import re
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from examples.lab.host import REPO, Host
from tests.harness.git_repository import GitRepository
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.manual import DATABASE_DUMP, WELCOME_PAGE, Reader, manual_lab
from tests.harness.wait import until

SCRAPE = "curl --silent --unix-socket /run/shoal/shoal.sock http://localhost/metrics"
READ_NOTE = "shoal exec shop_web cat /uploads/note.txt"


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
        assert reader.run_through("shoal node ls").count(" Ready ") == 3
        reader.run_through("shoal node promote")
        hosts.cluster.until(lambda: all(node.manager for node in hosts.cluster.nodes()), "all nodes are managers")
        assert reader.run_through("shoal --context prod node ls").count(" Ready ") == 3
        reader.run("shoal context use prod")
        assert WELCOME_PAGE in reader.run_block("shoal up --wait", {"203.0.113.2": hosts.workers[0].ip})
        assert len(hosts.cluster.running("shop_web")) == 3


def test_users_guide_grants_and_revokes_access() -> None:
    with manual_lab(workers=0, form=False) as hosts, Reader(hosts, "docs/guides/users.md") as reader:
        assert re.search(r"shop_web +replicated +1/1", reader.run_through("shoal --context alice up"))
        assert "access to stack blog is denied" in reader.run("! shoal --context alice up -d -p blog")
        token = reader.run_through("shoal user create bot").strip()
        request = f"curl --cacert <(shoal swarm ca) -H 'Authorization: Bearer {token}' https://10.77.0.11:2376/services"
        assert "shop_web" in reader.run(request)
        reader.run_through("shoal user renew alice")
        until(lambda: "shop_web" not in reader.run(request), "the token is revoked")
        reader.run("! shoal --context alice service ls")
        assert "shop_web" in reader.run("shoal context import new alice.dockercontext; shoal --context new service ls")


def test_ci_guide_deploys_as_a_restricted_user_and_from_git(shared_directory: Path) -> None:
    with manual_lab(workers=0, form=False) as hosts:
        prerequisites = Reader(hosts, "docs/guides/cluster.md")
        prerequisites.run_block("shoal swarm init")
        prerequisites.run_block("shoal cluster api enable")
        with Reader(hosts, "docs/guides/ci.md") as reader:
            assert "+ service shop_web" in reader.run_through("shoal up --wait")
            assert WELCOME_PAGE in reader.run("curl http://localhost:8080/")
            assert "ci@10.77.0.11" in reader.run_through("stack history")
        assert hosts.managers[0].docker("service", "ls", "-q") == ""

        repository = GitRepository(shared_directory / "shop")
        commit = repository.commit({"compose.yaml": "services: {web: {image: nginx}}\n"})
        reader.run(
            f"echo token > token.txt; ln -s {repository.directory}/.git shop.git; busybox httpd -p 127.0.0.1:8000"
        )
        reader.run_block("shoal stack follow", {"https://git.example.com": "http://127.0.0.1:8000"})
        hosts.cluster.until_running("shop_web", 1)
        assert commit[:7] in reader.run("shoal stack history shop")


def test_databases_guide_survives_the_loss_of_the_primary() -> None:
    with manual_lab(workers=2, form=True) as hosts:
        cluster, failing = hosts.cluster, hosts.host("worker1")
        with Reader(hosts, "docs/guides/databases.md") as reader:
            reader.run_through("shoal volume move")
            cluster.until_running("shop_db", 1, without=[hosts.host("manager1"), hosts.host("worker2")])
            until(
                lambda: _count_replicas_with(hosts, "order 1001") == 2, "both replicas are synced", timeout=90, every=1
            )
            failing.kill()
            cluster.until_running("shop_db", 1, without=[failing], timeout=90)
            reader.run_through("shoal service ps shop_db")
            failing.start()
            until(lambda: "shop_data.before-" in failing.docker("volume", "ls"), "the old data is kept", every=1)

            assert re.search(r"shop_data +worker1 ", reader.run_through("shoal volume move"))
            reader.run_through("--availability drain")
            cluster.until_running("shop_db", 1, without=[failing])
            assert reader.run("shoal exec shop_db cat /var/lib/postgresql/data/test.txt") == "order 1001\n"

            reader.run_through("shoal up -f dumps.yaml")
            until(
                lambda: _count_replicas_with(hosts, DATABASE_DUMP) == 1, "the dump is replicated", timeout=90, every=1
            )
            reader.run_through("shoal up -f members.yaml")
            assert len({task.host for task in cluster.running("members_db")}) == 3
        assert hosts.managers[0].docker("service", "ls", "-q") == ""


def _count_replicas_with(hosts: ClusterLab, text: str) -> int:
    """Return the number of hosts that have `text` in a replica."""
    search = f"grep -rls -e '{text}' /var/lib/shoal --include test.txt --include all.sql || true"
    return sum("/_data/" not in path for host in hosts.hosts for path in host.run("sh", "-c", search).split())


def test_backup_guide_recovers_from_each_disaster(shared_directory: Path) -> None:
    offsite = {"s3:https://s3.example.com/backups": str(shared_directory / "offsite")}
    with manual_lab(workers=2, form=True) as hosts:
        manager, worker1, worker2 = hosts.hosts
        with Reader(hosts, "docs/guides/backup.md") as reader:
            reader.run_through("shoal up --wait")
            # `volume check` needs an exclusive lock, which the first scheduled backup would compete for.
            until(
                lambda: "BACKUP" in manager.shoal("volume", "ls", "--cluster"), "a backup starts", timeout=60, every=2
            )
            assert "no errors were found" in reader.run_through("shoal volume check spare")
            reader.run_block("cat > s3.env", offsite)
            reader.run("shoal volume move shop_uploads worker1; shoal volume backup shop_uploads --to offsite")
            recovery = _follow_recovery_guide(hosts)

        # The whole cluster is lost, and it had no cluster backup. tests/release/s3 covers the other case.
        worker1.kill()
        worker2.kill()
        _reinstall(manager)
        reader.run("sed -i 's/to: spare/to: offsite/' compose.yaml")
        recovery.run_block("s3.env --key-file offsite.key", offsite)
        recovery.run_block("--from offsite\nshoal up")
        assert reader.run(READ_NOTE) == "first version\n"


def _follow_recovery_guide(hosts: ClusterLab) -> Reader:
    """Lose a node and then the manager, in the backup guide's directory."""
    cluster, (manager, worker1, _) = hosts.cluster, hosts.hosts
    with Reader(hosts, "docs/guides/recovery.md", "/tmp/backup") as reader:
        # A node with a volume is lost.
        worker1.kill()
        cluster.until_ready(2)
        reader.run_block("--on worker2")
        cluster.until_running("shop_web", 1, without=[worker1, manager])
        assert reader.run(READ_NOTE) == "first version\n"
        worker1.start()
        cluster.until_ready()

        # All managers are lost.
        assert "shop_web" in reader.run_through("shoal cluster verify")
        tasks = cluster.running("shop_web")
        _reinstall(manager)
        reader.run_block("shoal cluster restore")
        cluster.until_ready()
        assert cluster.running("shop_web") == tasks
        assert reader.run(READ_NOTE) == "first version\n"
    return reader


def _reinstall(host: Host) -> None:
    """Replace the host with a fresh installation at the same address. The reader's files and the nginx image remain."""
    image = f"{host.folder}/nginx.tar"
    host.docker("save", "--output", image, "nginx")
    host.kill()
    host.boot()
    host.run("find", "/var/lib/shoal", "-mindepth", "1", "-delete")
    host.start()
    host.docker("load", "--input", image)


def test_monitoring_guide_reports_health_changes_and_metrics(shared_cluster: ClusterLab) -> None:
    with Reader(shared_cluster, "docs/guides/monitoring.md") as reader:
        assert "Checked 3 nodes" in reader.run_through("shoal doctor")
        reader.run("mkdir -p hooks/cgi-bin; cd hooks; busybox httpd -p 127.0.0.1:8000")
        reader.write_file(
            "hooks/cgi-bin/shoal", "#!/bin/sh\nhead -c $CONTENT_LENGTH > ../received\nprintf '\\r\\nok'\n"
        )
        reader.run("chmod +x hooks/cgi-bin/shoal")
        reader.run_block("shoal notify test", {"https://hooks.example.com": "http://127.0.0.1:8000/cgi-bin"})
        assert "test" in reader.run("cat hooks/received")
        assert re.search(r"^ops ", reader.run_through("shoal notify ls"), re.MULTILINE)
        reader.run("shoal notify rm ops; shoal run --rm --name short-lived busybox true")
        assert "name=short-lived" in reader.run_through("event=die")
        assert "root@manager1 create service measured" in reader.run_through("--audit")
        assert "# TYPE shoal_" in reader.run_through("/metrics")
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
        assert reader.run_through("shoal node ls").count(" Ready ") == 3
        assert "worker1 is safe to stop" in reader.run_through("ok-to-stop")
    assert shared_cluster.cluster.running("measured") == tasks
    assert {node.availability for node in shared_cluster.cluster.nodes()} == {"Active"}
    assert call_host_api(manager, "/swarm")["Spec"]["Dispatcher"]["HeartbeatPeriod"] == 5 * 10**9


def test_every_metric_is_documented(shared_cluster: ClusterLab) -> None:
    """The page abbreviates metrics that share a prefix: `shoal_raft_term`, `_leads`."""
    page = (REPO / "docs" / "reference" / "monitoring.md").read_text()
    names = re.findall(r"^# TYPE (\w+)", shared_cluster.managers[0].run(*SCRAPE.split()), re.MULTILINE)
    suffixes = tuple(re.findall(r"`(_\w+)[`{]", page))
    assert len(names) > 40
    assert [name for name in names if f"`{name}" not in page and not name.endswith(suffixes)] == []
