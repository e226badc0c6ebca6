"""Tests the README's two commands for an ordinary user, and for root in an unprivileged container."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from examples.lab.host import REPO

ORDINARY_USER = ("unshare", "--map-user=1000", "--map-group=1000")  # can still read a checkout in /root
CONTAINER = ("setpriv", "--bounding-set=-sys_admin,-net_admin", "--inh-caps=-all")

pytestmark = pytest.mark.parametrize(
    ("wrapper", "cause", "remedy"),
    [(ORDINARY_USER, "You are not root", "sudo -s"), (CONTAINER, "lacks CAP_SYS_ADMIN", "--privileged")],
    ids=["user", "container"],
)


def run(directory: Path, *command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        cwd=directory,
        env={"PATH": os.environ["PATH"]},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def test_demo_and_ci_stop_before_installing_anything(
    tmp_path: Path, wrapper: tuple[str, ...], cause: str, remedy: str
) -> None:
    shutil.copy(REPO / "Makefile", tmp_path)
    shutil.copytree(REPO / "packaging", tmp_path / "packaging")
    for arguments in (["demo"], ["demo-single"], ["test", "CI=true"]):
        result = run(tmp_path, *wrapper, "make", *arguments)
        assert result.returncode != 0
        assert cause in result.stdout
        assert remedy in result.stdout
        assert "Installing" not in result.stdout
        assert not (tmp_path / ".venv").exists()


def test_smoke_tests_are_skipped_with_the_reason_but_fail_in_ci(
    wrapper: tuple[str, ...], cause: str, remedy: str
) -> None:
    command = (*wrapper, sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/smoke")
    result = run(REPO, *command)
    assert result.returncode == 0, result.stdout
    for text in ("tests/smoke/test_three_nodes.py", cause, remedy):
        assert text in result.stdout

    result = run(REPO, "env", "CI=true", *command)
    assert result.returncode == 1
    assert "CI must not skip this test" in result.stdout
