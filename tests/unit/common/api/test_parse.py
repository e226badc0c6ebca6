"""Tests that JSON request parsing accepts what Docker's decoder accepts and reports precise errors."""

import json

import msgspec
import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st

from common.api.parse import parse_json
from common.errors import InvalidArgument
from common.model import SecretSpec, Service, ServiceSpec, Task, TaskSpec, TaskState
from common.model.container import ContainerConfig, HostConfig, PortBinding
from common.model.service import TaskRestartPolicy

KNOWN_FIELDS = {field.encode_name.casefold() for field in msgspec.structs.fields(HostConfig)}


def test_null_means_the_default() -> None:
    assert parse_json('{"Image": "web", "Cmd": null, "Labels": null}', ContainerConfig) == ContainerConfig(image="web")


def test_unknown_null_field_is_ignored() -> None:
    assert parse_json('{"Image": "web", "NoSuchField": null}', ContainerConfig) == ContainerConfig(image="web")


def test_field_names_are_case_insensitive() -> None:
    assert parse_json('{"hostname": "a", "ENV": ["X=1"]}', ContainerConfig) == ContainerConfig(
        hostname="a", env=["X=1"]
    )


@pytest.mark.parametrize(("text", "offset"), [("I'm no base64", 1), ("YWJj*", 4), ("YWJ", 3)])
def test_invalid_base64_error_includes_offset_and_field(text: str, offset: int) -> None:
    with pytest.raises(InvalidArgument, match=f"illegal base64 data at input byte {offset} of Data"):
        parse_json(json.dumps({"Name": "s", "Data": text}), SecretSpec)


def test_unknown_fields_are_collected_with_their_path() -> None:
    text = (
        '{"Memory": 1, "Foo": {"Bar": 1}, "Null": null, "RestartPolicy": {"Nam": "no"}, '
        '"PortBindings": {"80/tcp": [{"HostPrt": "1", "HostPort": "2"}]}}'
    )
    unknown: list[str] = []
    parsed = parse_json(text, HostConfig, unknown)
    assert parsed == HostConfig(memory=1, port_bindings={"80/tcp": [PortBinding(host_port="2")]})
    assert unknown == ["Foo", "RestartPolicy.Nam", "PortBindings['80/tcp'][0].HostPrt"]


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        ({"TaskTemplate": {"RestartPolicy": {"Delay": 1 << 63}}}, "TaskTemplate.RestartPolicy.Delay"),
        ({"TaskTemplate": {"RestartPolicy": {"MaxAttempts": 1 << 64}}}, "TaskTemplate.RestartPolicy.MaxAttempts"),
        ({"UpdateConfig": {"Parallelism": -1}}, "UpdateConfig.Parallelism"),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 1 << 32}]}}, "EndpointSpec.Ports[0].TargetPort"),
        ({"TaskTemplate": {"PluginSpec": {"x": [{"y": 1 << 64}]}}}, "TaskTemplate.PluginSpec['x'][0].y"),
    ],
)
def test_integers_outside_docker_client_range_are_rejected(spec: dict[str, object], path: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        parse_json(json.dumps(spec), ServiceSpec)
    assert caught.value.message.startswith(f"invalid request: {path}: ")


def test_maximum_64_bit_integers_are_accepted() -> None:
    text = json.dumps({"RestartPolicy": {"Delay": (1 << 63) - 1, "MaxAttempts": (1 << 64) - 1}})
    policy = parse_json(text, TaskSpec).restart_policy
    assert policy is not None
    assert (policy.delay, policy.max_attempts) == ((1 << 63) - 1, (1 << 64) - 1)


def test_stored_service_with_out_of_range_integers_still_decodes() -> None:
    service = Service(
        id="s",
        spec=ServiceSpec(task_template=TaskSpec(restart_policy=TaskRestartPolicy(delay=1 << 63, max_attempts=-1))),
    )
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(service), type=Service) == service


TOO_DEEP_ERROR = "invalid JSON: nesting exceeds 100 levels"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"Memory": "much"}', "invalid request: Expected `int`, got `str` - at `$.Memory`"),
        ("[]", "invalid request: Expected `object`, got `array`"),
        ("{", "invalid JSON: Input data was truncated"),
        ("{wrong", "invalid JSON: invalid character 'w' looking for beginning of object key string"),
        ('{"Memory" 1}', "invalid JSON: invalid character '1' after object key"),
        ("nope", "invalid JSON: invalid character 'n' looking for beginning of value"),
        ("{} and more", "unexpected content after JSON, at character 4"),
        ('{"Cmd": ' + "[" * 500 + "]" * 500 + "}", TOO_DEEP_ERROR),
        ('{"ExposedPorts": ' + '{"a": ' * 500 + "1" + "}" * 501, TOO_DEEP_ERROR),
        ("[" * 100_000, TOO_DEEP_ERROR),
    ],
)
def test_invalid_json_error_describes_the_problem(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        parse_json(text, HostConfig)
    assert caught.value.message == message


def test_a_null_in_a_map_of_nullable_values_is_kept() -> None:
    assert parse_json('{"PortBindings": {"80/tcp": null}}', HostConfig).port_bindings == {"80/tcp": None}


def test_swarm_spelling_survives_a_round_trip() -> None:
    text = b'{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"i","DNSConfig":{"Nameservers":["1.1.1.1"]}}}}'
    spec = parse_json(text, ServiceSpec)
    assert msgspec.json.encode(spec) == text
    packed = msgspec.msgpack.encode(Service(id="s", spec=spec))
    assert msgspec.msgpack.decode(packed, type=Service).spec == spec


@settings(max_examples=40, suppress_health_check=[HealthCheck.too_slow])  # tolerate a busy machine
@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.text(), lambda v: st.lists(v) | st.dictionaries(st.text(), v)
    )
)
def test_arbitrary_json_is_parsed_or_rejected_with_a_message(value: object) -> None:
    text = msgspec.json.encode(value)
    if isinstance(value, dict):
        assume(not KNOWN_FIELDS & {name.casefold() for name in value})
        assert parse_json(text, HostConfig) == HostConfig()
    else:
        with pytest.raises(InvalidArgument, match=r"."):
            parse_json(text, HostConfig)


def test_task_states_are_ordered() -> None:
    assert [s for s in TaskState if s.terminal] == list(TaskState)[8:]
    assert Task(id="t").status.state.order < TaskState.RUNNING.order < TaskState.COMPLETE.order
