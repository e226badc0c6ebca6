"""Tests translating compose files to API objects."""

from pathlib import Path
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.compose.coerce import coerce_types
from cli.compose.diagnostics import raise_compose_errors
from common.compose import project
from common.compose.names import DEFAULT_RESTART_LABEL, StackContext
from common.compose.service import translate_service_spec
from common.composefile.contents import read_secrets_and_configs
from common.composefile.interpolate import escape_dollars, interpolate
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import apply_profiles, normalize_project
from common.errors import InvalidArgument

SHOP_COMPOSE = """
x-common: &common
  image: none
  logging: {driver: local, options: {max-size: 1m}}
services:
  web:
    <<: *common
    image: web:${TAG:-1}
    command: serve --port 80
    environment: {MODE: fast, DEBUG: true}
    ports: ["8080:80", {target: 53, protocol: udp, mode: host}]
    volumes: ["data:/data", "./site:/srv:ro", {type: tmpfs, target: /t, tmpfs: {size: 1m}}]
    networks: {front: {aliases: [www]}}
    secrets: [key]
    configs: [{source: conf, target: /etc/web.conf, mode: 0400}]
    healthcheck: {test: curl -f http://localhost, interval: 5s, retries: 2}
    deploy:
      replicas: 3
      labels: [tier=front]
      update_config: {parallelism: 2, order: start-first}
      resources: {limits: {cpus: "0.5", memory: 64m}}
      restart_policy: {condition: on-failure, delay: 1s}
      placement: {constraints: [node.role==worker], preferences: [{spread: node.labels.zone}]}
  db:
    image: db
    depends_on: [web]
networks: {front: {driver_opts: {mtu: 1400}}, other: {external: true, name: shared}}
volumes: {data: {driver_opts: {type: nfs}}}
secrets: {key: {file: ./key.txt}}
configs: {conf: {content: "hello"}}
"""


def compose(tmp_path: Path, text: str = SHOP_COMPOSE, **env: str) -> MergedComposeFiles:
    (tmp_path / "key.txt").write_text("s3cret")
    (tmp_path / "compose.yml").write_text(text)
    return load_compose([str(tmp_path / "compose.yml")], env)


def load_stack(tmp_path: Path, text: str = SHOP_COMPOSE, **env: str) -> StackContext:
    return StackContext("shop", normalize_project(compose(tmp_path, text, **env)))


def translate_services(stack: StackContext) -> dict[str, Any]:
    """Translate the project as a deploy does before it calls the daemon, and return the service specs."""
    translated = project.translate_project(stack.stack, stack.compose)
    raise_compose_errors(translated.errors, MergedComposeFiles({}, ""))
    stack.notes.extend(translated.notes)
    return translated.services


def translate_service(tmp_path: Path, service: str, text: str = SHOP_COMPOSE, **env: str) -> dict[str, Any]:
    stack = load_stack(tmp_path, text, **env)
    return translate_service_spec(service, stack.compose["services"][service], stack)


