"""`pre_start` hooks become jobs that their service waits for."""

from pathlib import Path
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.stack.checkout.shared_images import find_image_building_services
from common.compose.names import HOOK_INHERITS_LABEL, STACK_LABEL
from common.compose.project import TranslatedProject, translate_project
from common.composefile.load import read_service_names
from common.composefile.normalize import normalize_project
from common.composefile.pre_start import PRE_START_LABEL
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
    assert second.items() >= {"Image": "tools", "Privileged": True, "User": "app", "Args": ["serve"]}.items()


HARDENED = """
services:
  web:
    image: app
    entrypoint: [start]
    user: "1000"
    read_only: true
    cap_drop: [ALL]
    tmpfs: /tmp
    mem_limit: 64m
    mac_address: 02:00:00:00:00:01
    healthcheck: {test: "true"}
    container_name: mine
    hostname: www
    labels: {team: a, traefik.http.routers.web.rule: Host(`a.example.com`)}
    label_file: labels
    networks: {default: {aliases: [www], ipv4_address: 10.9.0.9, gw_priority: 2}}
    pre_start:
      - {image: tools, command: touch /data/db}
      - {entrypoint: [], command: id, user: root, read_only: false, cap_add: [CHOWN], tmpfs: /run, labels: [team=b]}
networks: {default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}
"""


def test_hook_inherits_the_container_but_not_its_names_addresses_or_routes(tmp_path: Path) -> None:
    (tmp_path / "labels").write_text("tier=1\nTraefik.enable=true\nshoal.web=a.example.com\n")
    specs = translate(tmp_path, HARDENED).services
    hook = specs["web-pre_start-0"]
    for field in ("Command", "User", "ReadOnly", "CapabilityDrop", "Mounts"):
        assert container(hook)[field] == container(specs["web"])[field]
    assert hook["TaskTemplate"]["Resources"] == {"Limits": {"MemoryBytes": 64 << 20}}
    assert not container(hook).keys() & {"Healthcheck", "ContainerName", "Hostname"}
    assert container(hook)["Labels"].keys() == {"team", "tier", PRE_START_LABEL, STACK_LABEL}
    assert hook["TaskTemplate"]["Networks"] == [
        {"Target": "shop_default", "Aliases": ["web-pre_start-0"], "GwPriority": 2}
    ]
    assert hook["Labels"][HOOK_INHERITS_LABEL] == "user,cap_drop,read_only,entrypoint"


def test_hook_replaces_single_values_and_extends_collections(tmp_path: Path) -> None:
    (tmp_path / "labels").touch()
    hook = translate(tmp_path, HARDENED).services["web-pre_start-1"]
    expected = {"Command": [""], "User": "root", "ReadOnly": False, "CapabilityAdd": ["CAP_CHOWN"]}
    assert container(hook).items() >= expected.items()
    assert [mount["Target"] for mount in container(hook)["Mounts"]] == ["/tmp", "/run"]
    assert container(hook)["Labels"]["team"] == "b"
    assert hook["Labels"][HOOK_INHERITS_LABEL] == "cap_drop"


def test_hook_omits_settings_that_it_cannot_use(tmp_path: Path) -> None:
    limits = "memswap_limit: 2g, deploy: {resources: {limits: {memory: 1g}}}"
    hooks = "[{command: a, network_mode: none}]"
    text = f"services: {{web: {{image: x, networks: [default], {limits}, pre_start: {hooks}}}}}"
    template = translate(tmp_path, text).services["web-pre_start-0"]["TaskTemplate"]
    assert "Resources" not in template
    assert template["Networks"] == [{"Target": "none", "Aliases": []}]


def test_paths_of_an_included_hook_are_relative_to_its_file(tmp_path: Path) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app/hook.env").write_text("A=1")
    (tmp_path / "app/web.yaml").write_text("services: {web: {image: x, pre_start: [{command: a, env_file: hook.env}]}}")
    assert container(translate(tmp_path, "include: [app/web.yaml]").services["web-pre_start-0"])["Env"] == ["A=1"]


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
