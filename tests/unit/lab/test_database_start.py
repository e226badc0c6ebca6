"""Tests the member startup script in examples/database, using a fake etcdctl with injected failures."""

import os
import subprocess
from pathlib import Path

import pytest

from examples.lab.host import REPO

CLUSTER = "1.db=http://1.db:2380,3.db=http://3.db:2380"
FAKE_COMMANDS = {
    "hostname": 'echo "$NAME"',
    "getent": '[ "$OTHERS" ]',
    "sleep": ":",
    "etcd": 'echo "$ETCD_INITIAL_CLUSTER_STATE $ETCD_INITIAL_CLUSTER" >started',
    # The file `members` holds the member list. If a file `fail-STEP` exists, that step takes effect but reports failure once.
    "etcdctl": f"""
        case $2 in
        list) cat members ;;
        remove) sed -i "/^$3,/d" members ;;
        add) ! grep -q "$6" members || exit 1
             echo "new$$, unstarted, , $6, , true" >>members ;;
        esac
        ! rm "fail-$2" 2>/dev/null || exit 1
        [ $2 != add ] || printf 'ETCD_INITIAL_CLUSTER="{CLUSTER}"\\nETCD_INITIAL_CLUSTER_STATE="existing"\\n'
    """,
}


def run_start_script(directory: Path, name: str, *, others: bool = True) -> str:
    """Run the startup script and return the initial cluster state and members that it passed to etcd."""
    for command, text in FAKE_COMMANDS.items():
        (directory / command).write_text(f"#!/bin/sh\n{text}\n")
        (directory / command).chmod(0o755)
    (directory / "members").write_text(f"old, started, {name}, http://{name}:2380, http://{name}:2379, false\n")
    settings = {"NAME": name, "OTHERS": "yes" * others, "ETCD_DATA_DIR": str(directory / "data")}
    settings["PATH"] = f"{directory}:{os.defpath}"
    subprocess.run([REPO / "examples/database/start"], cwd=directory, env=settings, check=True, timeout=60)
    return (directory / "started").read_text().strip()


def member_id_prefixes(directory: Path) -> list[str]:
    return [line[:3] for line in (directory / "members").read_text().splitlines()]


@pytest.mark.parametrize("step", ["list", "remove", "add"])
def test_a_member_joins_whichever_step_fails(tmp_path, step):
    (tmp_path / f"fail-{step}").touch()
    assert run_start_script(tmp_path, "3.db") == f"existing {CLUSTER}"
    assert member_id_prefixes(tmp_path) == ["new"]


def test_only_first_member_without_peers_bootstraps_the_cluster(tmp_path):
    assert run_start_script(tmp_path, "1.db", others=False) == "new 1.db=http://1.db:2380"
    assert run_start_script(tmp_path, "1.db") == f"existing {CLUSTER}"
    assert run_start_script(tmp_path, "3.db", others=False) == f"existing {CLUSTER}"


def test_data_left_by_failed_start_is_discarded(tmp_path):
    (tmp_path / "data/member/snap").mkdir(parents=True)
    assert run_start_script(tmp_path, "3.db") == f"existing {CLUSTER}"
    assert not (tmp_path / "data/member").exists()


def test_member_with_wal_resumes(tmp_path):
    (tmp_path / "data/member/wal").mkdir(parents=True)
    assert run_start_script(tmp_path, "3.db") == ""
    assert member_id_prefixes(tmp_path) == ["old"]
    assert (tmp_path / "data/member/wal").exists()
