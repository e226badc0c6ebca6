"""Declares the isolation options: capabilities, namespaces, devices and security options."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.field import field_flag, field_list, field_option, option_group, pairs_to_dict, set_path
from cli.flags.types import PAIR, ValueType
from common.notation.devices import parse_any_device, parse_gpus
from common.notation.policies import parse_security_options

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

options = option_group(
    field_list("HostConfig.CapAdd", "--cap-add", help="Add a Linux capability"),
    field_list("HostConfig.CapDrop", "--cap-drop", help="Drop a Linux capability"),
    field_option("HostConfig.CgroupParent", "--cgroup-parent", help="Parent cgroup"),
    field_option("HostConfig.CgroupnsMode", "--cgroupns", help="Cgroup namespace: host or private"),
    grammar.option(
        "--device",
        multiple=True,
        type=ValueType("device", parse_any_device),
        help="Add a host device, as PATH[:CONTAINER_PATH][:rwm] or a CDI name (vendor.com/class=name)",
    ),
    field_list(
        "HostConfig.DeviceCgroupRules", "--device-cgroup-rule", help="Add a device cgroup rule (e.g. 'c 42:* rmw')"
    ),
    field_option(
        "HostConfig.DeviceRequests",
        "--gpus",
        type=ValueType("gpus", parse_gpus),
        help="GPUs to add: all, a count, or device=…",
    ),
    field_option("HostConfig.IpcMode", "--ipc", help="IPC namespace: none, private, shareable, host, container:NAME"),
    field_option("HostConfig.Isolation", "--isolation", help="Isolation technology"),
    field_option("HostConfig.PidMode", "--pid", help="PID namespace: host, container:NAME"),
    field_flag("HostConfig.Privileged", "--privileged", help="Give extended privileges to the container"),
    field_option("HostConfig.Runtime", "--runtime", help="OCI runtime"),
    grammar.option(
        "--security-opt",
        multiple=True,
        help="Security option: seccomp=FILE|unconfined, no-new-privileges, apparmor=PROFILE…",
    ),
    field_list(
        "HostConfig.Sysctls",
        "--sysctl",
        type=PAIR,
        shape=pairs_to_dict,
        help="Set a kernel parameter in the container (name=value)",
    ),
    field_option("HostConfig.UsernsMode", "--userns", help="User namespace: host"),
    field_option("HostConfig.UTSMode", "--uts", help="UTS namespace: host"),
)


def fill(params: dict[str, Any], body: dict[str, Any]) -> None:
    devices = [device for device in params["device"] if "PathOnHost" in device]
    if devices:
        set_path(body, "HostConfig.Devices", devices)
    if requests := [device for device in params["device"] if device not in devices]:
        set_path(body, "HostConfig.DeviceRequests", [*body.get("HostConfig", {}).get("DeviceRequests", []), *requests])
    security = parse_security_options(params["security_opt"])
    if security:
        set_path(body, "HostConfig", {**body.get("HostConfig", {}), **security})