def test_service_is_translated_to_spec(tmp_path: Path) -> None:
    spec = translate_service(tmp_path, "web", TAG="7")
    container = spec["TaskTemplate"].pop("ContainerSpec")
    assert spec == {
        "Name": "shop_web",
        "Labels": {"tier": "front", "com.docker.stack.namespace": "shop", "com.docker.stack.image": "web:7"},
        "Mode": {"Replicated": {"Replicas": 3}},
        "TaskTemplate": {
            "Networks": [{"Target": "shop_front", "Aliases": ["www", "web"]}],
            "Resources": {"Limits": {"NanoCPUs": 500000000, "MemoryBytes": 64 << 20}},
            "RestartPolicy": {"Condition": "on-failure", "Delay": 1000000000},
            "Placement": {
                "Constraints": ["node.role==worker"],
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
            },
            "LogDriver": {"Name": "local", "Options": {"max-size": "1m"}},
        },
        "EndpointSpec": {
            "Ports": [
                {"Protocol": "udp", "TargetPort": 53, "PublishMode": "host"},
                {"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress", "PublishedPort": 8080},
            ]
        },
        "UpdateConfig": {"Parallelism": 2, "Order": "start-first"},
    }
    assert container == {
        "Image": "web:7",
        "Labels": {"com.docker.stack.namespace": "shop"},
        "Args": ["serve", "--port", "80"],
        "Env": ["DEBUG=true", "MODE=fast"],
        "Mounts": [
            {
                "Type": "volume",
                "Source": "shop_data",
                "Target": "/data",
                "VolumeOptions": {
                    "Labels": {"com.docker.stack.namespace": "shop"},
                    "DriverConfig": {"Name": "local", "Options": {"type": "nfs"}},
                },
            },
            {"Type": "bind", "Source": f"{tmp_path}/site", "Target": "/srv", "ReadOnly": True},
            {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1048576}},
        ],
        "Healthcheck": {"Interval": 5 * 10**9, "Retries": 2, "Test": ["CMD-SHELL", "curl -f http://localhost"]},
        "Secrets": [{"SecretName": "shop_key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}}],
        "Configs": [
            {"ConfigName": "shop_conf", "File": {"Name": "/etc/web.conf", "UID": "0", "GID": "0", "Mode": 0o400}}
        ],
    }


def test_ignored_keys_produce_warnings(tmp_path: Path) -> None:
    stack = load_stack(tmp_path)
    assert translate_services(stack)["db"]["TaskTemplate"]["Networks"] == [
        {"Target": "shop_default", "Aliases": ["db"]}
    ]
    assert stack.notes == []
    stack = load_stack(tmp_path, "services: {a: {image: x, build: ., network_mode: 'service:b'}}")
    translate_services(stack)
    assert stack.notes == [
        "Ignoring services.a.build: deploying a stack does not build images",
        "Ignoring services.a.network_mode: service:b: containers use the stack's networks",
    ]


def test_networks_secrets_and_configs_are_translated(tmp_path: Path) -> None:
    stack = load_stack(tmp_path)
    label = {"com.docker.stack.namespace": "shop"}
    translated = project.translate_project("shop", stack.compose)
    assert [*translated.networks.values()] == [
        {"Name": "shop_default", "Driver": "overlay", "Labels": label},
        {"Name": "shop_front", "Driver": "overlay", "Labels": label, "Options": {"mtu": "1400"}},
    ]
    assert translated.secrets == {"key": {"Name": "shop_key", "Labels": label}}
    assert read_secrets_and_configs(compose(tmp_path)) == {"secrets": {"key": b"s3cret"}, "configs": {"conf": b"hello"}}


def test_profiles_choose_services(tmp_path: Path) -> None:
    document = compose(tmp_path, "services: {a: {image: x}, b: {image: x, profiles: [p, q]}}")
    for profiles, names, expected_excluded in (("", ["a"], ["b"]), ("x,q", ["a", "b"], []), ("*", ["a", "b"], [])):
        selected, excluded = apply_profiles(document, profiles)
        assert ([*selected["services"]], excluded) == (names, expected_excluded)


def test_env_file_and_label_file_are_merged(tmp_path: Path) -> None:
    (tmp_path / "one.env").write_text("A=file\nB=file\nNOWHERE\n")
    (tmp_path / "labels").write_text("l=file\nm=file\n")
    spec = translate_container(
        tmp_path,
        "env_file: [one.env, {path: none.env, required: false}], environment: {B: own, OURS: , NOWHERE: , LAST: }, "
        "label_file: labels, labels: {m: own}",
        OURS="shell",
    )
    assert spec["Env"] == ["A=file", "B=own", "LAST", "NOWHERE", "OURS=shell"]
    assert spec["Labels"] == {"l": "file", "m": "own", "com.docker.stack.namespace": "shop"}


def test_env_files_are_interpolated_for_projects_but_literal_for_stacks(tmp_path: Path) -> None:
    (tmp_path / "one.env").write_text('A="a b" # said\nB=$C$D$A\nLAST=file\n')
    (tmp_path / "two.env").write_text("export E=$LAST\n")
    (tmp_path / "compose.yml").write_text(
        "services: {a: {image: x, environment: {C: own, LAST: }, label_file: one.env, "
        "env_file: [{path: one.env, format: raw}, one.env, two.env]}}"
    )
    path = str(tmp_path / "compose.yml")
    service = normalize_project(load_compose([path], {"D": "shell"}, compose_mode=True))["services"]["a"]
    assert service["environment"] == {"A": "a b", "B": "ownshella b", "C": "own", "E": "file", "LAST": None}
    assert service["labels"] == {"A": "a b", "B": "a b", "LAST": "file"}
    (tmp_path / "two.env").write_text("")
    service = normalize_project(load_compose([path], {"D": "shell"}))["services"]["a"]
    assert service["environment"] == {"A": '"a b" # said', "B": "$C$D$A", "C": "own", "LAST": "file"}
    assert service["labels"] == {"A": '"a b" # said', "B": "$C$D$A", "LAST": "file"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("services: {a: {image: x, nonsense: 1}}", "services.a: unsupported key 'nonsense'"),
        ("services: {a: {image: x, privileged: maybe}}", "services.a.privileged: must be true or false"),
        ("services: {a: {image: x, hostname: [b]}}", "services.a.hostname: must be a string, not a list"),
        ("services: {a: {image: x, ports: 80}}", "services.a.ports: must be a list"),
        ("services: {a: {image: x, deploy: {replicas: many}}}", "services.a.deploy.replicas: invalid value 'many'"),
        (
            "{services: {a: {image: x}}, networks: {default: {driver: macvlan}}}",
            "networks.default: driver 'macvlan' is not supported because services require a swarm-scoped network",
        ),
        ("services: {a: {image: x, deploy: {replica: 1}}}", "services.a.deploy: unsupported key 'replica'"),
        ("services: {a: {}}", "image is required"),
        ("services: {a: {image: x, networks: [n]}}", "network 'n' is not defined"),
        ("services: {a: {image: x, ports: [99999]}}", "services.a.ports[0]: invalid port"),
        ("services: {a: {image: x, stop_grace_period: soon}}", "invalid duration"),
        ("services: {a: {image: x, deploy: {mode: global, replicas: 2}}}", "replicas can only be used"),
        ("services: {a: {image: '${MISSING:?needed}'}}", "required variable MISSING is missing a value: needed"),
        ("services: {a: {image: '${'}}", "line 1: services.a.image: invalid interpolation"),
        ("services: {a: {image: x, hostname: '$$$(date)'}}", "line 1: services.a.hostname: invalid interpolation"),
        ("services: [a]", "line 1: services: must be a mapping, not a list"),
        ("networks: {}", "no services"),
        ("- a", "must be a mapping with a `services` key"),
        ("a: [", "compose.yml, line 1: unclosed [ or {"),
        ("services:\n  a: {image: x}\n  a: {image: y}", "line 3: key 'a' is already defined on line 2"),
        ("top: 1", "line 1: unsupported key 'top'"),
        ("services: {a: {image: x}}\ndb: {image: y}", "line 2: 'db' is not a top-level key: indent it under services:"),
        (
            "services:\nimage: x",
            "line 2: 'image' is not a top-level key: indent it under services: and a service name",
        ),
        ("services: {a: {imgae: x}}", "services.a: unsupported key 'imgae': did you mean 'image'?"),
        ("services: {a: {image: x, env: {}}}", "unsupported key 'env': did you mean 'environment'?"),
        (
            "services: {a: {image: x, volumes: [data/x:/x]}}",
            "'data/x' is not defined under volumes: use ./data/x to mount a directory",
        ),
        ("{services: {a: {image: x, volumes: [dta:/x]}}, volumes: {data: {}}}", "under volumes: did you mean 'data'?"),
        (
            "services: {a: {image: x, networks: [{n: {}}]}}",
            "services.a.networks: must be a string, not a mapping: remove the dash",
        ),
        ("services: {a: {image: x, replicas: 2}}", "unsupported key 'replicas': move it under deploy"),
        ("services: {a: {image: x, deploy: {memory: 2m}}}", "unsupported key 'memory': move it under resources.limits"),
        ("services:\n  a:\n    image:x", "services.a: missing space after the colon: use 'image: x'"),
        (
            "services:\n  a:\n    image: x\n    environment:\n      - A: b",
            "services.a.environment: use either '- NAME=VALUE' or 'NAME: VALUE'",
        ),
    ],
)
def test_invalid_compose_file_is_rejected_with_hint(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises((CliError, InvalidArgument)) as caught:
        translate_services(load_stack(tmp_path, text))
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("$A-${A}", "1-1"),
        ("${B:-x}${B-y}${EMPTY:-z}${EMPTY-q}", "xyz"),
        ("${A:+set}${B:+set}", "set"),
        ("$$A", "$A"),
        ("$B", ""),
        ("${B:-${C:-${A}}}/${A:+<$A>}", "1/<1>"),
        ("${A:-${B:?never asked}}", "1"),
        ("^[a-z]+$ $(date) pa$%5 $1 $$$ ${B:-$}", "^[a-z]+$ $(date) pa$%5 $1 $$ $"),
        ("${A:-{x}}${B:-{x}}${B:-{x}", "1{x}{x"),
    ],
)
def test_variables_are_interpolated(text: str, expected: str) -> None:
    assert interpolate({"k": [text]}, {"A": "1", "EMPTY": ""}) == {"k": [expected]}


