"""Tests recovery drills against the repository of a running cluster, and the rotation of a target's credentials."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from common.backup_keys import parse_backup_key
from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, daemon_cluster
from tests.harness.daemon import TMPFS_DIR, Daemon, daemon
from tests.harness.wait import until
from tests.integration.backups.test_cluster_recovery import IMAGE, REGISTRY_FLAGS, read_lines, run


class Production(NamedTuple):
    manager: Daemon
    directory: Path

    def recover_flags(self, node: Daemon) -> tuple[str, ...]:
        source = "--from", str(self.directory / "repository"), "--key-file", str(self.directory / "key")
        return "cluster", "recover", *source, "--advertise-addr", node.address

    def list_files(self, pattern: str = "**/*") -> set[Path]:
        return {*(self.directory / "repository").glob(pattern)}

    def deploy(self, name: str) -> None:
        command = ["sh", "-c", "echo started >>/data/file; exec sleep 100000"]
        service = {"image": IMAGE, "command": command, "stop_signal": "SIGKILL", "volumes": ["data:/data"]}
        volume = {"x-shoal": {"backup": {"to": "offsite", "keep": {"last": 1}}}}
        file = self.directory / "compose.json"
        file.write_text(json.dumps({"name": name, "services": {"db": service}, "volumes": {"data": volume}}))
        run(self.manager, "up", "--wait", "-f", str(file))


def has_scheduled_backup(node: Daemon) -> bool:
    return any(volume["BackedUp"] for volume in node.call_api("/shoal/v1/cluster/volumes"))


def until_success(node: Daemon, *arguments: str) -> None:
    """Retry a command that fails while retention holds the repository's lock."""
    until(lambda: node.shoal(*arguments).returncode == 0, f"{arguments} succeeds", timeout=120)


def back_up(node: Daemon, content: str) -> None:
    (node.root / "volumes/shop_data/_data/file").write_text(f"{content}\n")
    until_success(node, "volume", "backup", "shop_data")
    until_success(node, "cluster", "backup-schedule", "set", "offsite", "--keep", "last=1")


def error_of(node: Daemon, *arguments: str) -> str:
    result = node.shoal(*arguments)
    assert result.returncode == 1, result.stdout + result.stderr
    return result.stderr


@pytest.fixture
def production() -> Iterator[Production]:
    with (
        TemporaryDirectory(dir=TMPFS_DIR) as name,
        daemon_cluster(1, 0, *LONG_HEARTBEAT_FLAGS, flags=REGISTRY_FLAGS) as cluster,
    ):
        cluster.load()
        manager, directory = production = Production(cluster[0], Path(name))
        manager.docker("tag", "busybox", IMAGE)
        manager.docker("push", IMAGE)
        key = run(manager, "volume", "target", "add", "offsite", str(directory / "repository"), "-e", "OLD=1")
        (directory / "key").write_text(key)
        production.deploy("shop")
        until(lambda: has_scheduled_backup(manager), "the first backup is complete", timeout=120)
        yield production


def test_drills_leave_the_backups_of_production_intact(production: Production) -> None:
    back_up(production.manager, "before")
    files = production.list_files()
    with daemon(*REGISTRY_FLAGS) as node:
        assert "This is a rehearsal" in run(node, *production.recover_flags(node), "--rehearse")
        until(lambda: read_lines(node, "shop_data") == ["before", "started"], "the task runs on the restored data")
        for command in ("volume backup shop_data", "volume check offsite", "cluster backup-schedule set offsite"):
            assert "rehearsal" in error_of(node, *command.split())
        assert "cannot be changed" in error_of(node, *production.recover_flags(node))
        assert "rehearsal" in node.shoal("doctor").stdout
    assert production.list_files() == files

    snapshots = production.list_files("snapshots/*")
    with daemon(*REGISTRY_FLAGS) as node:  # the user forgot --rehearse
        run(node, *production.recover_flags(node))
        until(lambda: has_scheduled_backup(node), "the copy has taken a backup", timeout=180)
        back_up(node, "drill")
    assert production.list_files("snapshots/*") > snapshots

    back_up(production.manager, "after")
    run(production.manager, "volume", "restore", "shop_data", "--to", "restored")
    assert read_lines(production.manager, "restored") == ["after"]
    with daemon(*REGISTRY_FLAGS) as node:
        run(node, *production.recover_flags(node))
        until(lambda: read_lines(node, "shop_data") == ["after", "started"], "the task runs on production's data")


def test_target_is_updated_only_with_working_settings_and_missing_backups_fail_the_check(
    production: Production,
) -> None:
    manager, directory = production
    update = "volume", "target", "update", "offsite"
    new_key = directory / "new-key"
    new_key.write_text("new key")
    assert "was not changed: wrong key" in error_of(manager, *update, "--key-file", str(new_key))
    assert "was not changed" in error_of(manager, *update, "--repository", str(directory / "moved"))
    assert "no variable TYPO" in error_of(manager, *update, "--env-rm", "TYPO")

    (directory / "password").write_text(parse_backup_key((directory / "key").read_text()).password)
    restic = "restic", "--no-cache", "-r", directory / "repository", "-p", directory / "password"
    change_key = [*restic, "key", "passwd", "--new-password-file", new_key]
    until(lambda: subprocess.run(change_key, check=False).returncode == 0, "the key is changed", timeout=120)
    run(manager, *update, "--key-file", str(new_key), "-e", "NEW=2", "--env-rm", "OLD")
    assert [target["Env"] for target in manager.call_api("/shoal/v1/volumes/targets")] == [["NEW"]]
    production.deploy("blog")
    until_success(manager, "volume", "check", "--restore", "offsite")

    (lost,) = manager.call_api("/shoal/v1/volumes/snapshots", "POST", body={"Target": "offsite", "Volume": "blog_data"})
    (directory / "repository/snapshots" / lost["ID"]).unlink()
    assert "volume blog_data has no backup" in error_of(manager, "volume", "check", "--restore", "offsite")
    run(manager, "volume", "check", "--restore", "offsite", "shop_data")
