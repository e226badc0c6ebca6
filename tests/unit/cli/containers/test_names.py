"""Tests container commands that are given a service, task or stack name, including unknown and ambiguous names."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cli.main import main, run_command_line
from cli.names.dependencies import sort_by_dependencies
from tests.unit.cli.fake import FakeDaemon, chunked_response, error_response, fake_daemon, frame, json_response

STACK_LABEL = "com.docker.stack.namespace"


def service(id: str, name: str, stack: str = "") -> dict[str, Any]:
    labels = {STACK_LABEL: stack} if stack else {}
    return {"ID": id, "Spec": {"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": {}}}}


def task(slot: int) -> dict[str, Any]:
    status = {"State": "running", "ContainerStatus": {"ContainerID": f"c{slot}"}}
    return {"ID": f"t{slot}", "ServiceID": "s1", "Slot": slot, "NodeID": "n1", "Status": status}


SERVICES = [service("s1", "shop_web", "shop"), service("s2", "shop_db", "shop"), service("s3", "proxy")]
LOG_DETAILS = b"com.docker.swarm.node.id=n1,com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1 "
RESPONSES = (
    {
        "GET /services": json_response(SERVICES),
        "GET /services/s1": json_response(SERVICES[0]),
        "GET /tasks": json_response([task(2), task(1)]),
        "GET /tasks/t1": json_response(task(1)),
        "GET /containers/json": json_response([{"Names": ["/mailer"]}]),
        "GET /containers/c1/top": json_response({"Titles": ["PID"], "Processes": [["7"]]}),
        "GET /services/s1/logs": chunked_response(frame(1, LOG_DETAILS + b"hello\n")),
        "GET /shoal/v1/cluster/stacks/shop/logs": chunked_response(
            frame(1, LOG_DETAILS + b"hello\n"), frame(2, LOG_DETAILS + b"oh\n")
        ),
    }
    | {
        f"GET /containers/{name}/{action}": error_response(404, f"No such container: {name}")
        for name in ("shop_web", "web", "shop", "proxy", "db", "mail", "shop_wbe", "nothing")
        for action in ("json", "top")
    }
    | {
        line: error_response(404, f"No such container: {line.split('/')[2]}")
        for line in ("DELETE /containers/shop_web", "DELETE /containers/shop", "POST /containers/shop_web/wait")
    }
)


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeDaemon]:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    with fake_daemon(tmp_path, RESPONSES) as fake:
        monkeypatch.setenv("SHOAL_HOST", fake.url)
        yield fake


def write_compose_file(directory: Path, name: str) -> None:
    (directory / "compose.yaml").write_text(f"name: {name}\nservices: {{web: {{image: web}}}}\n")


def test_only_project_name_is_read_from_local_compose_file(
    daemon: FakeDaemon, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "compose.yaml").write_text("name: shop\nservices: {web: {image: $TAG, command: 1, nonsense: 2}}\n")
    (tmp_path / ".env").write_text("PASSWORD=pa$word\n")
    assert run_command_line(["top", "web"]) == 0
    assert capsys.readouterr() == ("PID\n7\n", "service shop_web has 2 running tasks; using shop_web.1\n")


def test_service_name_resolves_to_its_first_task(daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["top", "shop_web"]) == 0
    assert capsys.readouterr() == ("PID\n7\n", "service shop_web has 2 running tasks; using shop_web.1\n")


def test_short_service_name_resolves_in_project_directory(
    daemon: FakeDaemon, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(["top", "web"]) == 1
    assert capsys.readouterr().err == "Error response from daemon: No such container: web. Did you mean shop_web?\n"
    write_compose_file(tmp_path, "shop")
    assert run_command_line(["top", "web"]) == 0


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("shop", "shop is a stack: specify one of its services (shop_db, shop_web)"),
        ("shop_wbe", "No such container: shop_wbe. Did you mean shop_web?"),
        ("mail", "No such container: mail. Did you mean mailer?"),
        ("nothing", "No such container: nothing\n"),
    ],
)
def test_unresolvable_name_error_includes_suggestions(
    daemon: FakeDaemon, name: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(["top", name]) == 1
    assert message in capsys.readouterr().err


def test_ambiguous_name_is_rejected(tmp_path: Path, daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]) -> None:
    daemon.responses["GET /services"] = json_response([*SERVICES, service("s4", "web")])
    write_compose_file(tmp_path, "shop")
    assert run_command_line(["top", "web"]) == 1
    assert capsys.readouterr().err == (
        "web is ambiguous: it matches both service shop_web from the local compose file and service web (s4)\n"
    )


def test_log_lines_are_prefixed_with_task_name(daemon: FakeDaemon, capfd: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["logs", "shop_web"]) == 0
    assert capfd.readouterr() == ("web.1 | hello\n", "")
    for line in (["logs", "shop"], ["stack", "logs", "shop"]):
        assert run_command_line(line) == 0
        assert capfd.readouterr() == ("web.1 | hello\n", "web.1 | oh\n")


def test_names_refer_only_to_containers_without_a_manager(
    daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    daemon.responses["GET /services"] = error_response(503, "This node is not a swarm manager.")
    assert run_command_line(["top", "shop_web"]) == 1
    assert capsys.readouterr().err == "Error response from daemon: No such container: shop_web\n"


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("logs sh", ["shop", "shop_db", "shop_web"]),
        ("exec ", ["mailer", "proxy", "shop_db", "shop_web"]),
        ("stack ps ", ["shop"]),
        ("service rm p", ["proxy"]),
        ("node ps ", ["id1", "id2", "other"]),  # two nodes share a hostname
    ],
)
def test_shell_completion_lists_matching_names(
    daemon: FakeDaemon, line: str, names: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    hosts = {"id1": "same", "id2": "same", "id3": "other"}
    nodes = [{"ID": id, "Spec": {}, "Description": {"Hostname": name}} for id, name in hosts.items()]
    daemon.responses["GET /nodes"] = json_response(nodes)
    words = f"shoal {line}"
    monkeypatch.setenv("_SHOAL_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", words)
    monkeypatch.setenv("COMP_CWORD", str(words.count(" ")))
    main()
    assert capsys.readouterr().out.split() == [f"plain,{name}" for name in names]


def test_services_are_ordered_by_dependency_despite_cycle() -> None:
    web, db, cache = (service(name, f"shop_{name}", "shop") for name in ("a_web", "db", "cache"))
    web["Spec"]["DependsOn"] = [{"Service": "db"}]
    db["Spec"]["DependsOn"] = [{"Service": "cache"}]
    cache["Spec"]["DependsOn"] = [{"Service": "a_web"}]  # a cycle, reported when planning
    assert [entry["ID"] for entry in sort_by_dependencies([web, db, cache])] == ["cache", "db", "a_web"]


def test_service_name_takes_precedence_over_container_id_prefix(
    daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    """Names such as db and cafe are also valid ID prefixes, and `shoal stop db` must not stop an unrelated container."""
    services = [service("s1", "db"), service("ab9", "web")]
    container = {"Id": "dbab" + "0" * 60, "Name": "/mailer", "Config": {"Labels": {}, "Tty": False}}
    daemon.responses |= {"GET /services": json_response(services)}
    daemon.responses |= {f"GET /containers/{name}/json": json_response(container) for name in ("db", "dba")}
    daemon.responses |= {
        f"GET /containers/{name}/top": json_response({"Titles": ["PID"], "Processes": [["1"]]})
        for name in ("db", "dba")
    }
    assert run_command_line(["top", "db"]) == 0
    assert capsys.readouterr().out == "PID\n7\n"
    assert run_command_line(["top", "dba"]) == 0
    assert capsys.readouterr().out == "PID\n1\n"
    published = {"Ports": [{"Protocol": "tcp", "TargetPort": 5432, "PublishedPort": 15432}]}
    daemon.responses["GET /services"] = json_response([services[0] | {"Endpoint": published}])
    assert run_command_line(["port", "db"]) == 0
    assert capsys.readouterr().out == "5432/tcp -> 0.0.0.0:15432\n"
    assert run_command_line(["rm", "-f", "db"]) == 0
    assert capsys.readouterr().err.endswith("db is a service: run `shoal service rm db` to remove it\n")
    assert not any(line.startswith("DELETE") for line in daemon.lines)


def test_rm_of_service_or_stack_suggests_the_right_command(
    daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(["rm", "shop_web", "shop"]) == 1
    stderr = capsys.readouterr().err
    assert "run `shoal service rm shop_web` to remove it" in stderr
    assert "run `shoal down -p shop` to remove it" in stderr


def test_wait_on_service_prints_task_exit_codes(daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]) -> None:
    exited_tasks = [{**task(slot), "DesiredState": "shutdown", "CreatedAt": f"{slot}"} for slot in (1, 2)]
    exited_tasks[0]["Status"] = {"State": "failed", "ContainerStatus": {"ContainerID": "c1", "ExitCode": 4}}
    exited_tasks[1]["Status"] = {"State": "failed", "Err": "no such program"}
    daemon.responses["GET /tasks"] = json_response(exited_tasks)
    assert run_command_line(["wait", "shop_web"]) == 1
    assert capsys.readouterr() == ("4\n", "a task of service shop_web failed to start: no such program\n")


def test_undeployed_compose_service_suggests_shoal_up(
    daemon: FakeDaemon, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "compose.yaml").write_text("name: other\nservices: {mail: {image: mail}}\n")
    assert run_command_line(["top", "mail"]) == 1
    assert capsys.readouterr().err.endswith(
        "No such container: mail. It is defined in the local compose file: run `shoal up mail` to start it\n"
    )


def test_error_for_task_on_another_node_is_shown_unchanged(
    daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    message = "No such container: shop_web.1: this task's container is shop_web.1.t on node two"
    daemon.responses["POST /containers/shop_web.1/pause"] = error_response(404, message)
    assert run_command_line(["pause", "shop_web.1"]) == 1
    assert capsys.readouterr().err == f"Error response from daemon: {message}\n"