def test_escaped_values_survive_interpolation() -> None:
    value = {"a": ["$B", "${C}", "$$"], "b": 1}
    assert interpolate(escape_dollars(value), {}) == value


def translate_container(tmp_path: Path, lines: str, **env: str) -> dict[str, Any]:
    """Return the task template, merged with its ContainerSpec, of a service that has an image and these keys."""
    spec: dict[str, Any] = translate_service(tmp_path, "a", f"services: {{a: {{image: x, {lines}}}}}", **env)[
        "TaskTemplate"
    ]
    return {**spec, **spec["ContainerSpec"]}


def test_interpolated_values_are_converted_to_the_type_of_their_key(tmp_path: Path) -> None:
    spec = translate_container(
        tmp_path,
        "tty: '${ON}', read_only: '${OFF:-false}', healthcheck: {disable: '${OFF:-no}', retries: '${N}'}, "
        "ulimits: {nofile: '${N}'}, deploy: {update_config: {parallelism: '${N}', max_failure_ratio: '0.5'}}",
        ON="yes",
        N="3",
    )
    assert (spec["TTY"], spec["ReadOnly"], spec["Healthcheck"]) == (True, False, {"Retries": 3})
    assert spec["Ulimits"] == [{"Name": "nofile", "Soft": 3, "Hard": 3}]


