from typing import Any

import pytest

from common.api.parse import convert_json_object
from common.errors import InvalidArgument, Unsupported
from common.model.container import ContainerConfig, EndpointIPAMConfig, EndpointSettings, HostConfig, NetworkingConfig
from common.settings import DaemonSettings
from worker.engine.spec.validate import (
    DEFAULT_SHM_SIZE,
    complete_container_config,
    complete_host_config,
    requested_endpoints,
)

ID = "0123456789abcdef" * 4


def parse_container_config(**raw: Any) -> ContainerConfig:
    return convert_json_object({"Cmd": ["sh"], **raw}, ContainerConfig)


def test_defaults_are_filled_in() -> None:
    host, warnings = complete_host_config(parse_container_config(), HostConfig(), DaemonSettings())
    assert (host.network_mode, host.ipc_mode, host.shm_size) == ("bridge", "private", DEFAULT_SHM_SIZE)
    assert (host.runtime, host.restart_policy.name, host.log_config.type) == ("crun", "no", "json-file")
    assert warnings == []
    assert complete_container_config(parse_container_config(), host, ID).hostname == ID[:12]
    assert complete_container_config(parse_container_config(), HostConfig(network_mode="host"), ID).hostname == ""
    bound = HostConfig(port_bindings={"80": []})
    assert complete_container_config(parse_container_config(ExposedPorts={"90/udp": {}}), bound, ID).exposed_ports == {
        "90/udp": {},
        "80/tcp": {},
    }


def test_hostname_can_include_a_port() -> None:
    config = parse_container_config(Hostname="localhost:8080")
    assert complete_container_config(config, HostConfig(), ID).hostname == "localhost:8080"


@pytest.mark.parametrize(
    "raw",
    [
        {"Cmd": []}, {"Hostname": "a b"}, {"Hostname": "h" * 64}, {"WorkingDir": "relative"}, {"Env": ["=x"]}, {"Env": [""]},
        {"StopSignal": "NOPE"}, {"Cmd": ["a\0b"]}, {"Labels": {"a\0": "b"}}, {"User": "\0"}, {"OnBuild": ["RUN x"]},
        {"Healthcheck": {"Test": ["CMD"]}}, {"Healthcheck": {"Interval": 1}},
        {"Healthcheck": {"Test": ["CMD", "x"], "Retries": -1}},
    ],
)  # fmt: skip
def test_bad_configs(raw: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        complete_container_config(parse_container_config(**raw), HostConfig(), ID)


@pytest.mark.parametrize(
    "raw",
    [
        {"Isolation": "hyperv"}, {"StorageOpt": {"size": "1g"}}, {"Cgroup": "x"},
    ],
)  # fmt: skip
def test_unsupported_host_options_are_rejected(raw: dict[str, Any]) -> None:
    with pytest.raises(Unsupported):
        complete_host_config(parse_container_config(), convert_json_object(raw, HostConfig), DaemonSettings())


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        ({"DnsSearch": ["a\nnameserver 6.6.6.6"]}, "invalid DNS search domain"),
        ({"DnsOptions": ["ndots:1\r"]}, "invalid DNS option"),
        ({"Dns": ["1.1.1.1\n"]}, "must be an IP address"),
        ({"ExtraHosts": ["a\u2028b:1.1.1.1"]}, "bad format for add-host"),
        ({"ExtraHosts": ["a"]}, "bad format for add-host"),
    ],
)
def test_line_injection_into_hosts_and_resolv_conf_is_rejected(raw: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        complete_host_config(parse_container_config(), convert_json_object(raw, HostConfig), DaemonSettings())
    with pytest.raises(InvalidArgument, match="invalid domain name"):
        complete_host_config(parse_container_config(domainname="a\n6.6.6.6 b"), HostConfig(), DaemonSettings())


def test_endpoints_combine_requested_networks_and_network_mode() -> None:
    aliased = EndpointSettings(aliases=["a"])
    networking = NetworkingConfig(endpoints_config={"extra": aliased, "mine": None})
    assert requested_endpoints(
        networking, parse_container_config(MacAddress="02:00:00:00:00:01"), HostConfig(network_mode="mine")
    ) == {
        "mine": EndpointSettings(mac_address="02:00:00:00:00:01"),
        "extra": aliased,
    }
    assert (
        requested_endpoints(NetworkingConfig(), parse_container_config(), HostConfig(network_mode="container:x")) == {}
    )
    assert list(requested_endpoints(NetworkingConfig(), parse_container_config(), HostConfig(network_mode="host"))) == [
        "host"
    ]
    with pytest.raises(InvalidArgument, match="cannot join other networks"):
        requested_endpoints(networking, parse_container_config(), HostConfig(network_mode="host"))
    linked = NetworkingConfig(endpoints_config={"mine": EndpointSettings(links=["a:b:c"])})
    with pytest.raises(InvalidArgument, match="bad format for links"):
        requested_endpoints(linked, parse_container_config(), HostConfig(network_mode="mine"))


def test_unknown_healthcheck_type_is_ignored_with_warning() -> None:
    _, warnings = complete_host_config(
        parse_container_config(Healthcheck={"Test": ["true"]}), HostConfig(), DaemonSettings()
    )
    assert warnings == ["Unknown healthcheck type 'true' (expected 'CMD'): the health check is disabled"]


def test_static_ip_on_default_bridge_is_rejected() -> None:
    endpoint = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="1.2.3.4"))
    with pytest.raises(InvalidArgument, match="user specified IP address is supported on user defined networks only"):
        requested_endpoints(
            NetworkingConfig(endpoints_config={"bridge": endpoint}),
            parse_container_config(),
            HostConfig(network_mode="bridge"),
        )
