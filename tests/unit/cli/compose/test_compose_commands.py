"""Tests how `shoal compose`, and commands without an argument, select a project and its services."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli import catalog
from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.urls import image_api_path, stack_api_path
from cli.commands.compose import images, info
from cli.compose.find import ComposeProjectOptions, load_compose_project
from cli.compose.unsupported import ALTERNATIVES
from cli.main import run_command_line
from cli.names import actions
from cli.service.health import ServiceHealth
from cli.show.status_area import StatusLines
from cli.show.style import ANSI_VARIABLE, PROGRESS_VARIABLE, should_use_color
from cli.stack.build.config import plan_builds
from cli.stack.down import teardown
from cli.stack.up_flags import override_pull_policy
from common.compose.names import STACK_LABEL
from common.composefile.contents import read_secrets_and_configs
from tests.unit.cli.fake import FakeDaemon, chunked_response, fake_daemon, json_response

COMPOSE = """
name: shop
services:
  web: {build: {context: ., args: [A=1, B=2]}, image: app, depends_on: [db]}
  worker: {image: app}
  db: {image: "postgres:${TAG}"}
  tool: {image: tool, profiles: [tools]}
"""
RESPONSES = {
    "GET /services": json_response([{"ID": "s1", "Spec": {"Name": "shop_web", "Labels": {STACK_LABEL: "shop"}}}]),
    "GET /tasks": json_response([]),
    "GET /info": json_response({"RegistryConfig": {"Own": "localhost:5000"}}),
    "POST /images/create": chunked_response(b"{}\n"),
}


@pytest.fixture(autouse=True)
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeDaemon]:
    for name, text in {
        "compose.yaml": COMPOSE,
        ".env": "TAG=16",
        "other.env": "TAG=17",
        "Dockerfile": "FROM a",
    }.items():
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    for name in ("SHOAL_CONFIG", "DOCKER_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path))
    with fake_daemon(tmp_path, RESPONSES) as fake:
        monkeypatch.setenv("SHOAL_HOST", fake.url)
        yield fake


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("compose config --services", "web worker db"),
        ("compose --profile tools config --services", "web worker db tool"),
        ("compose -f compose.yaml --env-file other.env config --images db", "postgres:17"),
        ("compose config -q", ""),
    ],
)
def test_options_before_the_command_select_the_project(
    line: str, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(line.split()) == 0
    assert capsys.readouterr().out.split() == expected.split()


def test_config_shows_the_current_project(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["compose", "-p", "other", "config", "--format", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["name"] == "other"
    assert run_command_line(["stack", "config"]) == 0
    assert "postgres:16" in capsys.readouterr().out


def test_project_directory_provides_the_name_and_variables(tmp_path: Path) -> None:
    (other := tmp_path / "blog").mkdir()
    (other / ".env").write_text("TAG=18")
    (tmp_path / "bare.yaml").write_text("services: {db: {image: 'postgres:${TAG}'}}")
    project = load_compose_project(ComposeProjectOptions(files=["bare.yaml"], directory="blog"))
    assert (project.name, project.compose["services"]["db"]["image"]) == ("blog", "postgres:18")
    assert project.compose.resolve_path("./data") == str(other / "data")


def test_up_does_not_import_the_model() -> None:
    """The model and msgspec would take a third of the command's time."""
    program = "import sys, cli.commands.stack.up; sys.exit('msgspec' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], cwd=Path(__file__).parents[4], check=True)


def test_down_does_not_import_the_code_that_deploys() -> None:
    """It would take a fifth of the command's startup time."""
    program = "import sys, cli.commands.stack.down; sys.exit('cli.stack.commit.request' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], cwd=Path(__file__).parents[4], check=True)


def list_pulls(daemon: FakeDaemon) -> list[str]:
    return [line.partition("fromImage=")[2].partition("&")[0] for line in daemon.lines if "fromImage=" in line]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("pull -q", "app postgres"),
        ("compose pull -q", "app postgres"),
        ("compose pull -q worker", "app"),
        ("compose pull -q --ignore-buildable", "postgres"),
    ],
)
def test_pull_includes_images_that_the_project_can_build(line: str, expected: str, daemon: FakeDaemon) -> None:
    assert run_command_line(line.split()) == 0
    assert list_pulls(daemon) == expected.split()


@pytest.mark.parametrize("policy", ["build", "never"])
def test_pull_skips_images_that_are_always_built(policy: str, daemon: FakeDaemon, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE.replace("depends_on: [db]", f"pull_policy: {policy}"))
    assert run_command_line(["compose", "pull", "-q"]) == 0
    assert list_pulls(daemon) == ["postgres"]


