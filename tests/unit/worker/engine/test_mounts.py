from pathlib import Path
from typing import Any

import pytest

from common.api.parse import convert_json_object
from common.errors import InvalidArgument, NotFound, Unsupported
from common.model.container import ContainerConfig, HostConfig
from worker.engine.bundle.mount_plan import find_containing_mount, with_default_propagation
from worker.engine.container.record import MountPoint
from worker.engine.spec.mounts import parse_mounts
from worker.engine.spec.tmpfs import parse_tmpfs_options


def mounts_by_target(raw: dict[str, Any], volumes: dict[str, Any] | None = None) -> dict[str, MountPoint]:
    host = convert_json_object(raw, HostConfig)
    donor = (
        MountPoint(type="volume", name="shared", destination="/shared", driver="local", anonymous=True),
        MountPoint(type="tmpfs", destination="/memory"),
    )
    points = parse_mounts(ContainerConfig(volumes=volumes), host, lambda _: donor)
    return {point.destination: point for point in points}


def test_binds_become_binds_volumes_and_anonymous_volumes() -> None:
    points = mounts_by_target({"Binds": ["/host/../etc:/in:ro,rslave", "named:/data/", "/alone", "kept:/k:nocopy"]})
    bind = points["/in"]
    assert (bind.type, bind.source, bind.rw, bind.propagation, bind.create_source) == (
        "bind",
        "/etc",
        False,
        "rslave",
        True,
    )
    assert (points["/data"].type, points["/data"].name, points["/data"].mode) == ("volume", "named", "z")
    assert points["/alone"].anonymous
    assert len(points["/alone"].name) == 64
    assert not points["/k"].copy


def test_binds_overlapping_the_daemon_root_default_to_rslave(monkeypatch: pytest.MonkeyPatch) -> None:
    info = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n2 1 8:2 / /closed rw - ext4 /dev/sda2 rw\n"
    monkeypatch.setattr(Path, "read_text", lambda _: info)
    binds = [
        "/:/host:ro",
        "/var/lib:/lib",
        "/var/lib/shoal/volumes:/v",
        "/etc:/etc",
        "/:/own:rprivate",
        "/closed/shoal:/c",
    ]
    points = {
        target: with_default_propagation(point, Path("/var/lib/shoal"))
        for target, point in mounts_by_target({"Binds": binds}).items()
    }
    rslave_targets = {target for target, point in points.items() if point.propagation == "rslave"}
    assert rslave_targets == {"/host", "/lib", "/v"}
    assert points["/host"].recursive_read_only == "force"
    assert {points[target].propagation for target in ("/etc", "/own", "/c")} == {"rprivate"}
    assert (
        with_default_propagation(mounts_by_target({"Binds": ["/closed:/c"]})["/c"], Path("/closed/shoal")).propagation
        == "rprivate"
    )


@pytest.mark.parametrize(
    "bind",
    [
        "",
        ":",
        "/a:",
        "/a:/b:ro:x",
        "/a:b",
        "/a:/",
        "/a:/..",
        "a/b:/c",
        "/a:/b:odd",
        "/a:/b:ro,rw",
        "v:/b:rshared",
        "/a:/b\0c",
    ],
)
def test_bad_binds_are_refused(bind: str) -> None:
    with pytest.raises(InvalidArgument):
        mounts_by_target({"Binds": [bind]})


def test_mounts_with_all_their_options(tmp_path: Path) -> None:
    points = mounts_by_target(
        {
            "Mounts": [
                {
                    "Type": "bind",
                    "Source": str(tmp_path),
                    "Target": "/b",
                    "ReadOnly": True,
                    "BindOptions": {"NonRecursive": True},
                },
                {"Type": "volume", "Source": "v", "Target": "/v", "VolumeOptions": {"Subpath": "a/b", "NoCopy": True}},
                {
                    "Type": "tmpfs",
                    "Target": "/t",
                    "TmpfsOptions": {"SizeBytes": 1024, "Mode": 0o700, "Options": [["exec"]]},
                },
            ]
        }
    )
    assert (points["/b"].rw, points["/b"].recursive, points["/b"].create_source) == (False, False, False)
    assert (points["/v"].subpath, points["/v"].copy) == ("a/b", False)
    assert points["/t"].options == ("nosuid", "nodev", "rw", "size=1024", "mode=700", "exec")


