"""`shoal up` follows `docker compose` in the cases where `docker stack deploy` interprets a file differently."""

from pathlib import Path
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.compose.find import ComposeProject, ComposeProjectOptions, load_compose_project
from common.compose.project import translate_project
from common.composefile.contents import read_secrets_and_configs
from common.composefile.load import load_compose
from common.composefile.normalize import legacy_normalized_services, normalize_project
from common.errors import InvalidArgument


def load_project(directory: Path, text: str, *services: str, name: str = "", **shell: str) -> ComposeProject:
    (directory / "compose.yaml").write_text(text)
    return load_compose_project(
        ComposeProjectOptions([str(directory / "compose.yaml")], name, services=services), shell
    )


def service_spec(folder: Path, lines: str, rest: str = "") -> dict[str, Any]:
    """Return the ServiceSpec of a service with the given compose keys."""
    project = load_project(folder, f"services: {{a: {{image: x, {lines}}}, db: {{image: x}}}}\n{rest}")
    translated = translate_project("shop", normalize_project(project.compose))
    assert translated.errors == []
    return translated.services["a"]


def container_spec(directory: Path, lines: str, rest: str = "") -> dict[str, Any]:
    spec: dict[str, Any] = service_spec(directory, lines, rest)["TaskTemplate"]["ContainerSpec"]
    return spec


@pytest.mark.parametrize(
    ("command", "project_args", "stack_args"),
    [
        (r'sh -c "a \$$B \` \"c\" \\"', ["sh", "-c", 'a $B ` "c" \\'], ["sh", "-c", 'a $B ` "c" \\']),
        ("echo one && echo two", ["echo", "one"], ["echo", "one", "&&", "echo", "two"]),
        ("a;b", ["a"], ["a;b"]),
        ("a 2>&1 b", ["a"], ["a", "2>&1", "b"]),
        ("a b2>c", ["a", "b2"], ["a", "b2>c"]),
        ("a '' \"\" b#c # d", ["a", "", "", "b#c", "#", "d"], ["a", "", "", "b#c"]),
        ("a $$(b 'c;d') `e f`", ["a", "$(b 'c;d')", "`e f`"], ["a", "$(b", "c;d)", "`e", "f`"]),
        (r"a\ b 'c\d'", ["a b", r"c\d"], ["a b", r"c\d"]),
        ("a it's", None, None),
        ("a (b)", None, ["a", "(b)"]),
    ],
)
def test_string_command_is_split_like_the_docker_clients(
    tmp_path: Path, command: str, project_args: list[str] | None, stack_args: list[str] | None
) -> None:
    """The expected values match the parsers of the real clients: go-shellwords and Google's shlex."""
    (tmp_path / "compose.yaml").write_text(f"services:\n  a:\n    image: x\n    command: |-\n      {command}\n")
    for compose_mode, expected in ((True, project_args), (False, stack_args)):
        compose = load_compose([str(tmp_path / "compose.yaml")], {}, compose_mode=compose_mode)
        if expected is None:
            with pytest.raises(InvalidArgument, match=r"services.a.command: .* write the command as a list"):
                normalize_project(compose)
        else:
            translated = translate_project("shop", normalize_project(compose)).services["a"]
            assert translated["TaskTemplate"]["ContainerSpec"]["Args"] == expected


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("entrypoint: [], command: [a]", {"Command": [""], "Args": ["a"]}),
        ("entrypoint: '', command: a", {"Command": [""], "Args": ["a"]}),
        ("post_start: [{command: 'a && b'}]", {"PostStart": [{"Command": ["a"]}]}),
        ("mem_limit: 512Mi", {}),
        ("expose: ['']", {}),
        (
            "extra_hosts: ['a=1.1.1.1,::1', 'b:2.2.2.2'], tmpfs: [/t, '/t:size=1m']",
            {
                "Hosts": ["1.1.1.1 a", "::1 a", "2.2.2.2 b"],
                "Mounts": [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1 << 20}}],
            },
        ),
        (
            "devices: ['/dev/a:/dev/c', '/dev/b:/dev/c:r']",
            {"Devices": [{"PathOnHost": "/dev/b", "PathInContainer": "/dev/c", "CgroupPermissions": "r"}]},
        ),
        ("volumes: ['/v', '/v']", {"Mounts": [{"Type": "volume", "Target": "/v"}]}),
    ],
)  # fmt: skip
def test_container_keys_are_translated_like_docker_compose(
    tmp_path: Path, lines: str, expected: dict[str, Any]
) -> None:
    spec = container_spec(tmp_path, lines)
    assert {key: value for key, value in spec.items() if key not in ("Image", "Labels")} == expected


