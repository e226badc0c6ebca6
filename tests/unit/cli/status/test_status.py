"""Tests the output and exit codes of `shoal status`, and how it and `shoal rollback` select a stack."""

import json
import time
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from cli.api.errors import ApiError, CliError
from cli.main import run_command_line
from cli.show.status_report import StatusReport
from cli.stack.watch.status import STATUS_PATH, warn_until_disconnected
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name, display_service_name, service_key_labels
from tests.unit.cli.fake import fake_daemon, json_response

AT = "2020-01-01T00:00:00Z"


def service(name: str, level: str = "ok") -> dict[str, Any]:
    state = "running" if level == "ok" else "failing"
    names = {"Name": name, "DisplayName": name}
    notes = {"Maintenance": False, "MaintenanceRoutes": [], "Restarts": None, "LastInterruption": None}
    return {**names, **notes, "Level": level, "State": state, "Ready": 1, "Desired": 1, "URLs": [], "Ports": []}


def volume(name: str) -> dict[str, Any]:
    replication = {"Node": "node" * 9, "Replicas": 1, "DesiredReplicas": 2, "LagSeconds": 4.2}
    return {"Name": name, **replication, "BackupTarget": "s3", "LastBackupAt": None}


def report(level: str = "ok", **parts: Any) -> dict[str, Any]:
    deploy = {"Stack": "shop", "Revision": 3, "At": AT, "By": "me@laptop", "Status": "succeeded"}
    deploy |= {"Source": None, "Serving": []}
    lists = {"Services": [service("shop_web")], "Deploys": [deploy], "Volumes": [], "Problems": []}
    lists |= {"Notices": [], "CannotFailOver": []}
    return {"Stack": "shop", "Level": level, "Cluster": None, "CheckingRequests": False, **lists, **parts}


def test_large_report_fits_one_screen_and_shows_failures_first() -> None:
    services = [*(service(f"shop_{'long' * 12}{number}") for number in range(50)), service("shop_zulu", "error")]
    problem = {"Level": "error", "Text": "\033[2J" + "crash " * 200, "Remedy": "check the logs"}
    status = report("error", Services=services, Volumes=[volume("v" * 70)] * 9, Problems=[problem] * 9)
    addresses = {each["Name"]: [f"https://{'a' * 60}.example.com", "http://localhost:8080"] for each in services[-1:]}

    lines = StatusReport(status, addresses).lines()
    assert len(lines) <= 23
    assert max(map(len, lines)) <= 80
    assert lines[4].startswith("zulu ")
    assert "\033" not in "".join(lines)
    assert {"         → check the logs", "… and 7 more: add --no-trunc to list all problems"} <= {*lines}
    assert sum("check the logs" in line for line in StatusReport(status, addresses, trunc=False).lines()) == 9


@pytest.mark.parametrize("routed", [1, 30])
def test_services_with_an_address_or_a_problem_are_never_omitted(routed: int) -> None:
    sites = [f"shop_web{number}" for number in range(routed)]
    services = [*(service(f"shop_job{number}") for number in range(30)), *map(service, sites), service("shop_zulu")]
    notice = {"Level": "warning", "Text": "it is slow", "Remedy": "", "Subject": "shop_zulu"}
    addresses = {name: ["https://shop.example.com"] for name in sites}

    lines = StatusReport(report(Services=services, Notices=[notice]), addresses).lines()
    assert sum(line.startswith(("web", "zulu")) for line in lines) == routed + 1
    assert any(line.endswith("more: add --no-trunc to list all services") for line in lines)
    assert (len(lines) <= 23) == (routed == 1)


@pytest.mark.parametrize("count", [1, 5, 15, 16, 17, 18, 19, 50])
def test_restarts_are_mentioned_within_one_screen(count: int) -> None:
    restarts = {"Count": 4, "Truncated": True, "LastAt": AT, "LastError": "out of memory \033[2J" + " and more" * 50}
    status = report(Services=[service(f"shop_web{number}") | {"Restarts": restarts} for number in range(count)])
    lines = StatusReport(status, {}).lines()
    assert len(lines) <= 23
    assert "restarted" in "".join(lines)

    complete = "\n".join(StatusReport(status, {}, trunc=False).lines())
    assert complete.count("restarted 4+ times, last ") == complete.count("ago: out of memory") == count
    assert "\033" not in complete


@pytest.mark.parametrize("count", [2, 5, 40])
def test_interruptions_are_grouped_and_use_only_spare_lines(count: int) -> None:
    last = {"StopReason": "node_down", "Text": "the node was down", "Node": "node2\033", "At": AT}
    services = [service(f"shop_web{number}") for number in range(count)]
    before = StatusReport(report(Services=services), {}).lines()
    status = report(Services=[each | {"LastInterruption": last} for each in services])

    lines = StatusReport(status, {}).lines()
    assert len(lines) <= 23
    assert set(before) <= set(lines)
    assert ("and 2 more stopped on node2" in "".join(lines)) == (count == 5)

    complete = " ".join(" ".join(StatusReport(status, {}, trunc=False).lines()).split())
    assert complete.count("ago: the node was down") == 1
    assert "web0, web1" in complete
    assert "\033" not in complete


