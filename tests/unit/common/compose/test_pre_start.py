"""`pre_start` hooks become jobs that their service waits for."""

from pathlib import Path
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.stack.checkout.shared_images import find_image_building_services
from common.compose.project import TranslatedProject, translate_project
from common.composefile.load import read_service_names
from common.composefile.normalize import normalize_project
from common.composefile.reader import ProjectFileReader
from tests.unit.common.compose.test_project_semantics import load_project

FILE = """
services:
  db: {image: postgres}
  web:
    image: app
    command: serve
    user: app
    environment: [A=1, B=2]
    ports: ["80:80"]
    volumes: ["data:/data"]
    networks: {default: {aliases: [www]}}
    depends_on: [db]
    scale: 2
    pre_start:
      - {command: migrate --all, environment: {B: "3"}}
      - {image: tools, privileged: true}
volumes: {data: {}}
"""


def translate(directory: Path, text: str) -> TranslatedProject:
    translated = translate_project("shop", normalize_project(load_project(directory, text).compose))
    assert translated.errors == []
    return translated


def container(spec: dict[str, Any]) -> Any:
    return spec["TaskTemplate"]["ContainerSpec"]


def test_hook_shares_data_and_settings_but_receives_no_traffic(tmp_path: Path) -> None:
    specs = translate(tmp_path, FILE).services
    first = specs["web-pre_start-0"]
    expected = {"Image": "app", "Args": ["migrate", "--all"], "User": "app", "Env": ["A=1", "B=3"]}
    assert container(first).items() >= expected.items()
    assert container(first)["Mounts"] == container(specs["web"])["Mounts"]
    assert first["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    assert first["EndpointSpec"]["Ports"] == []
    assert first["TaskTemplate"]["Networks"][0]["Aliases"] == ["web-pre_start-0"]

    second = container(specs["web-pre_start-1"])
    assert second.items() >= {"Image": "tools", "Privileged": True}.items()
    assert not second.keys() & {"Args", "User"}


def test_hooks_run_in_order_after_the_dependencies(tmp_path: Path) -> None:
    specs = translate(tmp_path, FILE).services
    waits = {key: [(d["Service"], d["Condition"]) for d in spec.get("DependsOn", ())] for key, spec in specs.items()}
    assert waits["web-pre_start-0"] == [("db", "started")]
    assert waits["web-pre_start-1"] == [("db", "started"), ("web-pre_start-0", "completed")]
    assert waits["web"] == [*waits["web-pre_start-1"], ("web-pre_start-1", "completed")]


@pytest.mark.parametrize(
    ("old", "new", "reruns"),
    [
        ("scale: 2", "scale: 3", False),
        ("image: app", "image: v2", True),
        ("migrate", "seed", True),
        ("A=1", "A=2", True),
    ],
)
def test_hooks_change_with_their_service(tmp_path: Path, old: str, new: str, reruns: bool) -> None:
    before = translate(tmp_path, FILE).services
    after = translate(tmp_path, FILE.replace(old, new)).services
    for key in ("web-pre_start-0", "web-pre_start-1", "web"):
        assert (container(before[key]) != container(after[key])) == reruns


def test_hook_follows_the_build_and_profiles_of_its_service(tmp_path: Path) -> None:
    text = "services: {db: {image: x}, web: {build: ., profiles: [app], pre_start: [{command: migrate}]}}"
    assert {*load_project(tmp_path, text).inactive} == {"web", "web-pre_start-0"}
    assert read_service_names(ProjectFileReader(), [str(tmp_path / "compose.yaml")]) == {"db", "web", "web-pre_start-0"}

    project = load_project(tmp_path, text, "web", name="Shop")
    assert project.only == ["web", "web-pre_start-0"]
    assert find_image_building_services(project) == {"web-pre_start-0": "web"}


def test_anonymous_volume_is_reported(tmp_path: Path) -> None:
    [note, _] = translate(tmp_path, FILE.replace("data:/data", "/data")).notes
    assert "anonymous volume at /data: give the volume a name" in note


@pytest.mark.parametrize(
    ("hooks", "message"),
    [
        ("migrate", r"line 1: services.web.pre_start: "),
        ("[{}]", r"pre_start\[0\]: command or image is required"),
        ("[{command: a, per_replica: true}]", r"pre_start\[0\].per_replica: not supported"),
        ("[{comand: a}]", "command"),
        ("[{command: a}, {command: b}]", "services.web-pre_start-1: a pre_start hook of web needs this name"),
    ],
)
def test_invalid_hook_is_rejected(tmp_path: Path, hooks: str, message: str) -> None:
    with pytest.raises(CliError, match=message):
        load_project(tmp_path, f"services: {{web: {{image: x, pre_start: {hooks}}}, web-pre_start-1: {{image: x}}}}")