@pytest.mark.parametrize(
    ("mount", "message"),
    [
        ({"Type": "bind", "Source": "/no/such/path", "Target": "/x"}, "bind source path does not exist"),
        ({"Type": "bind", "Source": "/run/docker.sock", "Target": "/x"}, "--hosts unix:///run/docker.sock"),
        ({"Type": "bind", "Target": "/x"}, "field Source must not be empty"),
        ({"Type": "volume", "Source": "v"}, "field Target must not be empty"),
        ({"Type": "odd", "Target": "/x"}, "mount type unknown"),
        ({"Type": "volume", "Source": "v", "Target": "/x", "BindOptions": {}}, "field BindOptions must not be specified"),
        ({"Type": "volume", "Source": "v", "Target": "/x", "VolumeOptions": {"Subpath": "../out"}}, "relative path within"),
        ({"Type": "volume", "Target": "/x", "VolumeOptions": {"Subpath": "a"}}, "anonymous volumes"),
        ({"Type": "tmpfs", "Source": "x", "Target": "/x"}, "field Source must not be specified"),
        ({"Type": "npipe", "Source": "x", "Target": "/x"}, "not supported"),
        ({"Type": "image", "Target": "/x"}, "Source must not be empty"),
        ({"Type": "image", "Source": "x", "Target": "/x", "ImageOptions": {"Subpath": "../y"}}, "relative path within the image"),
    ],
)  # fmt: skip
def test_invalid_mount_is_rejected_with_reason(mount: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        mounts_by_target({"Mounts": [mount]})


def test_duplicate_target_is_rejected_but_image_volume_is_overridden() -> None:
    with pytest.raises(InvalidArgument, match="Duplicate mount point: /x"):
        mounts_by_target({"Binds": ["a:/x"], "Tmpfs": {"/x": ""}})
    points = mounts_by_target({"Binds": ["mine:/x"]}, {"/x": {}, "/y": {}})
    assert points["/x"].name == "mine"
    assert points["/y"].anonymous


def test_volumes_from_takes_volumes_but_not_their_ownership() -> None:
    points = mounts_by_target({"VolumesFrom": ["donor:ro"]})
    assert list(points) == ["/shared"]
    assert (points["/shared"].rw, points["/shared"].anonymous, points["/shared"].copy) == (False, False, False)
    with pytest.raises(InvalidArgument):
        mounts_by_target({"VolumesFrom": ["donor:odd"]})


def test_tmpfs_options_override_safe_defaults() -> None:
    assert parse_tmpfs_options("") == ("noexec", "nosuid", "nodev")
    assert parse_tmpfs_options("exec,size=10%,mode=1777") == ("nosuid", "nodev", "exec", "size=10%", "mode=1777")
    with pytest.raises(InvalidArgument, match="invalid tmpfs option"):
        parse_tmpfs_options("size=10,loop=/dev/sda")


def test_npipe_mount_is_unsupported() -> None:
    with pytest.raises(Unsupported):
        mounts_by_target({"Mounts": [{"Type": "npipe", "Target": "/x"}]})


def test_unknown_volume_driver_is_rejected_only_if_used() -> None:
    base = {"Binds": ["/etc:/in"], "Mounts": [{"Type": "volume", "Target": "/own"}], "VolumesFrom": ["donor"]}
    assert set(mounts_by_target({"VolumeDriver": "nfs", **base}, {"/own": {}})) == {"/in", "/own", "/shared"}
    for raw, volumes in (({"Binds": ["named:/data"]}, {}), ({"Binds": ["/alone"]}, {}), ({}, {"/image": {}})):
        with pytest.raises(NotFound, match='plugin "nfs" not found'):
            mounts_by_target({"VolumeDriver": "nfs", **raw}, volumes)
        assert mounts_by_target({"VolumeDriver": "Local", **raw}, volumes)
    with pytest.raises(NotFound, match='plugin "nfs" not found'):
        mounts_by_target(
            {"Mounts": [{"Type": "volume", "Target": "/x", "VolumeOptions": {"DriverConfig": {"Name": "nfs"}}}]}
        )


def test_mount_containing_a_path_is_found_in_mountinfo() -> None:
    table = (
        "22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n"
        "30 22 0:5 / /srv/a\\040b rw shared:7 master:2 - tmpfs tmpfs rw\n"
        "31 30 0:6 / /srv/a\\040b rw - tmpfs tmpfs rw\n"
    )
    assert find_containing_mount("/srv/a", table) == ("/", ["shared:1"])
    assert find_containing_mount("/srv/a b/c", table) == ("/srv/a b", [])
    assert find_containing_mount("/", table) == ("/", ["shared:1"])
