"""Implements the `needs` marker, which skips a test on a machine that cannot run it. In CI, skips.py makes it fail.

@pytest.mark.needs("root")          changes owners or acts as another user, which root can do in any container
@pytest.mark.needs("privileges")    creates namespaces, mounts or cgroups, or needs another capability that containers lack
@pytest.mark.needs("haproxy")       any other name is a program or a shared library, which only root can install
"""

import os
import subprocess
from functools import cache
from pathlib import Path

import pytest

from common.host.requirements import HostRequirement

_PRIVILEGE_CHECK = Path(__file__).parents[2] / "packaging/privileges"


def require(*needs: str) -> None:
    """Skip the current test unless the machine meets all its needs."""
    __tracebackhide__ = True
    for obstacle in filter(None, map(_find_obstacle, needs)):
        pytest.skip(obstacle)


@cache
def _find_obstacle(need: str) -> str:
    if need == "root":
        return "needs root" if os.geteuid() != 0 else ""
    if need == "privileges":
        cause = describe_missing_privileges().partition("\n")[0]
        return cause and f"needs full privileges. {cause}"
    requirement = HostRequirement(need, purpose="", apt="", dnf="")
    return "" if requirement.is_installed else f"needs {need}, which is not installed"


def describe_missing_privileges() -> str:
    """Return the cause and the remedy, or "" if nothing is missing."""
    environment = {"PATH": os.defpath}
    return subprocess.run([_PRIVILEGE_CHECK], env=environment, stdout=subprocess.PIPE, text=True, check=False).stdout