def test_external_flag_of_volume_can_come_from_a_variable(tmp_path: Path) -> None:
    text = "services: {a: {image: x, volumes: ['data:/data']}}\nvolumes: {data: {external: '${E:-false}'}}"
    for env, source in (({}, "shop_data"), ({"E": "true"}, "data")):
        (mount,) = translate_service(tmp_path, "a", text, **env)["TaskTemplate"]["ContainerSpec"]["Mounts"]
        assert mount["Source"] == source


def test_container_options_that_swarm_lacks_are_preserved(tmp_path: Path) -> None:
    (tmp_path / "profile.json").write_text('{"defaultAction": "SCMP_ACT_ALLOW"}')
    spec = translate_container(
        tmp_path,
        f"privileged: true, devices: ['/dev/ttyUSB0:/dev/modem:r'], security_opt: ['seccomp:{tmp_path}/profile.json'], "
        "shm_size: 64m, ipc: host, pid: host, domainname: example.org, userns_mode: host",
    )
    assert spec["Privileged"] is True
    device = {"PathOnHost": "/dev/ttyUSB0", "PathInContainer": "/dev/modem", "CgroupPermissions": "r"}
    assert spec["Devices"] == [device]
    assert spec["SecurityOpt"] == ['seccomp={"defaultAction":"SCMP_ACT_ALLOW"}']
    assert (spec["ShmSize"], spec["IpcMode"], spec["PidMode"]) == (64 << 20, "host", "host")
    assert (spec["Domainname"], spec["UsernsMode"]) == ("example.org", "host")


