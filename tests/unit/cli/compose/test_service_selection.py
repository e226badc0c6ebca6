"""Tests selecting and scaling compose services on the command line."""

from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.compose.find import ComposeProject, ComposeProjectOptions, load_compose_project

COMPOSE_FILE = """
services:
  web: {image: web, depends_on: {db: {condition: service_healthy}}, links: ["cache:c"], scale: 5}
  db: {image: db, depends_on: [disk]}
  disk: {image: disk}
  cache: {image: cache, deploy: {labels: {a: b}}}
  debug: {image: debug, profiles: [debug]}
"""


@pytest.fixture(autouse=True)
def _project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    monkeypatch.chdir(tmp_path)


def load_project(*services: str, scales: tuple[tuple[str, int], ...] = ()) -> ComposeProject:
    return load_compose_project(ComposeProjectOptions(services=services, scales=scales), {})


def test_selecting_a_service_includes_its_dependencies() -> None:
    assert load_project().only == []
    assert load_project("web").only == ["cache", "db", "disk", "web"]
    assert load_project("db").only == ["db", "disk"]


def test_named_service_is_selected_regardless_of_profile() -> None:
    assert "debug" not in load_project().compose["services"]
    assert load_project("debug").only == ["debug"]


def test_scale_flag_overrides_compose_file() -> None:
    services = load_project(scales=(("web", 3), ("cache", 0))).compose["services"]
    assert services["web"]["deploy"] == {"replicas": 3}
    assert services["cache"]["deploy"] == {"labels": {"a": "b"}, "replicas": 0}


def test_unknown_service_is_rejected() -> None:
    for options in (ComposeProjectOptions(services=["no"]), ComposeProjectOptions(scales=[("no", 1)])):
        with pytest.raises(CliError, match=r"no such service: no \(available: cache, db"):
            load_compose_project(options, {})


def test_scale_flag_warns_about_an_autoscaled_service(capsys: pytest.CaptureFixture[str]) -> None:
    Path("compose.yaml").write_text("services: {web: {image: web, deploy: {autoscale: {max: 5, cpu: 50%}}}}")
    load_project(scales=(("web", 3),))
    assert "service web is autoscaled, so --scale applies only when it is created" in capsys.readouterr().err
