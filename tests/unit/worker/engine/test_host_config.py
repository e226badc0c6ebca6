"""Tests validation of ports, devices, security options, log options, namespaces and sysctls."""

from pathlib import Path
from typing import Any

import pytest

from common.api.parse import convert_json_object
from common.errors import InvalidArgument
from common.model.container import ContainerConfig, HostConfig, LogConfig
from common.settings import DaemonSettings
from worker.engine.spec.devices import check_devices, missing_device_warnings, oci_devices
from worker.engine.spec.log_config import (
    LogRotationLimits,
    complete_log_config,
    expand_log_tag,
    is_log_readable,
    log_rotation_limits,
)
from worker.engine.spec.namespaces import (
    check_exposed_ports,
    check_namespace_modes,
    check_sysctls,
    check_userns_compatible,
)
from worker.engine.spec.ports import exposed_ports, port_mappings
from worker.engine.spec.security import masked_paths, parse_security, read_only_paths
from worker.network.base import PortMapping


def parse_host_config(raw: dict[str, Any]) -> HostConfig:
    return convert_json_object(raw, HostConfig)


def test_published_ports() -> None:
    config = ContainerConfig(exposed_ports={"80/tcp": {}, "8000-8001": {}})
    assert exposed_ports(config) == [(80, "tcp"), (8000, "tcp"), (8001, "tcp")]
    bound = parse_host_config({"PortBindings": {"80": [{"HostIp": "127.0.0.1", "HostPort": "8080"}], "53/udp": [{}]}})
    assert port_mappings(config, bound) == (
        PortMapping(protocol="tcp", container_port=80, host_ip="127.0.0.1", host_port=8080),
        PortMapping(protocol="udp", container_port=53),
    )
    ranged = port_mappings(config, parse_host_config({"PortBindings": {"80": [{"HostPort": "8000-8010"}]}}))
    assert ranged == (PortMapping(protocol="tcp", container_port=80, host_port=8000, last_host_port=8010),)
    all_ports = port_mappings(config, parse_host_config({"PublishAllPorts": True}))
    assert [mapping.container_port for mapping in all_ports] == [80, 8000, 8001]


