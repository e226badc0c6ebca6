"""Tests `depends_on`, its effect on the dependencies, and bind mounts that pin a service to a node."""

from pathlib import Path
from typing import Any

import pytest

from common.compose.project import translate_project
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import LocalNode, apply_profiles, normalize_project
from common.errors import InvalidArgument


def translate_services(**services: dict[str, Any]) -> dict[str, Any]:
    translated = translate_project(
        "shop", {"services": {name: {"image": "x", **service} for name, service in services.items()}}
    )
    assert translated.errors == []
    return translated.services


def test_depends_on_conditions_are_translated_to_api_values() -> None:
    dependencies = {
        "db": {"condition": "service_healthy", "restart": True},
        "cache": {"condition": "service_started", "required": False},
        "init": {"condition": "service_completed_successfully"},
    }
    translated = translate_services(web={"depends_on": dependencies}, db={}, init={}, other={"depends_on": ["db"]})
    assert translated["web"]["DependsOn"] == [
        {"Service": "cache", "Condition": "started", "Required": False},
        {"Service": "db", "Condition": "healthy", "Restart": True},
        {"Service": "init", "Condition": "completed"},
    ]
    assert translated["other"]["DependsOn"] == [{"Service": "db", "Condition": "started"}]


@pytest.mark.parametrize(
    ("init_service", "policy"),
    [
        ({}, {"Condition": "on-failure"}),
        ({"restart": "no"}, {"Condition": "none"}),
        ({"restart": "always"}, {"Condition": "any"}),
        ({"deploy": {"restart_policy": {"condition": "any"}}}, {"Condition": "any"}),
    ],
)
def test_service_awaited_for_completion_defaults_to_restart_on_failure(
    init_service: dict[str, Any], policy: dict[str, str]
) -> None:
    dependencies = {"init": {"condition": "service_completed_successfully"}}
    translated = translate_services(web={"depends_on": dependencies}, init=init_service)
    assert translated["init"]["TaskTemplate"]["RestartPolicy"] == policy


def test_cyclic_and_unknown_dependencies_are_ignored_with_warning() -> None:
    services = {
        "a": {"image": "x", "depends_on": ["b"]},
        "b": {"image": "x", "depends_on": ["a", "c", "d"]},
        "d": {"image": "x"},
    }
    translated = translate_project("shop", {"services": services})
    assert translated.errors == []
    assert translated.notes == [
        "Ignoring services.a.depends_on.b: service a has a dependency cycle: a → b → a",
        "Ignoring services.b.depends_on.a: service b has a dependency cycle: b → a → b",
        "Ignoring services.b.depends_on.c: the service is not defined in the file",
    ]
    assert [dependency["Service"] for dependency in translated.services["b"]["DependsOn"]] == ["d"]
    assert "DependsOn" not in translated.services["a"]


def test_dependency_on_service_in_inactive_profile_is_not_an_error(tmp_path: Path) -> None:
    text = "services: {a: {image: x, depends_on: [b]}, b: {image: x, profiles: [dev]}}"
    (tmp_path / "compose.yaml").write_text(text)
    compose, _ = apply_profiles(load_compose([str(tmp_path / "compose.yaml")], {}), "")
    assert translate_project("shop", normalize_project(compose)).errors == []


@pytest.mark.parametrize("key", ["depends_on", "links"])
def test_misspelled_dependency_is_rejected_only_in_projects(tmp_path: Path, key: str) -> None:
    """`docker compose` rejects an unknown dependency, but `docker stack deploy` does not."""
    (tmp_path / "compose.yaml").write_text(
        f"services: {{a: {{image: x, {key}: [bd]}}, db: {{image: x, profiles: [p]}}}}"
    )
    path = [str(tmp_path / "compose.yaml")]
    with pytest.raises(InvalidArgument, match=rf"services.a.{key}: service 'bd' is not defined: did you mean 'db'\?"):
        apply_profiles(load_compose(path, {}, compose_mode=True), "")
    apply_profiles(load_compose(path, {}), "")


