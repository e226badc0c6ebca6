"""Tests translating the flags of `service create` and `service update` to a ServiceSpec."""

from typing import Any

import click
import pytest

from cli.commands.service.create import create
from cli.commands.service.update import update
from cli.service.spec import apply_update_options, build_service_spec, set_replicas
from common.notation.service import parse_service_ports
from tests.unit.cli.parsing import parse_args

ONE_REPLICA = {"Replicated": {"Replicas": 1}}


def spec_from_create(*args: str) -> dict[str, Any]:
    return build_service_spec(parse_args(create, *args, "img"))


def spec_from_update(old: dict[str, Any], *args: str) -> dict[str, Any]:
    return apply_update_options(old, parse_args(update, *args, "web"))


def spec_with_container(**fields: Any) -> dict[str, Any]:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "img", **fields}}, "Mode": ONE_REPLICA}


def test_default_service_spec() -> None:
    assert spec_from_create() == spec_with_container()


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("--name web --replicas 3", {**spec_with_container(), "Name": "web", "Mode": {"Replicated": {"Replicas": 3}}}),
        ("--mode global", {**spec_with_container(), "Mode": {"Global": {}}}),
        (
            "--mode replicated-job --replicas 4 --max-concurrent 2",
            {**spec_with_container(), "Mode": {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 4}}},
        ),
        ("-e A=1 -u nobody -w /srv -t", spec_with_container(Env=["A=1"], User="nobody", Dir="/srv", TTY=True)),
        ("--container-label a=b -l c=d", {**spec_with_container(Labels={"a": "b"}), "Labels": {"c": "d"}}),
        (
            "--host db:10.0.0.1 --dns 1.1.1.1",
            spec_with_container(Hosts=["10.0.0.1 db"], DNSConfig={"Nameservers": ["1.1.1.1"]}),
        ),
        (
            "--secret key --config source=c,target=/etc/c,mode=0400",
            spec_with_container(
                Secrets=[{"SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}}],
                Configs=[{"ConfigName": "c", "File": {"Name": "/etc/c", "UID": "0", "GID": "0", "Mode": 0o400}}],
            ),
        ),
        (
            "--health-cmd true --health-timeout 2s",
            spec_with_container(Healthcheck={"Test": ["CMD-SHELL", "true"], "Timeout": 2000000000}),
        ),
        (
            "--mount type=volume,source=d,target=/d",
            spec_with_container(Mounts=[{"Type": "volume", "Source": "d", "Target": "/d"}]),
        ),
        (
            "-p 8080:80",
            {
                **spec_with_container(),
                "EndpointSpec": {
                    "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress", "PublishedPort": 8080}]
                },
            },
        ),
        (
            "-p target=53,protocol=udp,mode=host --endpoint-mode dnsrr",
            {
                **spec_with_container(),
                "EndpointSpec": {
                    "Mode": "dnsrr",
                    "Ports": [{"Protocol": "udp", "TargetPort": 53, "PublishMode": "host"}],
                },
            },
        ),
        (
            "--update-parallelism 0 --update-delay 1s",
            {
                **spec_with_container(),
                "UpdateConfig": {"Parallelism": 0, "Delay": 1000000000},
            },
        ),
    ],
)
def test_create_flags_map_to_spec_fields(args: str, expected: dict[str, Any]) -> None:
    assert spec_from_create(*args.split()) == expected


def test_create_flags_map_to_task_template() -> None:
    flags = "--constraint node.role==manager --placement-pref spread=node.labels.dc --replicas-max-per-node 2"
    flags += " --limit-memory 64m --reserve-cpu 0.5 --generic-resource gpu=2 --network front"
    flags += " --restart-condition none --restart-delay 1s --log-driver local --log-opt a=b"
    template = spec_from_create(*flags.split())["TaskTemplate"]
    assert template["Placement"] == {
        "Constraints": ["node.role==manager"],
        "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.dc"}}],
        "MaxReplicas": 2,
    }
    assert template["Resources"]["Limits"] == {"MemoryBytes": 64 << 20}
    assert template["Resources"]["Reservations"]["GenericResources"] == [
        {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}
    ]
    assert template["Networks"] == [{"Target": "front"}]
    assert template["RestartPolicy"] == {"Condition": "none", "Delay": 1000000000}
    assert template["LogDriver"] == {"Name": "local", "Options": {"a": "b"}}


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("--mode global --replicas 2", "replicas can only be used"),
        ("--max-concurrent 2", "replicated-job mode"),
        ("--placement-pref binpack=x", "spread="),
        ("-p target=80,mode=mesh", "mode one of ingress, host"),
        ("--network name=a,ip=1.2.3.4", "only the alias and driver-opt options"),
        ("--update-max-failure-ratio 2", "not in the range"),
        ("--generic-resource gpu", "name=count"),
    ],
)
def test_invalid_create_flags_are_rejected(args: str, message: str) -> None:
    with pytest.raises(click.UsageError) as caught:
        spec_from_create(*args.split())
    assert message in caught.value.message