@pytest.mark.parametrize(
    ("lines", "stack_policy", "project_policy"),
    [
        ("tty: false", "", "none"),
        ("restart: no", "", "none"),
        ("restart: false", "", "none"),
        ("restart: ''", "invalid restart policy", "none"),
        ("restart: always", "any", "any"),
        ("restart: 'on-failure:3'", "on-failure 3", "on-failure 3"),
        ("restart: always, deploy: {restart_policy: {condition: none}}", "none", "none"),
        ("restart: no, deploy: {restart_policy: {condition: always}}", "always", "any"),
        ("deploy: {restart_policy: {condition: unless-stopped}}", "unless-stopped", "any"),
        ("restart: always, deploy: {restart_policy: {condition: no}}", "no", "none"),
        ("restart: no, deploy: {restart_policy: {delay: 1s}}", "1000000000", "1000000000"),
        ("deploy: {mode: replicated-job}", "", ""),
        ("x-shoal: {web: 'shop.example.com:80'}", "", "any"),
        ("deploy: {labels: {shoal.web: 'shop.example.com:80'}}", "", "any"),
        ("labels: ['traefik.http.routers.a.rule=Host(`a.example.com`)']", "", "any"),
        ("x-shoal: {web: 'shop.example.com:80'}, restart: 'no'", "", "none"),
    ],
)
def test_restart_policy_translation_for_stacks_and_projects(
    tmp_path: Path, lines: str, stack_policy: str, project_policy: str
) -> None:
    """Unknown conditions are left for the managers to reject. Docker stacks accept only none, on-failure and any."""
    document = compose(tmp_path, f"services: {{a: {{image: x, {lines}}}}}")
    for compose_mode, expected in ((False, stack_policy), (True, project_policy)):
        document.compose_mode = compose_mode
        translated = project.translate_project("shop", normalize_project(document))
        policy = translated.services["a"]["TaskTemplate"].get("RestartPolicy", {}) if translated.services else {}
        assert expected == " ".join(map(str, policy.values())) or expected in translated.errors[0].message


@pytest.mark.parametrize(
    ("lines", "is_default"),
    [
        ("tty: false", True),
        ("restart: ''", True),
        ("restart: no", False),
        ("restart: false", False),
        ("restart: always", False),
        ("deploy: {restart_policy: {condition: none}}", False),
        ("deploy: {restart_policy: {condition: 'no'}}", False),
        ("deploy: {mode: replicated-job}", False),
    ],
)
def test_only_an_omitted_restart_policy_is_marked_as_default(tmp_path: Path, lines: str, is_default: bool) -> None:
    document = compose(tmp_path, f"services: {{a: {{image: x, {lines}}}}}")
    document.compose_mode = True
    labels = project.translate_project("shop", normalize_project(document)).services["a"]["Labels"]
    assert (DEFAULT_RESTART_LABEL in labels) is is_default


def test_project_creates_missing_bind_mount_sources(tmp_path: Path) -> None:
    mounts = "['./a:/a', {type: bind, source: /b, target: /b}, {type: bind, source: /c, target: /c, bind: {create_host_path: false}}"
    document = compose(
        tmp_path, f"services: {{a: {{image: x, volumes: {mounts}, '/run/d.sock:/d', 'v:/v']}}}}\nvolumes: {{v: }}"
    )
    document.compose_mode = True
    translated_mounts = project.translate_project("shop", normalize_project(document)).services["a"]["TaskTemplate"][
        "ContainerSpec"
    ]["Mounts"]
    create_option = {"CreateMountpoint": True}
    assert [mount.get("BindOptions") for mount in translated_mounts] == [create_option, create_option, None, None, None]


def test_tmpfs_keeps_its_options(tmp_path: Path) -> None:
    (mount,) = translate_container(tmp_path, "tmpfs: '/cache:size=64m,mode=1777,uid=5,exec'")["Mounts"]
    options = {"SizeBytes": 64 << 20, "Mode": 0o1777, "Options": [["uid", "5"], ["exec"]]}
    assert mount == {"Type": "tmpfs", "Target": "/cache", "TmpfsOptions": options}


