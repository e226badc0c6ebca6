"""Implements the `needs` marker, which skips a test on a machine that cannot run it. In CI, the test fails instead.

@pytest.mark.needs("root")          changes owners or acts as another user, which root can do in any container
@pytest.mark.needs("privileges")    creates namespaces, mounts or cgroups, or needs another capability that containers lack
@pytest.mark.needs("haproxy")       any other name is a program or a shared library, which only root can install
"""

import os
import subprocess
from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from common.host.requirements import HostRequirement

_PRIVILEGE_CHECK = Path(__file__).parents[2] / "packaging/privileges"
_CI_VARIABLES = ("CI", "SHOAL_CI_RUN")
_REASON_PREFIX = "cannot run here: "


def require(*needs: str) -> None:
    """Skip or fail the current test unless the machine meets all its needs."""
    __tracebackhide__ = True
    for obstacle in filter(None, map(_find_obstacle, needs)):
        if any(map(os.environ.get, _CI_VARIABLES)):
            pytest.fail(f"CI must not skip this test, which {obstacle}", pytrace=False)
        pytest.skip(_REASON_PREFIX + obstacle)


@cache
def _find_obstacle(need: str) -> str:
    if need == "root":
        return "needs root" if os.geteuid() != 0 else ""
    if need == "privileges":
        cause = _describe_missing_privileges().partition("\n")[0]
        return cause and f"needs full privileges. {cause}"
    requirement = HostRequirement(need, purpose="", apt="", dnf="")
    return "" if requirement.is_installed else f"needs {need}, which is not installed"


def _describe_missing_privileges() -> str:
    """Return the cause and the remedy, or "" if nothing is missing."""
    environment = {"PATH": os.defpath}
    return subprocess.run([_PRIVILEGE_CHECK], env=environment, stdout=subprocess.PIPE, text=True, check=False).stdout


def summarize_skips(terminal: pytest.TerminalReporter) -> None:
    """List the number of skipped tests for each reason and file, and the remedy."""
    files_by_reason: dict[str, Counter[str]] = {}
    for report in terminal.stats.get("skipped", ()):
        if reason := report.longrepr[2].partition(_REASON_PREFIX)[2]:
            files_by_reason.setdefault(reason, Counter())[report.location[0]] += 1
    if not files_by_reason:
        return

    terminal.section("tests that this machine cannot run")
    for reason, files in sorted(files_by_reason.items()):
        terminal.line(f"{files.total()} skipped: {reason}")
        for file, count in sorted(files.items()):
            terminal.line(f"  {count:4} {file}")
    terminal.line(_describe_missing_privileges() or "Run `make setup` to install what is missing.")