EXISTING_SPEC = spec_with_container(
    Env=["A=1", "B=2"],
    Labels={"a": "1"},
    Mounts=[{"Type": "volume", "Source": "d", "Target": "/d"}],
    Hosts=["10.0.0.1 db"],
    Secrets=[{"SecretName": "key", "SecretID": "1", "File": {"Name": "key"}}],
) | {
    "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}]}
}


@pytest.mark.parametrize(
    ("args", "path", "expected"),
    [
        ("--image new", "Image", "new"),
        ("--env-add A=9 --env-add C=3", "Env", ["B=2", "A=9", "C=3"]),
        ("--env-rm A", "Env", ["B=2"]),
        ("--container-label-rm a --container-label-add b=2", "Labels", {"b": "2"}),
        ("--mount-rm /d", "Mounts", []),
        ("--mount-add type=tmpfs,target=/d", "Mounts", [{"Type": "tmpfs", "Target": "/d"}]),
        ("--host-rm db", "Hosts", []),
        ("--secret-rm key", "Secrets", []),
        ("--args -v", "Args", ["-v"]),
        ("--no-healthcheck", "Healthcheck", {"Test": ["NONE"]}),
        ("--cap-add sys_time", "CapabilityAdd", ["CAP_SYS_TIME"]),
    ],
)
def test_update_flags_change_container_spec(args: str, path: str, expected: Any) -> None:
    assert spec_from_update(EXISTING_SPEC, *args.split())["TaskTemplate"]["ContainerSpec"][path] == expected


def test_update_keeps_other_fields_and_does_not_mutate_old_spec() -> None:
    before = repr(EXISTING_SPEC)
    spec = spec_from_update(EXISTING_SPEC, "--replicas", "5", "--publish-rm", "80", "--publish-add", "90:80", "--force")
    assert spec["TaskTemplate"] == {**EXISTING_SPEC["TaskTemplate"], "ForceUpdate": 1}
    assert spec["Mode"] == {"Replicated": {"Replicas": 5}}
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [90]
    assert repr(EXISTING_SPEC) == before


def test_update_creates_missing_sections() -> None:
    old = {**spec_with_container(), "UpdateConfig": None}
    spec = spec_from_update(old, "--update-order", "start-first", "--limit-cpu", "1")
    assert spec["UpdateConfig"] == {"Order": "start-first"}
    assert spec["TaskTemplate"]["Resources"] == {"Limits": {"NanoCPUs": 1000000000}}


def test_canary_can_be_added_changed_and_removed() -> None:
    spec = spec_from_update(EXISTING_SPEC, "--update-canary", "2")
    assert spec["Canary"] == {"Tasks": 2}
    spec = spec_from_update(spec, "--update-promote-after", "5m")
    assert spec["Canary"] == {"Tasks": 2, "Quiet": 300 * 10**9}
    assert spec_from_update(spec, "--update-promote-after", "approve")["Canary"] == {"Tasks": 2, "Quiet": 0}
    assert "Canary" not in spec_from_update(spec, "--update-canary", "0")


def test_cap_drop_removes_previously_added_capability() -> None:
    old = spec_with_container(CapabilityAdd=["CAP_SYS_TIME"])
    assert spec_from_update(old, "--cap-drop", "SYS_TIME")["TaskTemplate"]["ContainerSpec"]["CapabilityAdd"] == []


def test_scale_of_a_global_service_is_refused() -> None:
    with pytest.raises(ValueError, match="scale can only be used"):
        set_replicas({"Mode": {"Global": {}}}, 2)


def test_port_policy_health_port_and_proxy_protocol_are_parsed() -> None:
    local = {"Policy": "local", "HealthPort": 8090}
    assert parse_service_ports("target=80,published=8080,policy=local,health-port=8090") == [
        {"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress", "PublishedPort": 8080, **local}
    ]
    assert parse_service_ports("target=80,proxy-protocol=v2")[0]["ProxyProtocol"] == "v2"
    with pytest.raises(ValueError, match=r"out of range \(1 to 65535\)"):
        parse_service_ports("target=80,policy=local,health-port=0")


def test_port_range_publishes_each_port() -> None:
    def published(text: str) -> list[tuple[int, int]]:
        return [(port["PublishedPort"], port["TargetPort"]) for port in parse_service_ports(text)]

    assert published("8091-8093:80") == [(8091, 80), (8092, 80), (8093, 80)]
    assert published("8091-8092:80-81") == [(8091, 80), (8092, 81)]
    assert published("target=80,published=8091-8092,mode=host") == [(8091, 80), (8092, 80)]
    with pytest.raises(ValueError, match="must be the same length"):
        parse_service_ports("8091-8093:80-81")


def test_routes_are_identified_by_host_and_path() -> None:
    spec = spec_from_create("--web", "shop.example.com:8000", "--web", "address=shop.example.com/api,strip")
    assert spec["Web"] == [
        {"Host": "shop.example.com", "Port": 8000},
        {"Host": "shop.example.com", "Path": "/api", "Strip": True},
    ]
    after = spec_from_update(spec, "--web-rm", "shop.example.com/api", "--web-add", "shop.example.com:9000")
    assert after["Web"] == [{"Host": "shop.example.com", "Port": 9000}]
