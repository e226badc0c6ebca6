"""Tests that examples/postgres-ha keeps every acknowledged commit through failures, and recovers to a point in time."""

import json
import shutil
import tempfile
import time
from pathlib import Path

import pytest

from examples.lab.layout import LabError
from tests.databases.patroni_image import EXAMPLE, ensure_base_archive
from tests.harness.lab import lab, service_containers
from tests.harness.machine import run

TIMEOUT = 600
POLL_INTERVAL = 1  # most conditions start a process on every node
# Runs on every node, and logs each acknowledged row outside the lab.
_WRITER = """
import socket, time, uuid, psycopg2
password = open("/run/secrets/app-password").read().strip()
log = open(f"/ledger/{socket.gethostname()}.log", "a", buffering=1)
while True:
    try:
        connection = psycopg2.connect(host="db", user="app", password=password, connect_timeout=5,
                                      keepalives_idle=5, keepalives_interval=2, tcp_user_timeout=10000)
        connection.autocommit = True
        while True:
            row = uuid.uuid4().hex
            connection.cursor().execute("INSERT INTO ledger VALUES (%s)", [row])
            log.write(row + "\\n")
            time.sleep(0.05)
    except psycopg2.Error as error:
        print(error, flush=True)
        time.sleep(2)
""".strip()


class Deployment:
    def __init__(self, cluster_lab, directory):
        self.lab = cluster_lab
        self.project = directory / "postgres-ha"
        self.ledger = directory / "ledger"
        self.hosts = [*cluster_lab.hosts]  # those that are neither off nor partitioned

    def prepare(self):
        shutil.copytree(EXAMPLE, self.project, ignore=shutil.ignore_patterns("secrets"))
        shutil.copytree(EXAMPLE.with_name("database"), self.project.with_name("database"))
        run(str(self.project / "create-secrets"))
        self.ledger.mkdir()
        writer = {
            "build": "image",
            "user": "root",
            "init": True,
            "restart": "always",
            "command": ["python3", "-c", _WRITER],
            "secrets": ["app-password"],
            "volumes": [f"{self.ledger}:/ledger"],
            "deploy": {"mode": "global"},
        }
        (self.project / "writer.json").write_text(json.dumps({"services": {"writer": writer}}))

    def compose(self, *arguments):
        files = ("-f", str(self.project / "compose.yaml"), "-f", str(self.project / "writer.json"))
        return self.hosts[0].shoal("compose", *files, *arguments, timeout=2 * TIMEOUT)

    def up(self):
        self.hosts[0].docker("import", str(ensure_base_archive()), "debian:13-slim", timeout=TIMEOUT)
        self.compose("up", "--wait")

    def until(self, condition, what):
        def poll():
            time.sleep(POLL_INTERVAL)
            return condition()

        seconds = self.lab.cluster.until(poll, what, timeout=TIMEOUT)
        print(f"{what}: {seconds:.0f} s", flush=True)

    def execute(self, service, *command, hosts=None):
        for host in hosts or self.hosts:
            for container in service_containers(host, f"postgres_{service}"):
                return host.docker("exec", container, *command, timeout=TIMEOUT)
        raise LabError(f"service {service} is not running")

    def query(self, statement, password=""):
        password = password or (self.project / "secrets/app-password").read_text().strip()
        url = f"postgresql://app:{password}@db/app?connect_timeout=10"
        return self.execute("writer", "psql", url, "-Atc", statement).strip()

    def member_status(self, host):
        return json.loads(self.execute("pg", "curl", "-s", "http://127.0.0.1:8008/patroni", hosts=[host]))

    def primary(self):
        return next(host for host in self.hosts if self.member_status(host)["role"] == "primary")

    def is_redundant(self):
        standbys = [standby for host in self.hosts for standby in self.member_status(host).get("replication", ())]
        has_etcd = len(self.lab.cluster.running("postgres_etcd")) == 3
        return has_etcd and [standby["sync_state"] for standby in standbys] == ["quorum", "quorum"]

    def backups(self):
        (stanza,) = json.loads(self.execute("backup", "pgbackrest", "info", "--output=json"))
        return stanza["backup"]

    def acknowledged(self):
        return {row for log in self.ledger.iterdir() for row in log.read_text().split()}

    def stored(self):
        return set(self.query("SELECT id FROM ledger").split())

    def wait_for_commits(self):
        before = len(self.acknowledged())
        self.until(lambda: len(self.acknowledged()) > before + 200, "commits are acknowledged")

    def check_recovery(self):
        """Wait for all members and for new commits, and check that no earlier one is missing."""
        self.hosts = [*self.lab.hosts]
        self.until(self.is_redundant, "both standbys are synchronous")
        self.wait_for_commits()
        acknowledged = self.acknowledged()
        stored = set()
        self.until(lambda: stored.update(self.stored()) or stored, "the rows are readable")
        assert acknowledged - stored == set()
        print(f"lost 0 of {len(acknowledged)} commits", flush=True)

    def fail_primary(self, inject_fault):
        host = self.primary()
        self.hosts.remove(host)
        inject_fault(host)
        self.wait_for_commits()
        return host


@pytest.fixture
def postgres():
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as directory,
        lab(3, 0, disk=6 << 30, disks=f"{directory}/disks") as cluster_lab,
    ):
        deployment = Deployment(cluster_lab, Path(directory))
        deployment.prepare()
        deployment.up()
        deployment.until(lambda: deployment.query("CREATE TABLE IF NOT EXISTS ledger (id text)"), "db is writable")
        deployment.check_recovery()
        yield deployment


def test_no_commit_is_lost_in_a_power_cut_a_partition_or_with_a_disk(postgres):
    host = postgres.fail_primary(lambda host: host.kill())
    host.start()
    postgres.check_recovery()

    postgres.fail_primary(lambda host: postgres.lab.cut(host.name))
    postgres.lab.heal()
    postgres.check_recovery()

    host = postgres.fail_primary(lambda host: host.kill())
    host.boot()
    host.run("find", "/var/lib/shoal/volumes", "-mindepth", "1", "-delete")
    host.start()
    postgres.check_recovery()

    postgres.compose("down")
    postgres.compose("up", "--wait")
    postgres.check_recovery()


def test_recovery_undoes_a_mistake_and_the_loss_of_all_members(postgres):
    with pytest.raises(LabError, match="password authentication failed"):
        postgres.query("SELECT 1", password="wrong")
    postgres.until(postgres.backups, "the first backup exists")
    postgres.wait_for_commits()
    before_mistake = postgres.acknowledged()
    target = postgres.query("SELECT now()")
    tomorrow = postgres.query("SELECT now() + interval '1 day'")

    with pytest.raises(LabError, match="failed; the database is unchanged"):
        postgres.compose("exec", "-T", "pg", "recover-to", tomorrow)
    postgres.check_recovery()

    postgres.query("DROP TABLE ledger")
    postgres.compose("exec", "-T", "--index", "2", "pg", "recover-to", target)
    postgres.until(postgres.is_redundant, "the standbys follow the recovered primary")
    postgres.wait_for_commits()
    recovered = postgres.stored()
    assert before_mistake <= recovered

    postgres.execute("pg", "pgbackrest", "check", hosts=[postgres.primary()])
    postgres.compose("down")
    volumes = [f"postgres_{name}-{slot}" for name in ("data", "etcd") for slot in (1, 2, 3)]
    postgres.hosts[0].shoal("volume", "rm", "--cluster", *volumes)
    postgres.compose("up", "--wait")
    postgres.wait_for_commits()
    assert recovered <= postgres.stored()
