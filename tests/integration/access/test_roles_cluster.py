"""Tests users on several managers: removal takes effect on all of them immediately, and a partitioned manager admits no users."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import permutations
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from common.compose.names import STACK_LABEL
from examples.lab.host import SOCKET, Host
from tests.harness.certificates import CertificateAuthority
from tests.harness.existence_leaks import nonexistent_name, normalize_response
from tests.harness.lab import ClusterLab, lab, service_containers
from tests.harness.wait import until


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterLab]:
    with TemporaryDirectory(dir="/var/tmp") as directory:  # lab hosts have their own /tmp
        ca = CertificateAuthority(Path(directory) / "pki")
        certificate, key = ca.issue("server", use="server")
        files = ("--tls-ca", str(ca.file), "--tls-cert", str(certificate), "--tls-key", str(key))
        with lab(
            3, 0, "--hosts", f"unix://{SOCKET}", "--hosts", "tcp://127.0.0.1:2376", "--dashboard", *files
        ) as cluster_lab:
            yield cluster_lab


def _curl_command(host: Host, token: str, path: str, *options: str) -> list[str]:
    options += ("-sSNk", "-H", f"Authorization: Bearer {token}", "-w", "\n%{http_code}", "--max-time", "60")
    return host.command("curl", *options, f"https://127.0.0.1:2376{path}")


def _status(host: Host, token: str, path: str = "/info") -> str:
    result = subprocess.run(_curl_command(host, token, path), capture_output=True, text=True, check=False)
    return result.stdout.rpartition("\n")[2]


@contextmanager
def _event_stream(host: Host, token: str) -> Iterator[subprocess.Popen[str]]:
    """Stream the host's events with `token`, and yield the client process."""
    before = json.loads(host.docker("info", "-f", "json"))["NEventsListener"]
    with subprocess.Popen(_curl_command(host, token, "/events"), stdout=subprocess.PIPE, text=True) as client:
        until(
            lambda: json.loads(host.docker("info", "-f", "json"))["NEventsListener"] > before,
            "the event stream is open",
        )
        yield client
        client.kill()


def test_removed_user_is_disconnected_from_all_managers(cluster: ClusterLab) -> None:
    first, *others = cluster.managers
    token = first.shoal("user", "create", "anna", "--role", "view", "--token").strip()
    until(lambda: {_status(host, token) for host in cluster.managers} == {"200"}, "all managers accept the token")
    with (
        _event_stream(first, token) as first_stream,
        _event_stream(others[0], token) as second_stream,
        _event_stream(others[1], token) as third_stream,
    ):
        first.shoal("user", "rm", "anna")
        for client in (first_stream, second_stream, third_stream):
            client.wait(30)
    assert {_status(host, token) for host in cluster.managers} == {"401"}


def test_ticket_is_single_use_across_all_managers(cluster: ClusterLab) -> None:
    token = cluster.managers[0].shoal("user", "create", "carl", "--role", "view", "--token").strip()
    until(lambda: {_status(host, token) for host in cluster.managers} == {"200"}, "all managers accept the token")
    for issuer, *others in permutations(cluster.managers):
        command = _curl_command(issuer, token, "/dashboard/ticket?for=/info", "-X", "POST")
        ticket = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()[0])
        path = f"/info?ticket={ticket['ticket']}"
        assert [_status(host, "", path) for host in (*others, issuer)] == ["200", "401", "401"]


def test_stack_users_reach_only_their_own_containers_on_other_nodes(cluster: ClusterLab) -> None:
    first, other, _ = cluster.managers
    token = first.shoal("user", "create", "dora", "--role", "deploy", "--stack", "shop", "--token").strip()
    create = ("service", "create", "--detach", "--no-resolve-image", "--mode", "global", "--stop-grace-period", "0s")
    for stack in ("shop", "blog"):
        first.docker(*create, "--name", f"{stack}_web", "-l", f"{STACK_LABEL}={stack}", "busybox", "sleep", "1000")
        cluster.cluster.until_running(f"{stack}_web", 3)
    own_container, other_container = (
        until(lambda stack=stack: service_containers(other, f"{stack}_web"), "the task is running")[0]
        for stack in ("shop", "blog")
    )

    def request_as_dora(path: str, body: str = "{}") -> tuple[str, str]:
        """Send a request to the first node as dora."""
        method = ("-H", "Content-Type: application/json", "-d", body) if body else ()
        result = subprocess.run(_curl_command(first, token, path, *method), capture_output=True, text=True, check=True)
        text, _, status = result.stdout.rpartition("\n")
        return status, text

    exec_config = '{"Cmd": ["echo", "hello"], "AttachStdout": true, "Tty": true}'
    exec_id = json.loads(request_as_dora(f"/containers/{own_container}/exec", exec_config)[1])["Id"]
    assert "hello" in request_as_dora(f"/exec/{exec_id}/start", '{"Tty": true}')[1]
    assert request_as_dora(f"/containers/{own_container}/json", "")[0] == "200"
    assert (
        "is not allowed to run a privileged exec"
        in request_as_dora(f"/containers/{own_container}/exec", '{"Cmd": ["id"], "Privileged": true}')[1]
    )
    for endpoint, body in (("exec", exec_config), ("resize", "{}"), ("json", ""), ("logs", ""), ("archive", "")):
        for name in (other_container, nonexistent_name(other_container)):
            status, text = request_as_dora(f"/containers/{name}/{endpoint}", body)
            assert (status, normalize_response(text, name)) == ("404", '{"message":"No such container: N"}'), endpoint
    first.docker("service", "rm", "shop_web", "blog_web")


def test_partitioned_manager_rejects_all_users(cluster: ClusterLab) -> None:
    first, _, last = cluster.managers
    token = first.shoal("user", "create", "bert", "--role", "view", "--token").strip()
    until(lambda: _status(last, token) == "200", "the manager accepts the token")
    with _event_stream(last, token) as client:
        cluster.cut(last.name)
        try:
            client.wait(60)
            until(lambda: _status(last, token) == "503", "the partitioned manager rejects the user")
            assert _status(first, token) == "200"
            first.shoal("user", "rm", "bert")
        finally:
            cluster.heal()
    until(lambda: _status(last, token) == "401", "the manager has learned of the user's removal")
