"""As the `docker` command, the client reports the emulated version, and only Docker's flags and variables select a daemon."""

from pathlib import Path

import pytest

from cli import contexts
from cli.endpoint import DEFAULT_HOST, ConnectionOptions, resolve_daemon_endpoint
from cli.main import run_command_line
from common.version import ENGINE_VERSION

OTHER = "unix:///other.sock"
PRODUCTION = "unix:///production.sock"


@pytest.fixture(autouse=True)
def _use_production_context(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    contexts.save_context(contexts.new_context("production", [PRODUCTION]))
    contexts.set_current_context("production")


@pytest.mark.parametrize(
    ("flags", "env", "url"),
    [
        ({}, {}, DEFAULT_HOST),
        ({}, {"SHOAL_CONTEXT": "production"}, DEFAULT_HOST),
        ({}, {"SHOAL_HOST": "tcp://production:2376", "SHOAL_TOKEN": "secret"}, DEFAULT_HOST),
        ({}, {"DOCKER_HOST": OTHER, "SHOAL_HOST": PRODUCTION}, OTHER),
        ({}, {"DOCKER_CONTEXT": "production", "SHOAL_CONTEXT": "default"}, PRODUCTION),
        ({"host": OTHER}, {}, OTHER),
        ({"context": "production"}, {"DOCKER_HOST": OTHER}, PRODUCTION),
    ],
)
def test_only_dockers_flags_and_variables_select_a_daemon(flags: dict[str, str], env: dict[str, str], url: str) -> None:
    assert resolve_daemon_endpoint(ConnectionOptions(**flags, is_docker_command=True), env).url == url


@pytest.mark.parametrize("flag", ["-v", "--version"])
def test_version_flag_has_dockers_form(flag: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["--as-docker", flag]) == 0
    assert capsys.readouterr().out == f"Docker version {ENGINE_VERSION}, build shoal\n"


def test_client_version_is_the_emulated_one(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run_command_line(["--as-docker", "-H", f"unix://{tmp_path}/none", "version", "--format", "{{.Client.Version}}"])
    assert capsys.readouterr().out == f"{ENGINE_VERSION}\n"


@pytest.mark.parametrize("arguments", [[], ["compose"], ["compose", "version"]])
def test_probes_of_install_scripts_succeed(arguments: list[str]) -> None:
    assert run_command_line(["--as-docker", *arguments]) == 0


@pytest.mark.parametrize(("name", "exit_code"), [("default", 0), ("staging", 1)])
def test_context_use_leaves_the_context_of_shoal_alone(
    name: str, exit_code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    contexts.save_context(contexts.new_context("staging", [OTHER]))
    assert run_command_line(["--as-docker", "context", "use", name]) == exit_code
    assert ("DOCKER_CONTEXT=staging" in capsys.readouterr().err) == bool(exit_code)
    assert contexts.current_context() == "production"


def test_config_flag_selects_dockers_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usual = tmp_path / "usual/config.json"
    given = tmp_path / "given/config.json"
    for file in (usual, given):
        file.parent.mkdir()
        file.write_text('{"auths": {"registry.example": {"auth": "YTpi"}}}')
    monkeypatch.setenv("DOCKER_CONFIG", str(usual.parent))

    assert run_command_line(["--as-docker", "--config", str(given.parent), "logout", "registry.example"]) == 0
    assert "registry.example" in usual.read_text()
    assert "registry.example" not in given.read_text()