def test_project_rejects_required_dependency_in_inactive_profile(tmp_path: Path) -> None:
    def load(required: bool) -> MergedComposeFiles:
        services = f"a: {{image: x, depends_on: {{b: {{required: {required}}}}}}}, b: {{image: x, profiles: [dev]}}"
        (tmp_path / "compose.yaml").write_text(f"services: {{{services}}}")
        return load_compose([str(tmp_path / "compose.yaml")], {}, compose_mode=True)

    with pytest.raises(InvalidArgument, match="service 'b' is not enabled: enable its profile 'dev'"):
        apply_profiles(load(required=True), "")
    assert apply_profiles(load(required=True), "dev")[1] == []
    assert apply_profiles(load(required=False), "")[1] == ["b"]


def test_relative_bind_mount_pins_service_to_local_node(tmp_path: Path) -> None:
    text = "services: {a: {image: x, volumes: ['./data:/d']}, b: {image: x, volumes: ['/srv:/d', 'v:/v']}}\nvolumes: {v: {}}"
    (tmp_path / "compose.yaml").write_text(text)
    compose = load_compose([str(tmp_path / "compose.yaml")], {})
    translated = translate_project("shop", normalize_project(compose, LocalNode("n1", "laptop")))
    reason = "./data is a folder of node laptop"
    assert translated.services["a"]["TaskTemplate"]["Placement"] == {"Pinned": {"NodeID": "n1", "Reason": reason}}
    assert "Placement" not in translated.services["b"]["TaskTemplate"]
    assert "Placement" not in translate_project("shop", normalize_project(compose)).services["a"]["TaskTemplate"]


@pytest.mark.parametrize(
    ("files", "extra", "has_peers", "is_optional"),
    [
        ([], "", True, True),
        ([], "", False, False),
        ([], "deploy: {mode: global}", True, False),
        (["project/config/app.ini"], "", True, False),
        (["project/config"], "", True, False),
        (["media/film.mkv"], "", True, False),
    ],
)
def test_pin_is_optional_while_no_mount_has_local_files(
    tmp_path: Path, files: list[str], extra: str, has_peers: bool, is_optional: bool
) -> None:
    for name in ("project/compose.yaml", *files):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    path = tmp_path / "project/compose.yaml"
    mounts = f"['./config:/config', '{tmp_path}/media:/media', '/etc/passwd:/etc/passwd:ro']"
    path.write_text(f"services: {{a: {{image: x, volumes: {mounts}, {extra}}}}}")

    project = normalize_project(load_compose([str(path)], {}, compose_mode=True), LocalNode("n1", "one", has_peers))
    pin = translate_project("shop", project).services["a"]["TaskTemplate"]["Placement"]["Pinned"]
    assert pin.get("Optional", False) is is_optional
    assert pin["Reason"] == f"./config is a {'file' if 'project/config' in files else 'folder'} of node one"


def test_pin_is_required_without_an_absolute_host_path(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services: {a: {image: x, volumes: ['./data:/d', '/run/none:/none']}}")
    compose = load_compose([str(tmp_path / "compose.yaml")], {}, compose_mode=True)
    translated = translate_project("shop", normalize_project(compose, LocalNode("n1", "one", has_peers=True)))
    assert "Optional" not in translated.services["a"]["TaskTemplate"]["Placement"]["Pinned"]


def test_dependency_resolution_is_linear_in_project_size() -> None:
    class Counted(dict[str, Any]):
        reads = 0

        def get(self, key: str, default: Any = None) -> Any:
            Counted.reads += key == "depends_on"
            return super().get(key, default)

    services = {f"s{i}": Counted(image="x", depends_on=[f"s{j}" for j in range(max(0, i - 5), i)]) for i in range(200)}
    translated = translate_project("shop", {"services": services})
    assert (translated.errors, translated.notes, len(translated.services["s9"]["DependsOn"])) == ([], [], 5)
    assert Counted.reads <= 3 * len(services)


def test_long_dependency_cycle_is_ignored_without_listing_it() -> None:
    translated = translate_project(
        "shop", {"services": {f"s{i}": {"image": "x", "depends_on": [f"s{(i + 1) % 200}"]} for i in range(200)}}
    )
    assert translated.notes[0] == "Ignoring services.s0.depends_on.s1: service s0 has a dependency cycle"
    assert not any("DependsOn" in service for service in translated.services.values())