def test_legacy_limits_scale_and_platform_keys_are_translated(tmp_path: Path) -> None:
    spec = translate_service(
        tmp_path, "a", "services: {a: {image: x, scale: 3, mem_limit: 64m, cpus: 0.5, platform: linux/arm64/v8}}"
    )
    assert spec["Mode"] == {"Replicated": {"Replicas": 3}}
    assert spec["TaskTemplate"]["Resources"] == {"Limits": {"NanoCPUs": 500000000, "MemoryBytes": 64 << 20}}
    assert spec["TaskTemplate"]["Placement"] == {"Platforms": [{"OS": "linux", "Architecture": "arm64"}]}


def test_static_ip_is_kept_only_if_within_network_subnet(tmp_path: Path) -> None:
    text = "services: {a: {image: x, networks: {n: {ipv4_address: 10.99.0.9}}}}\nnetworks: {n: {ipam: {config: [{subnet: %s}]}}}"
    attachments = translate_service(tmp_path, "a", text % "10.99.0.0/24")["TaskTemplate"]["Networks"]
    assert attachments == [{"Target": "shop_n", "Aliases": ["a"], "IPv4Address": "10.99.0.9"}]
    other_subnet = load_stack(tmp_path, text % "10.98.0.0/24")
    assert translate_services(other_subnet)["a"]["TaskTemplate"]["Networks"] == [{"Target": "shop_n", "Aliases": ["a"]}]
    assert [note.partition(": ")[2] for note in other_subnet.notes] == [
        "10.99.0.9 is not in any subnet declared for network n"
    ]


def test_service_mac_address_applies_to_highest_priority_network(tmp_path: Path) -> None:
    networks = "{a: {}, b: {priority: 5}, c: {mac_address: '02-00-00-00-00-0C'}}"
    text = f"services: {{w: {{image: x, mac_address: '02:00:00:00:00:0A', networks: {networks}}}}}\nnetworks: {{a: {{}}, b: {{}}, c: {{}}}}"
    attachments = translate_service(tmp_path, "w", text)["TaskTemplate"]["Networks"]
    assert [attachment.get("MacAddress") for attachment in attachments] == [
        None,
        "02:00:00:00:00:0a",
        "02:00:00:00:00:0c",
    ]
    attachments = translate_service(tmp_path, "w", "services: {w: {image: x, mac_address: '02:00:00:00:00:0A'}}")[
        "TaskTemplate"
    ]["Networks"]
    assert attachments == [{"Target": "shop_default", "Aliases": ["w"], "MacAddress": "02:00:00:00:00:0a"}]
    for invalid_keys, message in (
        ("mac_address: x", "invalid MAC"),
        ("mac_address: '02:00:00:00:00:0A', network_mode: host", "cannot be used with network_mode host"),
    ):
        with pytest.raises(InvalidArgument, match=f"services.w.mac_address: .*{message}"):
            translate_service(tmp_path, "w", f"services: {{w: {{image: x, {invalid_keys}}}}}")


def test_host_network_gets_no_aliases(tmp_path: Path) -> None:
    stack = load_stack(
        tmp_path, "services: {a: {image: x, networks: [o]}}\nnetworks: {o: {external: true, name: host}}"
    )
    assert project.translate_project("shop", stack.compose).networks == {}
    assert translate_services(stack)["a"]["TaskTemplate"]["Networks"] == [{"Target": "host", "Aliases": []}]


def test_interpolated_values_are_printed_with_the_type_of_their_key() -> None:
    service = {
        "tty": "true",
        "ports": [{"target": "80", "published": "8000-8010"}],
        "ulimits": {"nofile": "5", "core": {"soft": "1"}},
        "environment": {"tty": "true"},
        "deploy": {"update_config": {"max_failure_ratio": "0.5"}},
    }
    assert coerce_types({"services": {"tty": service}, "networks": {"a": {"external": "no"}}}) == {
        "services": {
            "tty": {
                "tty": True,
                "ports": [{"target": 80, "published": "8000-8010"}],
                "ulimits": {"nofile": 5, "core": {"soft": 1}},
                "environment": {"tty": "true"},
                "deploy": {"update_config": {"max_failure_ratio": 0.5}},
            }
        },
        "networks": {"a": {"external": False}},
    }
