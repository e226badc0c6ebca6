"""Tests CDI and GPU device requests, using CDI files that the tests create."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from common.errors import InvalidArgument, Unsupported
from common.model.container import DeviceRequest
from worker.engine.spec.device_requests import check_device_requests, inject_cdi_devices, inject_visible_gpus
from worker.host.cdi import discover_cdi_devices

GPUS = {
    "cdiVersion": "0.6.0",
    "kind": "nvidia.com/gpu",
    "containerEdits": {
        "env": ["DRIVER=1"],
        "hooks": [{"hookName": "createContainer", "path": "/bin/true", "args": ["true"]}],
    },
    "devices": [
        {
            "name": "0",
            "containerEdits": {"deviceNodes": [{"path": "/dev/gpu0", "hostPath": "/dev/null", "permissions": "rw"}]},
        },
        {"name": "all", "containerEdits": {"deviceNodes": [{"path": "/dev/gpus", "hostPath": "/dev/zero"}]}},
    ],
}
CAMERA = """
cdiVersion: 0.5.0
kind: vendor.com/camera
devices:
- name: front
  containerEdits:
    env: [CAMERA=front]
    mounts:
    - {hostPath: /usr/share, containerPath: /camera, options: [ro, bind]}
"""


@pytest.fixture
def spec_dirs(tmp_path: Path) -> list[str]:
    (tmp_path / "gpus.json").write_text(json.dumps(GPUS))
    (tmp_path / "camera.yaml").write_text(CAMERA)
    (tmp_path / "torn.json").write_text("{")
    return [str(tmp_path / "none"), str(tmp_path)]


def minimal_oci_config() -> dict[str, Any]:
    linux = {"devices": [], "resources": {"devices": []}}
    return {"process": {"env": ["CAMERA=none", "A=b"], "user": {"uid": 0, "gid": 0}}, "linux": linux, "mounts": []}


def test_cdi_device_is_applied_by_name(spec_dirs: list[str]) -> None:
    config = minimal_oci_config()
    inject_cdi_devices(config, [DeviceRequest(driver="cdi", device_ids=["vendor.com/camera=front"])], spec_dirs)
    assert config["process"]["env"] == ["A=b", "CAMERA=front"]
    assert config["mounts"] == [
        {"destination": "/camera", "source": "/usr/share", "type": "bind", "options": ["ro", "bind"]}
    ]


@pytest.mark.parametrize(
    ("request_", "nodes"),
    [
        (DeviceRequest(count=-1, capabilities=[["gpu"]]), ["/dev/gpus"]),
        (DeviceRequest(count=1, capabilities=[["gpu"]]), ["/dev/gpu0"]),
        (DeviceRequest(count=1, capabilities=[["compute", "video"]]), ["/dev/gpu0"]),
        (DeviceRequest(driver="nvidia", count=-1, capabilities=[["utility"]]), ["/dev/gpus"]),
        (DeviceRequest(driver="nvidia", device_ids=["0", "all"], capabilities=[["gpu"]]), ["/dev/gpu0", "/dev/gpus"]),
    ],
)
def test_gpu_requests_resolve_to_cdi_devices(spec_dirs: list[str], request_: DeviceRequest, nodes: list[str]) -> None:
    check_device_requests([request_])
    config = minimal_oci_config()
    inject_cdi_devices(config, [request_], spec_dirs)
    assert [device["path"] for device in config["linux"]["devices"]] == nodes
    assert len(config["linux"]["resources"]["devices"]) == len(nodes)
    assert config["hooks"] == {"createContainer": [{"path": "/bin/true", "args": ["true"]}]}  # once for all devices


def config_with_edits(tmp_path: Path, **edits: Any) -> dict[str, Any]:
    """Return the OCI config of a non-root container with one CDI device that specifies `edits`."""
    devices = [{"name": "x", "containerEdits": edits}]
    (tmp_path / "x.json").write_text(json.dumps({"cdiVersion": "1.1.0", "kind": "vendor.com/x", "devices": devices}))
    config = minimal_oci_config()
    config["process"]["user"] = {"uid": 1000, "gid": 100, "additionalGids": [7]}
    config["mounts"] = [{"destination": "/x/inner"}, {"destination": "/x/lib"}]
    inject_cdi_devices(config, [DeviceRequest(driver="cdi", device_ids=["vendor.com/x=x"])], [str(tmp_path)])
    return config


@pytest.mark.parametrize("name", ["additionalGids", "additionalGIDs"])
def test_additional_gids_are_merged(tmp_path: Path, name: str) -> None:
    assert config_with_edits(tmp_path, **{name: [44, 0, 7]})["process"]["user"]["additionalGids"] == [7, 44]


def test_device_nodes(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    nodes = [
        {"path": "/dev/own", "hostPath": "/dev/null"},
        {"path": "/dev/roots", "hostPath": "/dev/null", "uid": 0, "gid": 5, "fileMode": 0o600, "permissions": "none"},
        {"path": "/dev/absent", "type": "c", "major": 240, "minor": 3, "permissions": "r"},
        {"path": "/dev/pipe", "hostPath": str(tmp_path / "pipe")},
        {"path": "/dev/other-pipe", "type": "p"},
    ]
    linux = config_with_edits(tmp_path, deviceNodes=nodes)["linux"]
    attributes = [
        [device.get(name) for name in ("type", "major", "minor", "fileMode", "uid", "gid")]
        for device in linux["devices"]
    ]
    assert attributes[:3] == [["c", 1, 3, 0o666, 1000, 100], ["c", 1, 3, 0o600, 0, 5], ["c", 240, 3, 0o666, 1000, 100]]
    assert [device["type"] for device in linux["devices"][3:]] == ["p", "p"]
    assert [(rule["major"], rule["access"]) for rule in linux["resources"]["devices"]] == [(1, "rwm"), (240, "r")]


def test_cdi_mounts_replace_same_target_and_do_not_shadow_nested_mounts(tmp_path: Path) -> None:
    mounts = [{"hostPath": "/usr/lib", "containerPath": "/x/lib/"}, {"hostPath": "/usr", "containerPath": "/x"}]
    merged = config_with_edits(tmp_path, mounts=mounts)["mounts"]
    assert [(mount["destination"], mount.get("source")) for mount in merged] == [
        ("/x", "/usr"),
        ("/x/inner", None),
        ("/x/lib/", "/usr/lib"),
    ]


def test_ignored_cdi_entries_are_reported(tmp_path: Path) -> None:
    devices = {"kind": "vendor.com/x", "devices": [{"name": "a"}, {"name": "b"}]}
    (tmp_path / "one.json").write_text(json.dumps(devices))
    (tmp_path / "two.json").write_text(json.dumps({"kind": "vendor.com/x", "devices": [{"name": "a"}]}))
    (tmp_path / "three.json").write_text(
        json.dumps({"kind": "v.com/y", "devices": [{"name": "c", "containerEdits": {"netDevices": [{}]}}]})
    )
    hooks = {"hooks": [{"hookName": "atNoon", "path": "/bin/true"}]}
    (tmp_path / "torn.yaml").write_text(json.dumps({"kind": "v.com/z", "containerEdits": hooks}))
    discovered = discover_cdi_devices([str(tmp_path)])
    assert list(discovered.devices) == ["vendor.com/x=b", "v.com/y=c"]
    fragments = ["devices[0].containerEdits.netDevices", "Invalid enum value 'atNoon'", "one.json and "]
    assert all(any(fragment in warning for warning in discovered.warnings) for fragment in fragments)
    with pytest.raises(InvalidArgument, match="is ignored because both"):
        inject_cdi_devices(
            minimal_oci_config(), [DeviceRequest(driver="cdi", device_ids=["vendor.com/x=a"])], [str(tmp_path)]
        )


def test_unresolvable_device_request_is_rejected(spec_dirs: list[str]) -> None:
    with pytest.raises(InvalidArgument, match=r"unresolvable CDI devices vendor\.com/camera=back"):
        inject_cdi_devices(
            minimal_oci_config(), [DeviceRequest(driver="cdi", device_ids=["vendor.com/camera=back"])], spec_dirs
        )
    with pytest.raises(InvalidArgument, match="no CDI spec file in /none defines a GPU"):
        inject_cdi_devices(minimal_oci_config(), [DeviceRequest(count=-1, capabilities=[["gpu"]])], ["/none"])
    with pytest.raises(Unsupported, match=r'could not select device driver "" with capabilities: \[\[tpu\]\]'):
        check_device_requests([DeviceRequest(count=-1, capabilities=[["tpu"]])])
    with pytest.raises(InvalidArgument, match="invalid CDI device"):
        check_device_requests([DeviceRequest(driver="cdi", device_ids=["camera"])])


@pytest.mark.parametrize(
    ("variables", "nodes", "has_driver"),
    [
        ("NVIDIA_VISIBLE_DEVICES=all", ["/dev/gpus"], True),
        ("NVIDIA_VISIBLE_DEVICES=0,nvidia.com/gpu=all", ["/dev/gpu0", "/dev/gpus"], True),
        ("NVIDIA_VISIBLE_DEVICES=none", [], True),
        ("NVIDIA_VISIBLE_DEVICES=void", [], False),
        ("NVIDIA_VISIBLE_DEVICES= CUDA_VERSION=8.0", [], False),
        ("CUDA_VERSION=8.0", ["/dev/gpus"], True),
        ("CUDA_VERSION=12.0 NVIDIA_REQUIRE_CUDA=cuda>=12.0", [], False),
        ("", [], False),
    ],
)
def test_nvidia_runtime_follows_the_variables(
    spec_dirs: list[str], variables: str, nodes: list[str], has_driver: bool
) -> None:
    config = minimal_oci_config()
    config["process"]["env"] = variables.split()
    inject_visible_gpus(config, [], spec_dirs)
    assert [node["path"] for node in config["linux"]["devices"]] == nodes
    assert ("DRIVER=1" in config["process"]["env"]) == has_driver


@pytest.mark.parametrize(
    "reserved",
    [DeviceRequest(count=1, capabilities=[["gpu"]]), DeviceRequest(driver="cdi", device_ids=["nvidia.com/gpu=0"])],
)
def test_reservation_overrides_the_visible_gpus(spec_dirs: list[str], reserved: DeviceRequest) -> None:
    config = minimal_oci_config()
    config["process"]["env"] = ["NVIDIA_VISIBLE_DEVICES=all"]
    inject_visible_gpus(config, [reserved], spec_dirs)
    assert config["linux"]["devices"] == []


@pytest.mark.parametrize("name", ["7", "vendor.com/camera=front"])
def test_variable_selects_only_existing_gpus(spec_dirs: list[str], name: str) -> None:
    config = minimal_oci_config()
    config["process"]["env"] = [f"NVIDIA_VISIBLE_DEVICES={name}"]
    with pytest.raises(InvalidArgument, match="unresolvable CDI devices"):
        inject_visible_gpus(config, [], spec_dirs)