@pytest.mark.parametrize(("service", "code"), [("web", 0), ("worker", 0), ("db", 1)])
def test_failed_pull_is_an_error_only_without_a_build(service: str, code: int, daemon: FakeDaemon) -> None:
    daemon.responses["POST /images/create"] = chunked_response(b'{"error": "denied"}\n')
    assert run_command_line(["compose", "pull", "-q", service]) == code


@pytest.mark.parametrize(("repository", "expected"), [("app", ["app"]), ("localhost:5000/app", [])])
def test_pull_keeps_an_image_that_was_built_on_the_node(
    repository: str, expected: list[str], daemon: FakeDaemon
) -> None:
    details = {"Id": "1", "RepoDigests": [f"{repository}@sha256:{'1' * 64}"]}
    daemon.responses[f"GET {image_api_path('app', 'json')}"] = json_response(details)
    assert run_command_line(["compose", "pull", "-q", "web"]) == 0
    assert list_pulls(daemon) == expected


def test_pull_leaves_the_name_of_builds_alone_without_a_registry(daemon: FakeDaemon) -> None:
    daemon.responses["GET /info"] = json_response({})
    assert run_command_line(["compose", "pull", "-q"]) == 0
    assert list_pulls(daemon) == ["postgres"]


@pytest.mark.parametrize("command", ["build", "compose build"])
def test_build_flags_override_the_file(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    builds: dict[str, Any] = {}
    monkeypatch.setattr(images, "build_project_images", lambda node, project, *_: builds.update(plan_builds(project)))
    assert run_command_line([*command.split(), "--no-cache", "--build-arg", "B=3"]) == 0
    assert builds["web"].query["nocache"]
    arguments = builds["web"].query["buildargs"]
    assert (json.loads(arguments) if isinstance(arguments, str) else arguments) == {"A": "1", "B": "3"}


@pytest.mark.parametrize(("policy", "expected"), [("always", None), ("never", "never")])
def test_pull_flag_overrides_the_policy_of_pulled_images(policy: str, expected: str | None) -> None:
    services = override_pull_policy(load_compose_project(ComposeProjectOptions()), policy).compose["services"]
    assert [services[name].get("pull_policy") for name in ("web", "db")] == [None, expected]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("compose stop wbe", "no such service in stack shop: wbe (deployed: web)"),
        ("compose exec web sh", "service web is not running"),
        ("compose --project-directory nowhere ps", "nowhere is not a directory"),
        ("compose cp a b", "exactly one of the paths must be in a service"),
        ("compose up -d --exit-code-from web", "cannot be combined with --detach"),
        ("compose up --exit-code-from wbe", "no such service: wbe"),
        ("compose up --no-recreate --force-recreate", "--no-recreate cannot be combined"),
        ("compose up -d --attach web", "cannot be combined with --detach"),
        ("compose up --attach web --attach-dependencies", "mutually exclusive"),
        ("compose up --abort-on-container-exit --abort-on-container-failure", "mutually exclusive"),
        ("compose up --always-recreate-deps --no-recreate", "--always-recreate-deps cannot be combined"),
        ("compose up --no-start --wait", "--no-start cannot be combined"),
        ("compose down wbe", "no such service in stack shop: wbe"),
        ("compose down --rmi all web", "cannot be combined with service names"),
        ("compose port web 80", "service web does not publish port 80/tcp"),
        ("compose logs --index 1", "--index requires exactly one service"),
        ("compose logs --index 2 web", "replica 2 of service web is not running"),
        ("build -t app", "--tag requires a build context"),
        ("pull -a", "require an image name"),
        ("start -a", "require the name of a container"),
    ],
)
def test_invalid_commands_are_explained(line: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(line.split()) == 1
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    "line", ["logs", "stop", "start", "restart", "build", "pull", "stack history", "stack config", "stack ps"]
)
def test_argument_is_required_outside_a_project(line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "compose.yaml").unlink()
    assert run_command_line(line.split()) == 1
    assert "Missing argument" in capsys.readouterr().err


def test_version_passes_the_checks_of_installers(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "compose.yaml").unlink()
    assert run_command_line(["compose", "version", "--short"]) == 0
    number = capsys.readouterr().out.strip()
    assert (2, 32, 2) <= tuple(map(int, number.split("."))) < (3,)
    assert run_command_line(["compose", "version"]) == 0
    assert capsys.readouterr().out.split()[3] == f"v{number}"


