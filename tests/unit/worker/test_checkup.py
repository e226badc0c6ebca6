"""Tests each node-level doctor check, and the handling of checks that hang or fail."""

import errno
import mmap
import os
import socket
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from threading import Event
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiohttp import ClientSession

from common.api import http
from common.errors import Unavailable
from common.fs import inotify
from common.host import kernel_limits, requirements
from common.identity import NodeIdentity
from common.identity.certificate import Certificate
from common.protocol.checkup import CHECKUP_PATH, ERROR, MEMBERSHIP, REPAIRED, UNKNOWN, WARNING, DoctorFinding
from common.settings import DaemonSettings
from tests.harness.ports import free_port
from tests.harness.serving import serving
from worker.api.diagnostics import checks, runner
from worker.api.diagnostics.checks import NodeCheckContext
from worker.api.diagnostics.runner import NodeDoctor
from worker.api.status.checkup import _unchecked_nodes_finding, routes
from worker.network.kernel import links
from worker.runtime.inotify import Inotify

DAY = 86400.0
NODE_IDENTITY = NodeIdentity(node_id="a")
LIMITS = dict.fromkeys(("MemoryLimit", "SwapLimit", "CpuCfsQuota", "CPUShares", "CPUSet", "PidsLimit"), True)


def fake_statvfs(free: int, inodes: int, counted: int = 1000) -> os.statvfs_result:
    return os.statvfs_result((4096, 4096, 1000, free, free, counted, inodes, inodes, 0, 255))


def single_finding(findings: Iterable[DoctorFinding]) -> tuple[str, str]:
    """Return the level and text of the only finding, asserting that it suggests a next step."""
    (finding,) = findings
    assert finding.next
    return finding.level, finding.text


def test_healthy_node_has_no_findings() -> None:
    context = NodeCheckContext(DaemonSettings(), NODE_IDENTITY)
    results = (
        checks.check_membership(context),
        checks.check_certificates(context),
        checks.check_free_space(Path("/x"), fake_statvfs(100, 100)),
        checks.check_free_space(Path("/x"), fake_statvfs(100, 0, counted=0)),
        checks.check_clock_state(0),
        checks.check_cgroup_limits(LIMITS),
        checks.check_kernel_modules("6.1", ["6.1", "6.2"]),
        checks.check_kernel_modules("6.1", []),
        checks.check_thread_count(900, 1000),
        checks.check_conntrack_usage(0, 0),
        checks.check_conntrack_usage(900, 1000),
        checks.check_available_memory(50, 1000),
    )
    assert [finding for findings in results for finding in findings] == []


def test_low_disk_space_or_inodes_are_reported() -> None:
    level, text = single_finding(checks.check_free_space(Path("/x"), fake_statvfs(99, 500)))
    assert (level, text.partition(":")[0]) == (WARNING, "the file system of /x has only 9.9% free space")
    level, text = single_finding(checks.check_free_space(Path("/x"), fake_statvfs(500, 9)))
    assert (level, text.partition(":")[0]) == (ERROR, "the file system of /x has only 0.9% free inodes")


def test_clock_cgroup_kernel_and_resource_problems_are_reported() -> None:
    assert single_finding(checks.check_clock_state(5))[0] == WARNING
    assert (
        "do not support memory limit, pids limit:"
        in single_finding(checks.check_cgroup_limits(LIMITS | {"MemoryLimit": False, "PidsLimit": False}))[1]
    )
    (modules,) = checks.check_kernel_modules("6.1", ["6.2", "6.3"])
    assert (modules.level, modules.next) == (WARNING, "reboot into the installed kernel")
    assert single_finding(checks.check_thread_count(901, 1000)) == (
        ERROR,
        "901 of 1000 allowed threads are in use: new processes fail at the limit",
    )
    (conntrack,) = checks.check_conntrack_usage(901, 1000)
    assert (conntrack.level, conntrack.next) == (ERROR, "run `sysctl net.netfilter.nf_conntrack_max=2000`")
    assert single_finding(checks.check_available_memory(49, 1000))[1].startswith("only 4.9% of memory is available")


def test_full_neighbor_table_is_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(kernel_limits, "SYSCTL_DIR", tmp_path)
    limit = kernel_limits.NEIGHBOR_LIMITS["IPv4"]
    limit.path.parent.mkdir(parents=True)
    limit.path.write_text("1024\n")
    template = "entries  allocs   table_fulls\n{entries:08x} 00000001 00000000\n{entries:08x} 00000001 {full:08x}\n"
    assert [*checks.check_neighbor_overflow("IPv4", limit, template.format(entries=2000, full=0))] == []
    assert [*checks.check_neighbor_overflow("IPv4", limit, template.format(entries=500, full=7))] == []
    (full,) = checks.check_neighbor_overflow("IPv4", limit, template.format(entries=1024, full=7))
    assert (full.level, "is full (1024 entries)" in full.text) == (ERROR, True)
    assert full.next.startswith("run `shoald setup --yes` to raise net.ipv4.neigh.default.gc_thresh3,")
    limit.path.write_text(f"{limit.minimum}\n")
    assert limit.remedy().startswith(f"run `sysctl {limit.name}={2 * limit.minimum}`")


