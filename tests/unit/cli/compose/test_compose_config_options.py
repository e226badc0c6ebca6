"""Tests the options of `shoal compose config`."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from cli.image_digest import distribution_api_path
from cli.main import run_command_line
from tests.unit.cli.fake import FakeDaemon, fake_daemon, json_response

COMPOSE = """
name: shop
services:
  web: {build: ., image: app, networks: [front], command: "echo $$LITERAL ${MODE:+-v}"}
  db: {image: "postgres:${TAG:-${OLD_TAG:-15}}", environment: {KEY: "${KEY:?set it}"}}
  tool: {image: tool, profiles: [tools, debug]}
networks: {front: {}}
"""
Config = Callable[..., str]


@pytest.fixture(autouse=True)
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeDaemon]:
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    (tmp_path / ".env").write_text("TAG=16\nKEY=k")
    monkeypatch.chdir(tmp_path)
    for name in ("SHOAL_CONFIG", "DOCKER_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path))
    with fake_daemon(tmp_path, {}) as fake:
        monkeypatch.setenv("SHOAL_HOST", fake.url)
        yield fake


@pytest.fixture
def config(capsys: pytest.CaptureFixture[str]) -> Config:
    def run(line: str, code: int = 0) -> str:
        actual = run_command_line(["compose", "config", *line.split()])
        out, errors = capsys.readouterr()
        assert actual == code, errors
        return errors if code else out

    return run


@pytest.mark.parametrize(
    ("line", "expected"),
    [("--profiles", "debug tools"), ("--networks", "default front"), ("--networks web", "front"), ("--models", "")],
)
def test_names_are_listed(line: str, expected: str, config: Config, daemon: FakeDaemon) -> None:
    assert config(line).split() == expected.split()
    assert not daemon.lines


def test_networks_that_no_enabled_service_uses_are_not_listed(config: Config) -> None:
    services = {"web": {"image": "web"}, "debug": {"image": "debug", "profiles": ["debug"], "networks": ["back"]}}
    Path("compose.yaml").write_text(json.dumps({"services": services, "networks": {"back": {}, "unused": {}}}))
    assert config("--networks") == "default\n"


def test_environment_includes_the_env_file(config: Config) -> None:
    assert {"TAG=16", "COMPOSE_PROJECT_NAME=shop"} <= set(config("--environment").splitlines())


def test_variables_are_described_without_needing_values(config: Config) -> None:
    Path(".env").unlink()
    assert [line.split() for line in config("--variables").splitlines()[1:]] == [
        ["KEY", "true"],
        ["MODE", "false", "-v"],
        ["OLD_TAG", "false", "15"],
        ["TAG", "false", "${OLD_TAG:-15}"],
    ]
    assert json.loads(config("--variables --format json"))["KEY"]["Required"]


def test_no_interpolate_keeps_the_text(config: Config) -> None:
    Path(".env").unlink()
    assert yaml.safe_load(config("--no-interpolate"))["services"] == yaml.safe_load(COMPOSE)["services"]


def test_hash_changes_only_with_the_service(config: Config) -> None:
    db, web = config("--hash *").splitlines()
    Path(".env").write_text("TAG=17\nKEY=k")
    assert config("--hash web") == f"{web}\n"
    assert config("--hash db").split()[1] != db.split()[1]
    assert "no such service: wbe" in config("--hash wbe", code=1)


def test_output_goes_to_a_file(config: Config) -> None:
    assert config("--no-normalize --no-path-resolution -o merged.yaml") == ""
    assert Path("merged.yaml").read_text() == config("")
    assert "cannot write missing/merged.yaml" in config("-o missing/merged.yaml", code=1)

    config("--stored -o revealed.yaml")
    assert Path("revealed.yaml").stat().st_mode & 0o077 == 0


def test_images_are_pinned_unless_they_are_only_built(config: Config, daemon: FakeDaemon) -> None:
    assert "service db: cannot find the digest of postgres:16" in config("--resolve-image-digests", code=1)

    response = json_response({"Descriptor": {"digest": "sha256:1"}})
    daemon.responses[f"GET {distribution_api_path('postgres:16')}"] = response
    pinned = "docker.io/library/postgres:16@sha256:1"
    assert config("--resolve-image-digests --images").split() == ["app", pinned]
    assert yaml.safe_load(config("--lock-image-digests")) == {"services": {"db": {"image": pinned}}}


def test_no_consistency_accepts_an_undefined_dependency(config: Config) -> None:
    Path("compose.yaml").write_text("services: {web: {image: app, depends_on: [db]}}")
    assert "db" in config("", code=15)
    assert "depends_on" in config("--no-consistency")


def test_missing_env_file_fails_only_if_it_is_needed(config: Config) -> None:
    Path("compose.yaml").write_text("services: {web: {image: app}, db: {image: db, env_file: db.env}}")
    assert "db.env" in config("", code=15)
    assert "db.env" in config("db", code=15)
    assert "db.env" in config("--no-env-resolution")
    assert config("--services web") == "web\n"


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("imagee: x", "line 1: services.web: unsupported key 'imagee'"),
        ("networks: {default: {alias: a}}", "unsupported key 'alias'"),
        ("mem_limit: much", "services.web.mem_limit"),
        ("use_api_socket: true", "not supported: the API socket"),
        ("build: {privileged: true}", "not supported: build steps get no extra privileges"),
        ("deploy: {placement: {constraints: [node.role]}}", "services.web: invalid placement constraint"),
        ("x-shoal: {schedule: '61 * * * *'}", "services.web: invalid schedule"),
        ("mem_limit: 1k", "Must be at least 4MiB"),
    ],
)
def test_what_a_deploy_rejects_is_rejected(setting: str, message: str, config: Config, daemon: FakeDaemon) -> None:
    Path("compose.yaml").write_text(f"services: {{web: {{image: app, {setting}}}}}")
    assert message in config("--quiet", 15)
    assert config("--no-consistency --services") == "web\n"
    assert not daemon.lines


def test_limit_that_a_cluster_can_raise_is_not_checked(config: Config) -> None:
    service = {"image": "app", "dns_search": [f"zone{number}.example" for number in range(1001)]}
    Path("compose.yaml").write_text(json.dumps({"services": {"web": service}}))
    config("--quiet")


def test_setting_that_a_stored_variable_may_complete_is_accepted(config: Config) -> None:
    Path("compose.yaml").write_text("services: {web: {image: '${IMAGE}', mem_limit: '${MEMORY}m'}}")
    assert config("--services") == "web\n"


@pytest.mark.parametrize(
    "settings",
    [
        "mem_limit: '${MEMORY}', pre_start: [{command: migrate}]",
        "pre_start: [{command: migrate, mem_limit: '${MEMORY}m'}]",
    ],
)
def test_hook_setting_that_a_stored_variable_may_complete_is_accepted(settings: str, config: Config) -> None:
    Path("compose.yaml").write_text(f"services: {{web: {{image: app, {settings}}}}}")
    config("--quiet")

    Path("compose.yaml").write_text(f"services: {{web: {{image: app, {settings.replace('${MEMORY}', 'much')}}}}}")
    assert "web-pre_start-0.mem_limit" in config("--quiet", 15)


def test_constraint_that_a_stored_variable_may_complete_is_accepted(config: Config) -> None:
    settings = "deploy: {placement: {constraints: ['node.id==${NODE}']}}, pre_start: [{command: migrate}]"
    Path("compose.yaml").write_text(f"services: {{web: {{image: app, {settings}}}}}")
    config("--quiet")


def test_jobs_are_printed_as_jobs(config: Config) -> None:
    jobs = {
        "seed": {"image": "seed", "triggers": {"manual": True}},
        "report": {"image": "report", "triggers": {"schedule": ["@daily"]}},
    }
    project = {"name": "shop", "services": {"web": {"image": "app"}}, "jobs": jobs}
    disabled = {"repair": {**jobs["seed"], "profiles": ["tools"]}}
    Path("compose.yaml").write_text(json.dumps({**project, "jobs": jobs | disabled}))
    assert yaml.safe_load(config("")) == project
    assert config("--services") == "web\n"
    assert sorted(config("--images").split()) == ["app", "report", "seed"]
    assert yaml.safe_load(config("repair"))["jobs"] == disabled