def test_report_shows_both_kinds_of_maintenance() -> None:
    web = service("shop_web") | {"Maintenance": True, "MaintenanceRoutes": ["shop.example.com/admin"]}
    title, _, state, option, *_ = StatusReport(report(Services=[web]), {}).lines()
    assert title == "Stack shop: working, in maintenance"
    assert "`shoal service maintenance off shop_web`" in state
    assert "shop.example.com/admin has the route option" in option


def test_report_shows_addresses_lag_and_backup() -> None:
    status = report(Volumes=[volume("shop_data") | {"Node": "db1"}])
    title, deploy, *rest = StatusReport(status, {"shop_web": ["https://shop.example.com", "db1:22"]}).lines()
    assert title == "Stack shop: working"
    assert deploy.startswith("Last deploy: revision 3, succeeded, ")
    assert rest == [
        "",
        "SERVICE  TASKS  STATE      ADDRESS",
        "web      1/1    running    https://shop.example.com",
        "                           db1:22",
        "",
        "VOLUME  NODE  COPIES  LAG  LAST BACKUP",
        "data    db1   1/2     4 s  never",
    ]


def test_service_with_a_derived_name_is_listed_under_its_key() -> None:
    name = cluster_service_name("shop", "laravel.test")
    labels = {STACK_LABEL: "shop", **service_key_labels("shop", "laravel.test")}
    status = report(Services=[service(name) | {"DisplayName": display_service_name(name, labels)}])
    assert StatusReport(status, {name: ["db1:22"]}).lines()[-1] == "laravel.test  1/1    running    db1:22"
    assert display_service_name("standalone", {}) == "standalone"


@pytest.mark.parametrize(("level", "code"), [("ok", 0), ("error", 1), ("warning", 2)])
def test_exit_code_follows_the_verdict(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], level: str, code: int
) -> None:
    with fake_daemon(tmp_path, {f"GET {STATUS_PATH}": json_response(report(level))}) as daemon:
        assert run_command_line(["-H", daemon.url, "status", "--json", "shop"]) == code
    assert json.loads(capsys.readouterr().out) == report(level)


def test_commands_default_to_the_current_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    rollback = "POST /shoal/v1/cluster/stacks/shop/rollback"
    responses = {f"GET {STATUS_PATH}": json_response(report()), rollback: json_response({"Name": "shop", "Steps": []})}
    with fake_daemon(tmp_path, responses) as daemon:

        def run(*args: str) -> str:
            daemon.requests.clear()
            code = run_command_line(["-H", daemon.url, *args])
            assert bool(code) is not bool(daemon.lines)
            return "".join(daemon.lines)

        assert "shop" not in run("status")
        assert run("rollback", "-d") == ""
        (tmp_path / "compose.yaml").write_text("name: shop\nservices: {web: {image: x}}")
        assert run("status").endswith("stack=shop")
        assert run("status", "-p", "blog").endswith("stack=blog")
        assert "shop" not in run("status", "--all")
        assert rollback in run("rollback", "-d")
        assert run("rollback", "") == run("rollback", "-p", "blog", "shop") == ""


@pytest.mark.parametrize(("service_level", "summary"), [("ok", "needs attention"), ("error", "not working")])
def test_error_means_not_working_only_if_a_service_fails(service_level: str, summary: str) -> None:
    status = report("error", Services=[service("shop_web", service_level)])
    assert StatusReport(status, {}).lines()[0] == f"Stack shop: {summary}"


def test_foreground_reports_each_failure_once_despite_api_errors(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("cli.stack.watch.status.FOREGROUND_POLL_INTERVAL", 0)
    failing = report(Problems=[{"Subject": "shop_web", "Check": "requests", "Text": "requests fail", "Remedy": ""}])
    responses = [report(), ApiError(503, "no leader"), failing, failing, CliError("disconnected")]
    warn_until_disconnected(Mock(clock=time, get=Mock(side_effect=responses)), "shop", ())
    assert capsys.readouterr().err == "WARNING: requests fail\n"


def test_heading_marks_the_report_as_outdated_if_the_store_is_unavailable() -> None:
    problem = {"Level": "error", "Check": "store", "Text": "store unavailable: etcd is full", "Remedy": ""}
    heading, *_ = StatusReport(report("error", Problems=[problem]), {}).lines()
    assert heading.endswith(": store unavailable (showing the last known state)")


def test_kills_for_memory_are_listed_with_the_restarts() -> None:
    kills = {"Count": 3, "LastAt": AT, "LastCause": "the limit is 20MiB\033[2J"}
    text = " ".join(StatusReport(report(Services=[service("shop_web") | {"MemoryKills": kills}]), {}).lines())
    assert "web had 3 processes killed for memory, last " in text
    assert "20MiB" in text
    assert "\033" not in text