async def test_exhausted_inotify_instances_are_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The doctor warns when few instances are left, and the daemon fails to start when none are."""
    monkeypatch.setattr(kernel_limits, "SYSCTL_DIR", tmp_path)
    kernel_limits.INOTIFY_INSTANCES.path.parent.mkdir(parents=True)
    kernel_limits.INOTIFY_INSTANCES.path.write_text("128\n")
    context, free = (
        NodeCheckContext(DaemonSettings(), NODE_IDENTITY),
        [os.open(os.devnull, os.O_RDONLY) for _ in range(8)],
    )

    def fake_open_instance() -> int:
        if not free:
            raise OSError(errno.EMFILE, "Too many open files")
        return free.pop()

    monkeypatch.setattr(inotify, "open_inotify", fake_open_instance)
    assert [*checks.check_watchers(context)] == []
    (finding,) = checks.check_watchers(context)
    assert (finding.level, "fs.inotify.max_user_instances" in finding.next) == (ERROR, True)
    with pytest.raises(
        Unavailable,
        match=r"limit of 128 inotify instances for root has been reached: .* to raise fs\.inotify\.max_user_instances",
    ):
        Inotify().open()


def test_membership_error_is_reported() -> None:
    (finding,) = checks.check_membership(NodeCheckContext(DaemonSettings(), NODE_IDENTITY, "this node was removed"))
    assert (finding.level, finding.text) == (ERROR, "this node was removed")


@pytest.mark.parametrize(
    ("age", "remaining", "expected"),
    [(60, 31, []), (80, 29, []), (91, 29, ["29 days"]), (9, 1, ["24 hours"]), (90, -1, ["has expired"])],
)
def test_expiring_or_expired_certificate_is_reported(
    age: float, remaining: float, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checks, "time", SimpleNamespace(time=lambda: age * DAY))
    server = Certificate(b"", b"", b"", b"", 0.0, (age + remaining) * DAY)
    findings = [
        *checks.check_certificates(
            NodeCheckContext(DaemonSettings(), NODE_IDENTITY, server_certificates={"tls-cert": server})
        )
    ]
    assert [
        finding.text.split(" in ")[-1].removeprefix("the certificate of --tls-cert ") for finding in findings
    ] == expected
    assert [finding.level for finding in findings] == [ERROR if remaining < 0 else WARNING] * len(expected)


def test_sysctl_changed_by_another_process_is_reported_and_repaired(monkeypatch: pytest.MonkeyPatch) -> None:
    sysctls = dict.fromkeys(links.IP_FORWARDING_SYSCTLS.values(), "0")
    monkeypatch.setattr(links, "read_sysctl", sysctls.__getitem__)
    monkeypatch.setattr(links, "set_sysctl", sysctls.__setitem__)
    context = NodeCheckContext(DaemonSettings(), NODE_IDENTITY)

    level, text = single_finding(checks.check_forwarding(context))
    assert level == ERROR
    assert text == "sysctl net.ipv4.ip_forward was changed: container networking requires the value 1"

    (finding,) = checks.check_forwarding(context._replace(repair=True))
    assert (finding.level, finding.next) == (REPAIRED, "")
    assert [*checks.check_forwarding(context)] == []


def test_unreachable_managers_and_registries_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    closed = free_port()
    with socket.create_server(("127.0.0.1", 0)) as server:
        reachable, unreachable = (f"127.0.0.1:{port}" for port in (server.getsockname()[1], closed))
        identity = NodeIdentity(node_id="a", advertise="127.0.0.1:1", managers=["127.0.0.1:1", reachable, unreachable])
        assert single_finding(checks.check_managers(NodeCheckContext(DaemonSettings(), identity)))[1] == (
            f"cannot connect to manager 127.0.0.1 on port {closed}: Connection refused"
        )
        settings = DaemonSettings(
            registry_mirrors=[f"http://{reachable}"], registry_caches=[f"team=http://me:secret@{unreachable}"]
        )
        assert single_finding(checks.check_registry(NodeCheckContext(settings, NODE_IDENTITY))) == (
            WARNING,
            f"cannot connect to configured registry 127.0.0.1 on port {closed}: Connection refused",
        )


def test_missing_dependency_is_an_error_only_if_required(monkeypatch: pytest.MonkeyPatch) -> None:
    missing = [
        requirements.HostRequirement("no-such-program", "some purpose", "a", "b", essential=essential)
        for essential in (True, False)
    ]
    monkeypatch.setattr(requirements, "REQUIREMENTS", missing)
    findings = [*checks.check_programs(NodeCheckContext(DaemonSettings(), NODE_IDENTITY))]
    assert [finding.level for finding in findings] == [ERROR, WARNING]
    assert findings[0].text == "no-such-program is not installed (some purpose)"


def test_replaced_library_is_reported_with_the_restart_command(tmp_path: Path) -> None:
    library = tmp_path / "libssl.so.3"
    library.write_bytes(b"old")
    context = NodeCheckContext(DaemonSettings(), NODE_IDENTITY, proxy_pid=os.getpid())
    with library.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ):
        assert [each for each in checks.check_libraries(context) if library.name in each.text] == []
        library.rename(tmp_path / "libssl.so.3.dpkg-tmp").unlink()
        daemon, proxy = checks.check_libraries(context)
    assert (daemon.text.split()[0], proxy.text.split()[0]) == ("shoald", "HAProxy")
    assert "libssl.so.3, " in proxy.text
    assert "systemctl restart shoald" in proxy.next


def test_python_finding_follows_a_distribution_upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    context = NodeCheckContext(DaemonSettings(), NODE_IDENTITY)
    old = tmp_path / f"python3.{sys.version_info.minor}"
    new = tmp_path / "python3.99"
    old.touch()
    new.touch()
    monkeypatch.setattr(checks, "list_replaced_code", lambda _: ["libc.so.6"])

    for own, system, levels in (
        (old, old, []),
        (old, tmp_path / "python3.9", []),
        (old, new, [WARNING]),
        (new, new, [ERROR]),
        (tmp_path / "removed", new, [ERROR]),
    ):
        monkeypatch.setattr("sys.executable", str(own))
        monkeypatch.setattr("worker.host.interpreter.SYSTEM_PYTHON", system)
        assert [finding.level for finding in checks.check_python(context)] == levels
        advises_restart = any(checks.check_libraries(context))
        assert advises_restart == (ERROR not in levels)


def test_every_check_runs_on_this_host(tmp_path: Path) -> None:
    """Any findings are acceptable, since they depend on the host."""
    context = NodeCheckContext(DaemonSettings(root=tmp_path, state=tmp_path), NODE_IDENTITY)
    for check in checks.CHECKS:
        assert all(finding.level in (ERROR, WARNING) for finding in check(context)), check


def make_checkup(*node_checks: checks.Check) -> NodeDoctor:
    membership: Any = SimpleNamespace(identity=NODE_IDENTITY, error="")
    return NodeDoctor(DaemonSettings(), membership, node_checks)


async def test_hung_check_is_reported_and_not_started_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "CHECK_TIMEOUT", 0.01)
    release, starts = Event(), []

    def stuck(_: NodeCheckContext) -> Iterator[DoctorFinding]:
        starts.append(1)
        release.wait()
        yield DoctorFinding(level=ERROR, topic="stuck", text="done")

    def quick(_: NodeCheckContext) -> Iterator[DoctorFinding]:
        yield DoctorFinding(level=WARNING, topic="quick", text="found")

    checker = make_checkup(stuck)
    try:
        for _ in range(2):
            (finding,) = await checker.run_checks(False)
            assert (finding.level, finding.topic) == (UNKNOWN, "stuck")
            assert finding.text == "the stuck check could not run: timed out after 0 seconds"
        assert len(starts) == 1
    finally:
        release.set()
    monkeypatch.setattr(runner, "CHECK_TIMEOUT", 60.0)
    assert [finding.text for finding in await checker.run_checks(False)] == ["done"]
    assert [finding.text for finding in await make_checkup(quick).run_checks(False)] == ["found"]


async def test_a_check_that_fails_does_not_hide_the_others() -> None:
    def broken(_: NodeCheckContext) -> Iterator[DoctorFinding]:
        raise OSError("no such disk")

    def quick(_: NodeCheckContext) -> Iterator[DoctorFinding]:
        yield DoctorFinding(level=WARNING, topic="quick", text="found")

    findings = await make_checkup(broken, quick).run_checks(False)
    assert [finding.text for finding in findings] == ["the broken check could not run: no such disk", "found"]


@pytest.mark.parametrize(
    ("reason", "hint"),
    [
        ("cannot connect: certificate is not yet valid (_ssl.c:992)", "one of the clocks may be wrong"),
        ("cannot connect: refused", "`shoal info`"),
    ],
)
def test_not_yet_valid_certificate_suggests_clock_skew(reason: str, hint: str) -> None:
    assert hint in _unchecked_nodes_finding(Unavailable(reason)).next


async def test_a_removed_manager_is_not_asked_about_the_cluster() -> None:
    """The manager would only report that there is no leader."""
    removed = DoctorFinding(level=ERROR, topic=MEMBERSHIP, text="this node was removed from the cluster")
    networks = SimpleNamespace(diagnose=AsyncMock(return_value=([], [])))
    checker = SimpleNamespace(
        membership=SimpleNamespace(node_id="a", is_refused=True), run_checks=AsyncMock(return_value=[removed])
    )
    manager = SimpleNamespace(has_local_manager=True, call_any=AsyncMock(side_effect=AssertionError))
    app = http.create_http_application()
    app.add_routes(routes(networks, manager, checker))  # type: ignore[arg-type]
    async with (
        serving(app) as address,
        ClientSession() as client,
        client.post(f"http://{address}{CHECKUP_PATH}", json={}) as response,
    ):
        findings = (await response.json())["findings"]
    assert [finding["text"] for finding in findings] == [
        removed.text,
        "only this node was checked: its manager is not a member of the cluster",
    ]
