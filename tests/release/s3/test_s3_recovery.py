"""Follows the disaster recovery guide against SeaweedFS, a real S3 server, after destroying every node of a cluster."""

import signal
import subprocess
import sys

import pytest

from examples.lab.cluster import Cluster
from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.lab import call_host_api, lab
from tests.harness.manual import Reader
from tests.harness.s3 import s3_server
from tests.harness.wait import until

IMAGE = "localhost:5000/shop/db:1"
PROJECT = f"""
name: shop
services:
  db:
    image: {IMAGE}
    command: [sh, -c, "cat /run/secrets/password >>/data/starts; exec sleep 100000"]
    stop_signal: SIGKILL
    restart: always
    secrets: [password]
    volumes: ["data:/data"]
volumes:
  data: {{x-shoal: {{copies: 1, backup: {{to: offsite}}}}}}
secrets:
  password: {{file: password}}
"""
CHECKSUM = "shoal exec shop_db sha256sum /data/rows"


def test_cluster_recovers_from_s3_after_the_loss_of_all_nodes() -> None:
    with lab(managers=1, workers=4, form=False) as hosts:
        manager, worker, replacement, newcomer, storage = hosts.hosts
        reader = Reader(hosts, "docs/guides/recovery.md", "/tmp/recovery")
        with s3_server(storage) as repository:
            offsite = {"s3:https://s3.example.com/backups": repository}
            Cluster([manager, worker]).form()
            Reader(hosts, "docs/guides/backup.md", "/tmp/recovery").run_block("cat > s3.env", offsite)
            checksum = _deploy_and_back_up(reader, worker)
            cluster_id = call_host_api(manager, "/swarm")["ID"]
            saved = reader.run("tar -c s3.env offsite.key | base64")
            manager.kill()
            worker.kill()

            reader.run("base64 -d | tar -x", replacement, stdin=saved)
            flags = "--from", repository, "--env-file", "s3.env", "--key-file", "offsite.key"
            recover = " ".join(("shoal cluster recover", *flags))
            _check_errors_change_nothing(reader, replacement, recover, storage)
            _interrupt_recovery(replacement, recover)
            assert "Recovered cluster" in reader.run(recover, replacement)

            cluster = Cluster([replacement, newcomer])
            until(lambda: "Running" in replacement.shoal("service", "ps", "shop_db"), "the task runs", timeout=120)
            until(
                lambda: reader.run("shoal exec shop_db cat /data/starts || true", replacement) == "hush\nhush\n",
                "it wrote",
            )
            assert reader.run(CHECKSUM, replacement) == checksum
            assert call_host_api(replacement, "/swarm")["ID"] == cluster_id
            assert [node["Description"]["Hostname"] for node in call_host_api(replacement, "/nodes")] == [
                replacement.name
            ]

            # The recovered cluster accepts nodes, replicates the volume and resumes its backups.
            cluster.join(newcomer, by=replacement)
            until(lambda: replacement.docker("node", "ls").count("Ready") == 2, "the new node is ready", timeout=60)
            replacement.shoal("volume", "move", "shop_data", newcomer.name, timeout=300)
            until(lambda: reader.run(f"{CHECKSUM} || true", replacement) == checksum, "the task has moved", timeout=120)
            assert "Backed up the cluster" in replacement.shoal("cluster", "backup-schedule", "run", timeout=300)


def _deploy_and_back_up(reader: Reader, worker: Host) -> str:
    """Deploy a stack whose image and data start on the worker, and return the checksum of the data."""
    worker.docker("tag", "busybox", IMAGE)
    worker.docker("push", IMAGE)
    reader.write_file("compose.yaml", PROJECT)
    reader.run("echo hush >password; shoal up --wait")
    reader.run("shoal exec shop_db dd if=/dev/urandom of=/data/rows bs=1M count=100; shoal volume backup shop_data")
    assert "Backed up the cluster" in reader.run_block("backup-schedule set")
    return reader.run(CHECKSUM)


def _check_errors_change_nothing(reader: Reader, host: Host, recover: str, storage: Host) -> None:
    def fail(command: str) -> str:
        return reader.run(f"echo wrong >wrong; ! {command}", host)

    assert "wrong key" in fail(recover.replace("offsite.key", "wrong"))
    reader.run("cut -d: -f1 offsite.key >password-of-workers", host)
    assert "it has a passphrase" in fail(recover.replace("offsite.key", "password-of-workers"))
    assert "reachable" in fail(recover.replace(f"{storage.ip}:8333", f"{storage.ip}:8334"))
    host.fill(leave=80 << 20)
    assert "not enough disk space" in fail(f"{recover} --dry-run")
    assert "not enough disk space" in fail(recover)
    host.unfill()
    assert "Data to restore" in reader.run(f"{recover} --dry-run", host)
    assert not call_host_api(host, "/volumes")["Volumes"]
    with pytest.raises(LabError):
        host.docker("service", "inspect", "shop_db")


def _interrupt_recovery(host: Host, recover: str) -> None:
    """Cut the host's power while it restores the volume."""
    script = f"cd /tmp/recovery; exec {sys.executable} -um {recover}"
    with subprocess.Popen(host.command("sh", "-c", script), stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert any("shop_data: Restoring" in line for line in process.stdout)
        host.kill()
        process.send_signal(signal.SIGKILL)
    host.start()
    assert not call_host_api(host, "/services")