@pytest.mark.parametrize(
    "bindings",
    [{"80/icmp": [{}]}, {"0/tcp": [{}]}, {"x": [{}]}, {"80": [{"HostPort": "70000"}]}, {"80": [{"HostIp": "host"}]},
     {"80": [{"HostPort": "90-80"}]}, {"80": [{"HostPort": "80-"}]}, {"80": [{"HostPort": "-80"}]},
     {"80-81": [{"HostPort": "80-81"}]}, {"٨٠": [{}]}],
)  # fmt: skip
def test_bad_ports(bindings: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        port_mappings(ContainerConfig(), parse_host_config({"PortBindings": bindings}))


def test_devices_and_their_rules() -> None:
    requested = parse_host_config(
        {
            "Devices": [{"PathOnHost": "/dev/null", "PathInContainer": "/dev/x", "CgroupPermissions": "r"}],
            "DeviceCgroupRules": ["c 10:* rw"],
        }
    )
    check_devices(requested)
    nodes, rules = oci_devices(requested)
    assert [(node["path"], node["type"], node["major"], node["minor"]) for node in nodes] == [("/dev/x", "c", 1, 3)]
    assert rules[0] == {"allow": False, "access": "rwm"}
    assert rules[-2:] == [
        {"allow": True, "type": "c", "major": 1, "minor": 3, "access": "r"},
        {"allow": True, "type": "c", "major": 10, "access": "rw"},
    ]
    assert oci_devices(parse_host_config({"Privileged": True}))[1] == [{"allow": True, "access": "rwm"}]


@pytest.mark.parametrize("target", ["/dev/zigbee", "/dev/full"])
def test_privileged_container_gets_a_mapped_device(target: str, tmp_path: Path) -> None:
    (tmp_path / "by-id").symlink_to("/dev/zero")
    mapping = {"PathOnHost": str(tmp_path / "by-id"), "PathInContainer": target, "CgroupPermissions": "r"}
    host = parse_host_config({"Privileged": True, "Devices": [mapping]})
    nodes, rules = oci_devices(host)
    assert [(node["major"], node["minor"]) for node in nodes if node["path"] == target] == [(1, 5)]
    assert rules == [{"allow": True, "access": "rwm"}]
    assert missing_device_warnings(host) == []


@pytest.mark.parametrize("source", ["/dev/unplugged", "/etc/passwd"])
def test_missing_device_of_a_privileged_container_only_warns(source: str) -> None:
    mapping = {"PathOnHost": source, "PathInContainer": "/dev/full", "CgroupPermissions": "rwm"}
    host = parse_host_config({"Privileged": True, "Devices": [mapping]})
    assert oci_devices(host) == oci_devices(parse_host_config({"Privileged": True}))
    (warning,) = missing_device_warnings(host)
    assert warning.startswith(f"{source} is not a device")


@pytest.mark.parametrize(
    "raw",
    [{"DeviceCgroupRules": ["x 1:2 r"]}, {"Devices": [{"PathOnHost": "null"}]},
     {"Devices": [{"PathOnHost": "/dev/null", "CgroupPermissions": "x"}]}],
)  # fmt: skip
def test_bad_devices(raw: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        check_devices(parse_host_config(raw))


def test_security_options() -> None:
    plain = parse_security(parse_host_config({}))
    assert plain.seccomp is None
    assert "/proc/kcore" in masked_paths(parse_host_config({}), plain)
    assert "/proc/sys" in read_only_paths(parse_host_config({}), plain)
    custom = parse_security(
        parse_host_config({"SecurityOpt": ["no-new-privileges", "seccomp=unconfined", "systempaths=unconfined"]})
    )
    assert custom.no_new_privileges
    assert custom.seccomp == "unconfined"
    assert masked_paths(parse_host_config({}), custom) == []
    privileged = parse_host_config({"Privileged": True})
    assert parse_security(privileged).seccomp == "unconfined"
    assert masked_paths(privileged, parse_security(privileged)) == []
    labeled = parse_security(parse_host_config({"SecurityOpt": ["label=type:web_t", "label:level:s0:c1,c2"]}))
    assert labeled.labels == {"type": "web_t", "level": "s0:c1,c2"}
    profile = parse_security(parse_host_config({"SecurityOpt": ['seccomp={"defaultAction":"SCMP_ACT_ALLOW"}']})).seccomp
    assert profile == {"defaultAction": "SCMP_ACT_ALLOW"}


@pytest.mark.parametrize("option", ["nope", "seccomp={", "no-new-privileges=perhaps", "label=size:s0", "label=type:"])
def test_bad_security_options(option: str) -> None:
    with pytest.raises(InvalidArgument):
        parse_security(parse_host_config({"SecurityOpt": [option]}))


def test_daemon_log_options_apply_only_to_the_default_driver() -> None:
    settings = DaemonSettings(log_driver="json-file", log_opts={"max-size": "1m", "max-file": "3"})
    requested = LogConfig(type="json-file", config={"max-file": "2"})
    assert complete_log_config(requested, settings).config == {"max-size": "1m", "max-file": "2"}
    assert complete_log_config(LogConfig(type="local"), settings).config == {}


def test_log_tag_template_is_expanded() -> None:
    fields = {"ImageName": "busybox", "Name": "web.1"}
    assert expand_log_tag('{{.ImageName}}/{{ index (split .Name ".") 1 | upper }}', fields) == "busybox/1"
    assert expand_log_tag("{{.Command}}", {"Command": "sh -c a\r\n<38>sshd"}) == "sh -c a <38>sshd"


@pytest.mark.parametrize("option", ["tag", "labels", "env-regex", "max-size"])
def test_log_options_have_no_line_breaks(option: str) -> None:
    config = LogConfig(type="json-file", config={option: "a\nb"})
    with pytest.raises(InvalidArgument, match="must not contain line breaks"):
        complete_log_config(config, DaemonSettings())


@pytest.mark.parametrize(
    ("options", "limits"),
    [
        ({}, LogRotationLimits(20 << 20, 5)),
        ({"max-file": "2"}, LogRotationLimits(20 << 20, 2)),
        ({"max-size": "1m"}, LogRotationLimits(1 << 20, 1)),
        ({"max-size": "-1"}, LogRotationLimits(-1, 1)),
    ],
)
def test_json_log_is_bounded_by_default_without_changing_its_config(
    options: dict[str, str], limits: LogRotationLimits
) -> None:
    config = complete_log_config(LogConfig(config=options), DaemonSettings())
    assert config == LogConfig(type="json-file", config=options)
    assert log_rotation_limits(config) == limits


def test_log_of_an_earlier_releases_container_stays_unbounded() -> None:
    assert log_rotation_limits(LogConfig(type="json-file"), has_default_limits=False) == LogRotationLimits(-1, 1)


def test_rotation_options_without_a_driver_limit_the_cache_of_a_forwarding_default() -> None:
    options = {"max-size": "1m", "max-file": "3"}
    settings = DaemonSettings(log_driver="syslog")
    config = complete_log_config(LogConfig(config=options), settings)
    assert (config.type, log_rotation_limits(config)) == ("syslog", LogRotationLimits(1 << 20, 3))
    with pytest.raises(InvalidArgument, match="unknown log opt"):
        complete_log_config(LogConfig(type="syslog", config=options), settings)


def test_log_options() -> None:
    settings = DaemonSettings(log_driver="local")
    assert complete_log_config(LogConfig(), settings).type == "local"
    assert log_rotation_limits(LogConfig(type="local")) == LogRotationLimits(20 << 20, 5)
    assert log_rotation_limits(
        LogConfig(type="json-file", config={"max-size": "10k", "max-file": "3"})
    ) == LogRotationLimits(10 << 10, 3)
    options = {
        "max-size": "1m",
        "max-file": "2",
        "compress": "true",
        "mode": "non-blocking",
        "max-buffer-size": "4m",
        "tag": '{{index (split .Name ".") 1}}',
    }
    assert complete_log_config(LogConfig(type="json-file", config=options), settings).config == options
    assert log_rotation_limits(LogConfig(type="json-file", config=options)) == LogRotationLimits(
        1 << 20, 2, compress=True
    )
    assert complete_log_config(LogConfig(type="json-file", config={"max-file": "2"}), settings).config == {
        "max-file": "2"
    }
    gelf = LogConfig(
        type="gelf", config={"gelf-address": "udp://localhost:12201", "cache-max-size": "1m", "tag": "{{.ID}}"}
    )
    assert complete_log_config(gelf, settings) == gelf
    assert log_rotation_limits(gelf) == LogRotationLimits(1 << 20, 5)
    assert is_log_readable(gelf)
    local = LogConfig(type="local", config={"labels": "a", "env-regex": "^B", "tag": "{{.ID}}"})
    assert complete_log_config(local, settings) == local
    assert not is_log_readable(LogConfig(type="journald", config={"cache-disabled": "true"}))
    for config in (
        LogConfig(type="gelf"), LogConfig(type="syslog", config={"syslog-address": "ftp://x"}),
        LogConfig(type="nope"), LogConfig(type="json-file", config={"nope": "1"}),
        LogConfig(type="json-file", config={"compress": "true", "max-file": "1"}),
        LogConfig(type="local", config={"max-size": "big"}), LogConfig(type="none", config={"max-size": "1k"}),
        LogConfig(type="local", config={"compress": "perhaps"}), LogConfig(type="json-file", config={"tag": "{{.Nope}}"}),
        LogConfig(type="json-file", config={"tag": "{{if}}"}), LogConfig(type="json-file", config={"env-regex": "("}),
    ):  # fmt: skip
        with pytest.raises(InvalidArgument):
            complete_log_config(config, settings)


@pytest.mark.parametrize(
    ("config", "raw"),
    [
        (ContainerConfig(), {"PidMode": "odd"}),
        (ContainerConfig(), {"IpcMode": "container:"}),
        (ContainerConfig(), {"UTSMode": "container:x"}),
        (ContainerConfig(hostname="me"), {"UTSMode": "host"}),
        (ContainerConfig(hostname="me"), {"NetworkMode": "container:x"}),
        (ContainerConfig(), {"NetworkMode": "container:"}),
        (ContainerConfig(), {"NetworkMode": "container:x", "Dns": ["1.1.1.1"]}),
    ],
)
def test_invalid_or_conflicting_namespace_modes_are_rejected(config: ContainerConfig, raw: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        check_namespace_modes(config, parse_host_config(raw))


def test_only_requested_ports_conflict_with_another_containers_network() -> None:
    config = ContainerConfig(exposed_ports={"80/tcp": {}})
    host = parse_host_config({"NetworkMode": "container:x"})
    check_namespace_modes(config, host)  # receives the ports of the image too
    with pytest.raises(InvalidArgument):
        check_exposed_ports(config, host)


def test_host_access_requires_userns_host_when_remapping() -> None:
    check_namespace_modes(
        ContainerConfig(), parse_host_config({"UsernsMode": "host", "PidMode": "container:x", "IpcMode": "none"})
    )
    with pytest.raises(InvalidArgument, match="invalid USER mode: private"):
        check_namespace_modes(ContainerConfig(), parse_host_config({"UsernsMode": "private"}))
    for raw in ({"Privileged": True}, {"NetworkMode": "host"}, {"PidMode": "host"}):
        check_userns_compatible(parse_host_config(raw), DaemonSettings())
        check_userns_compatible(
            parse_host_config({**raw, "UsernsMode": "host"}), DaemonSettings(userns_remap="default")
        )
        with pytest.raises(InvalidArgument, match="pass --userns host to run the container in the host user namespace"):
            check_userns_compatible(parse_host_config(raw), DaemonSettings(userns_remap="default"))


def test_sysctls_are_allowed_only_in_private_namespaces() -> None:
    check_sysctls(
        parse_host_config({"Sysctls": {"net.core.somaxconn": "1", "kernel.shmmax": "1", "fs.mqueue.msg_max": "1"}})
    )
    for raw in (
        {"Sysctls": {"vm.swappiness": "1"}},
        {"Sysctls": {"net.core.somaxconn": "1"}, "NetworkMode": "host"},
        {"Sysctls": {"kernel.shmmax": "1"}, "IpcMode": "host"},
    ):
        with pytest.raises(InvalidArgument):
            check_sysctls(parse_host_config(raw))
