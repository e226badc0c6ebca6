"""Tests clusters on a real etcd with mutual TLS: creation over SSH, promotion, the lab's scenario, and recovery from a backup."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from examples.lab.cluster import Cluster
from examples.lab.hello import publish_hello_image
from examples.lab.host import Host
from examples.lab.hosts import Lab
from examples.lab.layout import OUTSIDE, LabError
from examples.lab.scenario import Scenario
from tests.harness.certificates import CertificateAuthority
from tests.harness.etcd import EtcdCluster, etcd
from tests.harness.lab import lab
from tests.harness.release import booted_lab
from tests.harness.servers import bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
PREFIX = "/shoal/prod"


class SecureEtcd(NamedTuple):
    server: EtcdCluster
    settings: dict[str, str]


@pytest.fixture
def shared() -> Iterator[Path]:
    """Provide a directory that lab hosts can see."""
    with TemporaryDirectory(dir="/var/tmp") as name:
        yield Path(name)


@contextmanager
def secure_etcd(hosts: Lab, directory: Path, size: int = 1) -> Iterator[SecureEtcd]:
    ca = CertificateAuthority(directory / "pki")
    server_cert, server_key = ca.issue("etcd", use="both", address=OUTSIDE)
    cert, key = ca.issue("shoal", use="client")
    flags = f"--cert-file={server_cert}", f"--key-file={server_key}", f"--trusted-ca-file={ca.file}"
    inside = ["nsenter", f"--target={hosts.rack.require_init().pid}", "--net", "--"]
    with etcd(size, *flags, "--client-cert-auth", scheme="https", inside=inside, address=OUTSIDE) as server:
        tls = "--cacert", str(ca.file), "--cert", str(cert), "--key", str(key)
        health = [*inside, "curl", "-sf", "-m", "5", "--noproxy", "*", *tls, f"{server.urls[0]}/health"]
        until(lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0, "etcd is healthy")
        files = {"store-ca": str(ca.file), "store-cert": str(cert), "store-key": str(key)}
        yield SecureEtcd(server, {"store": server.store, "store-prefix": PREFIX, **files})


def as_flags(settings: dict[str, str]) -> list[str]:
    return [f"--{name}={value}" for name, value in settings.items()]


def restart_with(host: Host, settings: dict[str, str]) -> None:
    host.stop()
    (host.root / "etc/shoal").mkdir(exist_ok=True)
    lines = (f'{name} = "{value}"\n' for name, value in settings.items())
    (host.root / "etc/shoal/shoald.toml").write_text("".join(lines))
    start_and_wait(host)


def start_and_wait(host: Host) -> None:
    host.start()
    Cluster([host]).until(lambda: host.docker("node", "ls", "-q"), "the manager responds", timeout=120)


def recorded_store(host: Host) -> tuple[str, str]:
    path = host.root / "var/lib/shoal/swarm/store"
    until(path.exists, f"{host.name} has recorded its store")
    record = json.loads(path.read_text())
    return record["store"], record["prefix"]


def test_create_and_add_give_only_managers_access(shared: Path) -> None:
    with bare_servers(2) as servers, secure_etcd(servers.lab, shared) as (server, settings):
        laptop = servers.laptop
        first, second = servers.hosts
        create = "cluster", "create", *map(servers.address, servers.hosts)
        refused = laptop.try_shoal(*create, *as_flags(settings | {"store-cert": "", "store-key": ""}))
        assert (refused.returncode, "cannot use etcd" in refused.stdout) == (1, True), refused.stdout
        assert not (first.root / "opt/shoal").exists()

        laptop.shoal(*create, *as_flags(settings))
        assert recorded_store(first) == (server.store, PREFIX)
        laptop.shoal(*create, *as_flags(settings), "--dry-run")
        assert "already uses" in laptop.try_shoal(*create, *as_flags(settings | {"store-prefix": "/other"})).stdout

        Path(settings["store-key"]).unlink()
        assert "cannot be a manager on etcd" in laptop.try_shoal("node", "promote", second.name).stdout
        laptop.shoal("cluster", "add", "--managers", "2", servers.address(second))
        assert recorded_store(second) == (server.store, PREFIX)
        assert not (second.root / "var/lib/shoal/raft").exists()

        key = second.root / "var/lib/shoal/swarm/etcd/key.pem"
        assert key.stat().st_mode & 0o777 == 0o600
        laptop.shoal("node", "demote", second.name)
        until(lambda: not key.exists(), "the worker has deleted the key")


def test_lab_scenario_passes(shared: Path) -> None:
    with lab(managers=3, workers=1, form=False) as hosts, secure_etcd(hosts, shared, 3) as (server, settings):
        hosts.each(lambda host: restart_with(host, settings))
        hosts.cluster.form()
        publish_hello_image(shared / "base.tar", *hosts.hosts)
        Scenario(hosts.cluster).run()
        assert {recorded_store(host) for host in hosts.managers} == {(server.store, PREFIX)}


def test_cluster_is_recovered_after_losing_its_nodes_and_etcd(shared: Path) -> None:
    with lab(managers=2, workers=0, form=False) as hosts:
        lost, new = hosts.managers
        with secure_etcd(hosts, shared / "lost") as (server, settings):
            restart_with(lost, settings)
            lost.docker("swarm", "init", "--advertise-addr", lost.ip)
            assert recorded_store(lost) == (server.store, PREFIX)
            with pytest.raises(LabError, match="cannot join as a manager"):
                hosts.cluster.join(new, by=lost)
            assert len(lost.docker("node", "ls", "-q").split()) == 1

            deploy_journal(lost)
            (shared / "key").write_text(lost.shoal("volume", "target", "add", "offsite", str(shared / "backups")))
            lost.shoal("volume", "backup", "data", "--to", "offsite")
            lost.shoal("cluster", "backup-schedule", "set", "offsite")
            lost.kill()

        with secure_etcd(hosts, shared / "new") as (server, settings):
            restart_with(new, settings)
            source = f"--from={shared / 'backups'}", f"--key-file={shared / 'key'}"
            new.shoal("cluster", "recover", *source, "--advertise-addr", new.ip)
            until(lambda: read_journal(new) == ["hush", "hush"], "the task continues on the restored data")
            assert recorded_store(new) == ("raft", "")

            containers = new.docker("ps", "-q")
            new.shoal("cluster", "migrate", "--to", server.store)
            restart_with(new, settings | {"store": "raft", "store-prefix": "/empty"})
            new.docker("config", "create", "after", "-", stdin="text")
            assert recorded_store(new) == (server.store, PREFIX)
            assert new.docker("ps", "-q") == containers


def test_setting_hid_the_state_in_0_5_0_and_no_longer_does(shared: Path) -> None:
    with booted_lab(managers=1, workers=0) as hosts, secure_etcd(hosts, shared) as (server, settings):
        [host] = hosts.hosts
        host.install("e7cec61f")
        start_and_wait(host)
        host.docker("config", "create", "in-raft", "-", stdin="text")
        restart_with(host, settings)
        assert list_configs(host) == []
        host.docker("config", "create", "in-etcd", "-", stdin="text")

        host.stop()
        host.install_current()
        for changes in ({}, {"store-prefix": "/empty"}, {"store": "raft"}):
            restart_with(host, settings | changes)
            assert list_configs(host) == ["in-etcd"]
            assert recorded_store(host) == (server.store, PREFIX)


def list_configs(host: Host) -> list[str]:
    return host.docker("config", "ls", "--format", "{{.Name}}").split()


def deploy_journal(host: Host) -> None:
    """Run a service from the cluster's registry, whose tasks append a secret to a file in a volume."""
    image = "localhost:5000/journal:1"
    host.docker("tag", "busybox", image)
    host.docker("push", image)
    host.docker("secret", "create", "password", "-", stdin="hush\n")
    options = "--detach", "--name=journal", "--secret=password", "--mount=source=data,target=/data"
    host.docker("service", "create", *options, image, "sh", "-c", "cat /run/secrets/password >>/data/file; sleep 1d")
    until(lambda: read_journal(host), "the task has written")


def read_journal(host: Host) -> list[str]:
    file = host.root / "var/lib/shoal/volumes/data/_data/file"
    return file.read_text().split() if file.exists() else []