def test_ansi_and_progress_control_the_output(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in (ANSI_VARIABLE, PROGRESS_VARIABLE, "NO_COLOR"):
        monkeypatch.setenv(name, "")
    assert run_command_line(["compose", "--ansi", "always", "--progress", "quiet", "config", "-q"]) == 0
    assert should_use_color()
    StatusLines(["web"]).set_status("web", "starting")
    assert capsys.readouterr().err == ""

    assert run_command_line(["compose", "--ansi", "never", "--progress", "plain", "config", "-q"]) == 0
    StatusLines(["web"]).set_status("web", "starting", "yellow")
    assert capsys.readouterr().err == "web  starting\n"


@pytest.mark.parametrize("line", ["stop db", "rm -fs db", "down db", "ps -q db", "logs db", "stats db"])
def test_service_that_is_defined_but_not_deployed_is_skipped(line: str, daemon: FakeDaemon) -> None:
    daemon.responses["GET /shoal/v1/containers"] = json_response({"Containers": [], "Warnings": []})
    assert run_command_line(["compose", *line.split()]) == 0
    assert all(request.startswith("GET") for request in daemon.lines)


def test_down_includes_dependents_and_pre_start_jobs(daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch) -> None:
    def service(key: str, *dependencies: str) -> dict[str, Any]:
        depends_on = [{"Service": name} for name in dependencies]
        return {"ID": key, "Spec": {"Name": f"shop_{key}", "Labels": {STACK_LABEL: "shop"}, "DependsOn": depends_on}}

    def record(_: object, stack: str, body: dict[str, Any], *args: object, prompt: bool) -> None:
        removals.append((body["Dependents"], body["Services"]))

    removals: list[tuple[list[str], list[str]]] = []
    monkeypatch.setattr(teardown, "_remove_within_scope", record)
    databases = [service("db", "db-pre_start-0"), service("db-pre_start-0"), service("cache")]
    daemon.responses["GET /services"] = json_response([service("proxy", "web"), service("web", "db"), *databases])
    assert run_command_line(["compose", "-p", "shop", "down", "-v", "db"]) == 0
    assert removals == [(["shop_web", "shop_proxy"], ["shop_db", "shop_db-pre_start-0"])]


def test_service_commands_accept_the_names_of_the_compose_file(
    daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    service = {"ID": "s1", "Spec": {"Name": "shop_web", "Labels": {STACK_LABEL: "shop"}}}
    daemon.responses["GET /services/shop_web"] = json_response(service)
    assert run_command_line(["service", "inspect", "--format", "{{.ID}}", "web"]) == 0
    assert capsys.readouterr().out == "s1\n"
    assert run_command_line(["service", "inspect", "db"]) == 1


def test_redirected_json_is_valid_in_an_ascii_locale(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_bytes("services: {web: {image: app, hostname: café}}".encode())
    env = {**os.environ, "PYTHONIOENCODING": "ascii", "PYTHONPATH": str(Path(__file__).parents[4])}
    command = [sys.executable, "-m", "shoal", "compose", "config", "--format", "json"]
    output = subprocess.run(command, env=env, capture_output=True, check=True).stdout
    assert json.loads(output)["services"]["web"]["hostname"] == "café"


def test_stack_logs_defaults_to_the_project(daemon: FakeDaemon) -> None:
    daemon.responses[f"GET {stack_api_path('shop', 'logs')}"] = chunked_response()
    assert run_command_line(["stack", "logs"]) == 0
    assert daemon.lines[-1].startswith(f"GET {stack_api_path('shop', 'logs')}?")


@pytest.mark.parametrize(
    ("words", "stack"), [("1", "shop"), ("1 2", "shop"), ("blog 1", "blog"), ("7 1", "7"), ("7 1 2", "7")]
)
def test_stack_diff_defaults_to_the_project(
    words: str, stack: str, daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    revisions = [{"Number": number, "Project": {"services": {"web": {"image": f"app:{number}"}}}} for number in (1, 2)]
    daemon.responses[f"GET {stack_api_path(stack)}"] = json_response({"Revisions": revisions})
    daemon.responses["GET /services"] = json_response([{"ID": "s1"}] if stack == "7" else [])
    assert run_command_line(["stack", "diff", *words.split()]) == 0
    assert "-    image: app:1\n+    image: app:2" in capsys.readouterr().out


@pytest.mark.parametrize(("labels", "status"), [({STACK_LABEL: "shop"}, "will be removed"), (None, "kept, because")])
def test_down_reports_why_a_volume_remains(
    daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], labels: object, status: str
) -> None:
    monkeypatch.setattr(teardown, "VOLUME_REMOVAL_TIMEOUT", 0)
    plan = {"Steps": [{"Kind": "volume", "Name": "shop_data", "Action": "remove"}]}
    daemon.responses[f"POST {stack_api_path('shop', 'down')}"] = json_response(plan)
    daemon.responses["GET /volumes/shop_data"] = json_response({"Labels": labels})
    assert run_command_line(["down", "-v", "-p", "shop"]) == 0
    assert status in "".join(capsys.readouterr())


@pytest.mark.parametrize("option", ["--version", "-v"])
def test_version_option_prints_the_version(option: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["compose", option]) == 0
    assert capsys.readouterr().out.startswith("Docker Compose version v2.")


@pytest.mark.parametrize("key", ALTERNATIVES)
def test_unsupported_commands_and_options_name_their_alternative(key: str, capsys: pytest.CaptureFixture[str]) -> None:
    command = ["down"] if key.startswith("-") else []
    assert run_command_line(["compose", *key.split(), *command]) != 0
    assert f"does not support {key.split()[-1]}: {ALTERNATIVES[key]}" in capsys.readouterr().err


def test_dry_run_is_rejected_after_any_command(daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["compose", "down", "--dry-run"]) == 125
    assert "shoal compose down does not support --dry-run: run `shoal plan`" in capsys.readouterr().err
    assert not daemon.lines


def test_project_name_variable_replaces_a_missing_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "compose.yaml").unlink()
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "shop")
    assert run_command_line(["compose", "stop", "wbe"]) == 1
    assert "no such service in stack shop" in capsys.readouterr().err
    assert run_command_line(["stop"]) == 1
    assert "Missing argument" in capsys.readouterr().err


def deploy(daemon: FakeDaemon, *, is_development: bool = False) -> None:
    """Serve a stopped stack."""
    dependencies = {
        "web": [{"Service": "api"}, {"Service": "migrate", "Condition": "completed"}],
        "api": [{"Service": "db"}, {"Service": "cache", "Required": False}],
    }
    services = [
        {
            "ID": key,
            "Stopped": True,
            "Spec": {"Name": f"shop_{key}", "Labels": {STACK_LABEL: "shop"}, "DependsOn": dependencies.get(key)},
        }
        for key in ("web", "api", "migrate", "db", "cache", "other")
    ]
    daemon.responses["GET /services"] = json_response(services)
    daemon.responses["GET /info"] = json_response({"Development": is_development})
    daemon.responses["POST /shoal/v1/cluster/services/start"] = json_response({"Skipped": []})


@pytest.mark.parametrize(("is_development", "expected"), [(False, "api db web"), (True, "api cache db migrate web")])
def test_start_includes_stopped_dependencies(
    is_development: bool, expected: str, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    deploy(daemon, is_development=is_development)
    monkeypatch.setattr(actions, "wait_until_started", lambda *_: None)
    assert run_command_line(["compose", "start", "--wait", "web"]) == 0
    requests = [json.loads(body) for line, body in daemon.requests if line.startswith("POST")]
    assert sorted(id for request in requests for id in request["Services"]) == expected.split()


def test_start_fails_after_its_wait_timeout(
    daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    deploy(daemon)
    starting = ({"ID": "db", "Spec": {"Name": "shop_db"}}, ServiceHealth("changing", "", 1, 0, 0))
    monkeypatch.setattr(actions, "fetch_service_health", lambda *_, **__: [starting])
    clock = SimpleNamespace(monotonic=count().__next__, sleep=lambda _: None)
    client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")), clock=clock)
    assert run_command_line(["compose", "start", "--wait-timeout", "30", "db"], client) == 1
    assert "timed out after 30s waiting for service shop_db" in capsys.readouterr().err


@pytest.mark.parametrize(("is_present", "pulls"), [(True, 0), (False, 1)])
def test_pull_policy_missing_skips_present_images(is_present: bool, pulls: int, daemon: FakeDaemon) -> None:
    if is_present:
        daemon.responses[f"GET {image_api_path('postgres:16', 'json')}"] = json_response({})
    assert run_command_line(["compose", "pull", "-q", "--policy", "missing", "--no-parallel", "db"]) == 0
    assert sum(line.startswith("POST") for line in daemon.lines) == pulls


def test_ssh_flag_adds_an_agent_relative_to_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app/compose.yaml").write_text("services: {web: {build: {ssh: default}}}")
    builds: dict[str, Any] = {}
    monkeypatch.setattr(images, "build_project_images", lambda node, project, *_: builds.update(plan_builds(project)))
    assert run_command_line(["compose", "-f", "app/compose.yaml", "build", "--ssh", "git=key"]) == 0
    assert builds["web"].sources.agents == [("default", ()), ("git", (str(tmp_path / "key"),))]


@pytest.mark.parametrize(
    ("image", "is_pulled"), [("app", True), ("app:latest", True), ("app:1", False), (f"app@sha256:{'1' * 64}", False)]
)
def test_pull_policy_missing_pulls_a_present_image_only_if_it_is_latest(
    image: str, is_pulled: bool, daemon: FakeDaemon, tmp_path: Path
) -> None:
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": {"image": image}}}))
    daemon.responses[f"GET {image_api_path(image, 'json')}"] = json_response({})
    assert run_command_line(["compose", "pull", "-q", "--policy", "missing"]) == 0
    assert any(line.startswith("POST /images/create") for line in daemon.lines) == is_pulled


@pytest.mark.parametrize(("has_default_file", "expected"), [(False, "mail"), (True, "web worker db")])
def test_env_file_names_the_compose_files_only_if_there_are_no_others(
    has_default_file: bool, expected: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "other.env").write_text("TAG=17\nCOMPOSE_FILE=mail.yaml")
    (tmp_path / "mail.yaml").write_text("services: {mail: {image: mail}}")
    if not has_default_file:
        (tmp_path / "compose.yaml").unlink()
    assert run_command_line(["compose", "--env-file", "other.env", "config", "--services"]) == 0
    assert capsys.readouterr().out.split() == expected.split()


def test_secret_of_an_included_project_comes_from_its_own_env_file(tmp_path: Path) -> None:
    for name in ("mail", "search"):
        (tmp_path / name).mkdir()
        (tmp_path / name / ".env").write_text(f"TOKEN={name}-token")
        (tmp_path / name / "compose.yaml").write_text(json.dumps({"secrets": {name: {"environment": "TOKEN"}}}))
    (tmp_path / "compose.yaml").write_text(
        "include: [mail/compose.yaml, search/compose.yaml]\nservices: {web: {image: app, secrets: [mail, search]}}"
    )

    compose = load_compose_project(ComposeProjectOptions()).compose
    assert read_secrets_and_configs(compose)["secrets"] == {"mail": b"mail-token", "search": b"search-token"}
    assert "mail-token" not in json.dumps(compose.sections)


def test_images_does_not_split_the_id_of_an_unnamed_image(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    container = {"Names": ["/shop_web.1"], "Image": "sha256:12", "ImageID": "sha256:12"}
    monkeypatch.setattr(info, "list_project_containers", lambda *_, **__: [container])
    assert run_command_line(["compose", "images"]) == 0
    assert capsys.readouterr().out.split()[-3:] == ["<none>", "<none>", "sha256:12"]


def test_commit_and_export_use_the_container_of_a_replica(daemon: FakeDaemon, tmp_path: Path) -> None:
    tasks = [
        {
            "ServiceID": "s1",
            "Slot": slot,
            "CreatedAt": "",
            "Status": {"State": "complete", "ContainerStatus": container},
        }
        for slot, container in ((1, {"ContainerID": "first"}), (2, {"ContainerID": "second"}))
    ]
    daemon.responses["GET /tasks"] = json_response(tasks)
    daemon.responses["POST /commit"] = json_response({"Id": "sha256:1"})
    daemon.responses["GET /containers/first/export"] = chunked_response(b"archive")

    assert run_command_line(["compose", "commit", "--index", "2", "web", "app:debug"]) == 0
    assert daemon.lines[-1].startswith("POST /commit?container=second&repo=app&tag=debug")
    assert run_command_line(["compose", "export", "-o", "web.tar", "web"]) == 0
    assert (tmp_path / "web.tar").read_bytes() == b"archive"


@pytest.mark.parametrize("command", sorted(catalog.COMPOSE.keys() - {"up"}))
def test_global_dry_run_never_reaches_a_command_that_would_ignore_it(
    command: str, daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(["compose", "--dry-run", command]) == 125
    assert f"shoal compose {command} does not support --dry-run" in capsys.readouterr().err
    assert not daemon.requests