def test_duplicate_ports_are_merged(tmp_path: Path) -> None:
    spec = service_spec(tmp_path, "ports: ['80:80', '80:80/tcp', {target: 80, published: 80}, '0:81', '82']")
    assert [(port.get("PublishedPort"), port["TargetPort"]) for port in spec["EndpointSpec"]["Ports"]] == [
        (None, 81),
        (None, 82),
        (80, 80),
    ]


def test_link_implies_dependency(tmp_path: Path) -> None:
    assert service_spec(tmp_path, "links: ['db:base']")["DependsOn"] == [
        {"Service": "db", "Condition": "started", "Restart": True}
    ]
    healthy = service_spec(tmp_path, "links: [db], depends_on: {db: {condition: service_healthy}}")
    assert healthy["DependsOn"] == [{"Service": "db", "Condition": "healthy"}]


@pytest.mark.parametrize(("key", "field"), [("network_mode", "NetworkMode"), ("ipc", "IpcMode"), ("pid", "PidMode")])
def test_sharing_a_namespace_implies_a_dependency(tmp_path: Path, key: str, field: str) -> None:
    spec = service_spec(tmp_path, f"{key}: 'service:db'")
    assert spec["TaskTemplate"]["ContainerSpec"][field] == "service:shop_db"
    assert spec["DependsOn"] == [{"Service": "db", "Condition": "started"}]
    assert bool(spec["TaskTemplate"]["Networks"]) == (key != "network_mode")
    assert container_spec(tmp_path, f"{key}: 'container:x'")[field] == "container:x"


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ("pid: 'service:dbb'", "pid: service 'dbb' is not defined"),
        ("pid: 'service:a'", "pid: must name another service"),
        ("volumes_from: ['db:odd']", "volumes_from: invalid entry 'db:odd'"),
        ("ipc: 'service:'", "ipc: 'service:' lacks a name"),
        ("network_mode: 'service:db', ports: [80]", "ports: cannot be used with network_mode service:db"),
    ],
)
def test_invalid_sharing_is_rejected(tmp_path: Path, settings: str, error: str) -> None:
    try:
        project = load_project(tmp_path, f"services: {{a: {{image: x, {settings}}}, db: {{image: x}}}}")
        errors: list[Exception] = [*translate_project("shop", normalize_project(project.compose)).errors]
    except CliError as failure:
        errors = [failure]
    assert error in str(errors)


def test_bind_volume_device_is_relative_to_the_compose_file(tmp_path: Path) -> None:
    rest = "volumes: {v: {driver_opts: {type: none, o: bind, device: ./d}}, w: {driver_opts: {o: 'addr=h', device: ':/d'}}}"
    mounts = container_spec(tmp_path, "volumes: ['v:/v', 'w:/w']", rest)["Mounts"]
    devices = [mount["VolumeOptions"]["DriverConfig"]["Options"]["device"] for mount in mounts]
    assert devices == [f"{tmp_path}/d", ":/d"]


COMPOSE_WITH_MISSING_FILES = """
services: {a: {image: x}, b: {image: x, secrets: [gone], configs: [{source: unset}]}}
secrets: {gone: {file: ./gone}, idle: {file: ./idle}, there: {content: c}}
configs: {unset: {environment: UNSET}}
"""


def test_missing_secret_file_fails_only_if_a_selected_service_uses_it(tmp_path: Path) -> None:
    project = load_project(tmp_path, COMPOSE_WITH_MISSING_FILES, "a")
    assert read_secrets_and_configs(project.compose, project.only) == {"secrets": {"there": b"c"}, "configs": {}}
    assert normalize_project(project.compose)["secrets"].keys() == {"gone", "there"}
    with pytest.raises(InvalidArgument, match=r"cannot read ./gone"):
        read_secrets_and_configs(project.compose)


def test_compose_project_name_variable_holds_the_effective_name(tmp_path: Path) -> None:
    text = "name: '${A:-shop}'\nservices: {a: {image: '${COMPOSE_PROJECT_NAME}'}}"
    projects = (
        load_project(tmp_path, text),
        load_project(tmp_path, text, A="b"),
        load_project(tmp_path, text, name="p"),
        load_project(tmp_path, text, COMPOSE_PROJECT_NAME="c"),
    )
    assert [(project.name, project.compose["services"]["a"]["image"]) for project in projects] == [
        ("shop", "shop"), ("b", "b"), ("p", "p"), ("c", "c"),
    ]  # fmt: skip


