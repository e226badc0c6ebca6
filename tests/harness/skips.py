"""Makes skipped tests visible. In CI, a skip is a failure unless `ALLOWED_SKIPS` has its reason.

The release gate allows none of those either, because it has only one scenario for each promise.

A case that cannot run on any machine, such as a test of reflinks on ext4, calls `skip_inapplicable` instead.
"""

import os
from collections import Counter
from typing import NoReturn

import pytest

from tests.harness.needs import describe_missing_privileges

# The differences between the machines that run CI, which no package can remove.
ALLOWED_SKIPS = {
    "cgroup v1 is not mounted",
    "cgroup v2 is not mounted",
    "br_netfilter is not loaded",
    "the kernel has no btrfs",
    "the kernel has no xfs",
    "the kernel cannot report changes on this file system",
    "file-backed EROFS mounts require Linux 6.12",  # Debian 12 has 6.1
    "needs the Docker CLI 23 or newer",  # Debian 12 has 20.10
    "needs HAProxy 2",  # `make test-haproxy` runs the other version
    "needs HAProxy 3",
}

_CI_VARIABLES = ("CI", "SHOAL_CI_RUN")
GATE_VARIABLE = "SHOAL_RELEASE_GATE"
_INAPPLICABLE_PREFIX = "not applicable: "

Report = pytest.TestReport | pytest.CollectReport


def skip_inapplicable(reason: str) -> NoReturn:
    """Skip a case because of its parameters. The reason must not depend on the machine."""
    __tracebackhide__ = True
    pytest.skip(_INAPPLICABLE_PREFIX + reason)


def inapplicable_case(reason: str):
    """Return a placeholder for a parameter list that is rightly empty, which would otherwise fail CI."""
    return pytest.param(None, marks=pytest.mark.skip(reason=_INAPPLICABLE_PREFIX + reason))


def _find_missing_requirement(report: Report) -> str | None:
    """Return the reason if the test was skipped because of the machine."""
    if not report.skipped or hasattr(report, "wasxfail"):
        return None
    reason = report.longrepr[2].removeprefix("Skipped: ")
    if reason.startswith(_INAPPLICABLE_PREFIX):
        return None
    return reason


def _is_skip_allowed(reason: str) -> bool:
    if os.environ.get(GATE_VARIABLE):
        return False
    if any(map(os.environ.get, _CI_VARIABLES)):
        return reason in ALLOWED_SKIPS
    return True


def _fail_forbidden_skip(report: Report) -> None:
    reason = _find_missing_requirement(report)
    if reason is None or _is_skip_allowed(reason):
        return
    report.outcome = "failed"
    report.longrepr = f"CI must not skip this test: {reason}\nProvide what it needs, or see tests/harness/skips.py."


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    report = yield
    _fail_forbidden_skip(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    report = yield
    _fail_forbidden_skip(report)
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the number of skipped tests for each reason and file, and the remedy."""
    files_by_reason: dict[str, Counter[str]] = {}
    for report in terminalreporter.stats.get("skipped", ()):
        if reason := _find_missing_requirement(report):
            files_by_reason.setdefault(reason, Counter())[report.location[0]] += 1
    if not files_by_reason:
        return

    terminalreporter.section("tests that this machine cannot run")
    for reason, files in sorted(files_by_reason.items()):
        terminalreporter.line(f"{files.total()} skipped: {reason}")
        for file, count in sorted(files.items()):
            terminalreporter.line(f"  {count:4} {file}")
    if files_by_reason.keys() - ALLOWED_SKIPS:
        terminalreporter.line(describe_missing_privileges() or "Run `make setup` to install what is missing.")