def test_file_discovery_order_matches_docker_compose(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("docker-compose", "compose.override", "docker-compose.override"):
        for extension in ("yaml", "yml"):
            (tmp_path / f"{name}.{extension}").write_text(
                f"services: {{{name.replace('.', '-')}-{extension}: {{image: x}}}}"
            )
    project = load_compose_project(ComposeProjectOptions(), {})
    assert [*project.compose["services"]] == ["docker-compose-yml", "compose-override-yml"]


def test_compose_variables_select_or_disable_env_files(tmp_path: Path) -> None:
    for name in ("one", "two"):
        (tmp_path / name).write_text(f"A={name}\nCOMPOSE_PROFILES=x, y")
    (tmp_path / ".env").write_text("A=beside")
    text = "services: {a: {image: 'i${A}'}, b: {image: x, profiles: [y]}}"
    both = load_project(tmp_path, text, COMPOSE_ENV_FILES=f"{tmp_path}/one, {tmp_path}/two").compose["services"]
    assert (both["a"]["image"], [*both]) == ("itwo", ["a", "b"])
    images = [
        load_project(tmp_path, text, COMPOSE_DISABLE_ENV_FILE=switch).compose["services"]["a"]["image"]
        for switch in ("", "1")
    ]
    assert images == ["ibeside", "i"]
    with pytest.raises(CliError, match="COMPOSE_DISABLE_ENV_FILE: must be true or false"):
        load_project(tmp_path, text, COMPOSE_DISABLE_ENV_FILE="x")


def test_service_name_may_contain_a_dot(tmp_path: Path) -> None:
    assert [*normalize_project(load_project(tmp_path, "services: {a.b: {image: x}}").compose)["services"]] == ["a.b"]


def test_ignore_orphans_limits_deployment_to_listed_services(tmp_path: Path) -> None:
    text = "services: {a: {image: x}, b: {image: x}}"
    assert load_project(tmp_path, text).only == []
    assert load_project(tmp_path, text, COMPOSE_IGNORE_ORPHANS="true").only == ["a", "b"]


def test_legacy_form_is_sent_only_for_services_that_now_parse_differently(tmp_path: Path) -> None:
    text = """services:
      same: {image: x, restart: always, command: 'sh -c "a b"', volumes: ['v:/v'], deploy: {labels: [a=b], replicas: 2}}
      once: {image: x}
      text: {image: x, restart: always, command: a && b}
    volumes: {v: }""".replace("\n    ", "\n")
    compose = load_project(tmp_path, text).compose
    assert legacy_normalized_services(compose, normalize_project(compose)) == {
        "once": {"image": "x"},
        "text": {"image": "x", "restart": "always", "command": "a && b"},
    }


@pytest.mark.parametrize(
    ("bits", "entry", "mode"), [(0o700, "f", 0o555), (0o600, "f", 0o444), (0o755, "{source: f, mode: 0400}", 0o400)]
)
def test_executable_config_file_stays_executable(tmp_path: Path, bits: int, entry: str, mode: int) -> None:
    (tmp_path / "run").touch(mode=bits)
    spec = container_spec(tmp_path, f"configs: [{entry}]", "configs: {f: {file: ./run}}")
    assert [config["File"]["Mode"] for config in spec["Configs"]] == [mode]


@pytest.mark.parametrize(
    ("lines", "port"),
    [
        ("expose: [8000, 53/udp], x-shoal: {web: a.example}", "8000"),
        ("expose: [8000], labels: {traefik.enable: 'true'}", "8000"),
        ("expose: [8000, 9000], x-shoal: {web: a.example}", None),
        ("expose: [8000], x-shoal: {web: 'a.example:80'}", None),
        ("expose: [8000]", None),
    ],
)
def test_only_exposed_port_is_the_default_for_routes(tmp_path: Path, lines: str, port: str | None) -> None:
    spec, without = service_spec(tmp_path, lines), service_spec(tmp_path, f"expose: []{lines.partition(']')[2]}")
    assert spec["Labels"].get("shoal.expose") == port
    assert spec["TaskTemplate"] == without["TaskTemplate"], "the tasks of an earlier release are not replaced"
