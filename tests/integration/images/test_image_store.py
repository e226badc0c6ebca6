"""Tests the image store with real overlay mounts: layers, container root file systems, commits, garbage collection and crashes."""

import asyncio
import io
import json
import os
import re
import stat
import subprocess
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from common.errors import Conflict, InvalidArgument, NotFound
from common.model.container import ContainerConfig
from tests.harness import sparse_files
from tests.harness.image_store import (
    image_store,
    join_chunks,
    leftover_temp_files,
    list_tree,
    load,
    requires_erofs,
    stream_chunks,
)
from tests.harness.images import archive, busybox_archive, layer
from worker.images.base import FileChange
from worker.images.overlay import MAX_LAYERS, LayerMounter, mounts_below
from worker.images.save_archive import ImageSaveSelection, save_images
from worker.images.store import LocalImageStore

LAYER_FORMATS = ["files", pytest.param("erofs", marks=requires_erofs)]
EROFS_REPORTS_HOLES = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (6, 13)
BASE = layer({"dir": None, "dir/a": b"a", "dir/b": b"b", "gone": b"x", "old": None, "old/x": b"x"})
TOP = layer({".wh.gone": b"", "dir/.wh.b": b"", "dir/c": b"c", "old": None, "old/.wh..wh..opq": b"", "old/y": b"y"})


@pytest.fixture(params=LAYER_FORMATS)
async def store(request: pytest.FixtureRequest) -> AsyncIterator[LocalImageStore]:
    async with image_store(form=request.param) as images:
        yield images
        assert not leftover_temp_files(images)


async def make_root(store: LocalImageStore, name: str, reference: str) -> Path:
    await store.create_writable_layer(name, store.resolve(reference))
    return await store.mount_rootfs(name)


async def test_layers_are_stacked(store: LocalImageStore) -> None:
    (image,) = await load(store, archive([BASE, TOP], ["app:1"], {"Cmd": ["x"]}))
    assert image.tags == ("docker.io/library/app:1",)
    assert image.config.cmd == ["x"]
    root = await make_root(store, "c", "app:1")
    assert {"dir/a", "dir/c", "old/y"} <= list_tree(root)
    assert not {"dir/b", "gone", "old/x"} & list_tree(root)


async def test_mount_points_exist_and_are_not_reported_as_changes(store: LocalImageStore) -> None:
    await load(store, archive([BASE], ["app"]))
    root = await make_root(store, "c", "app")
    assert {"proc", "sys", "dev/shm", "etc/hosts", "etc/resolv.conf"} <= list_tree(root)
    assert await store.container_changes("c") == []


async def test_reloading_an_image_adds_no_blobs(store: LocalImageStore) -> None:
    data = archive([BASE, TOP], ["app"])
    first = await load(store, data)
    blobs = list_tree(store.components.layout.root / "images" / "blobs")
    assert await load(store, data) == first
    assert list_tree(store.components.layout.root / "images" / "blobs") == blobs


async def test_concurrent_loads_share_layers(store: LocalImageStore) -> None:
    await asyncio.gather(*(load(store, archive([BASE, TOP], [f"app:{n}"], {"User": str(n)})) for n in range(4)))
    assert store.count() == 4
    assert len(store.components.layers.all()) == 2


async def test_changes_and_usage_reflect_the_writable_layer(store: LocalImageStore) -> None:
    await load(store, archive([BASE], ["app"]))
    root = await make_root(store, "c", "app")
    (root / "dir/a").write_text("changed")
    (root / "dir/b").unlink()
    (root / "new").mkdir()
    (root / "new/file").write_text("12345")
    assert await store.container_changes("c") == [
        FileChange("/dir", 0),
        FileChange("/dir/a", 0),
        FileChange("/dir/b", 2),
        FileChange("/new", 1),
        FileChange("/new/file", 1),
    ]
    writable_size, total_size = await store.container_sizes("c")
    assert writable_size == len("changed") + 5
    assert total_size == writable_size + store.resolve("app").size


async def test_commit_keeps_owners_modes_links_and_deletions(store: LocalImageStore) -> None:
    await load(store, archive([BASE], ["app"]))
    root = await make_root(store, "c", "app")
    (root / "gone").unlink()
    (root / "old/x").unlink()
    (root / "old").rmdir()
    (root / "old").mkdir()
    (root / "set-id").write_text("x")
    os.chown(root / "set-id", 1000, 1001)
    (root / "set-id").chmod(0o4755)
    os.setxattr(root / "set-id", "security.capability", bytes.fromhex("0100000200040000000000000000000000000000"))
    os.link(root / "set-id", root / "hard")
    os.mkfifo(root / "fifo", 0o600)
    committed = await store.commit("c", ContainerConfig(cmd=["new"]), tag="app:2", author="me", comment="why")
    new_root = await make_root(store, "d", "app:2")
    assert not {"gone", "old/x"} & list_tree(new_root)
    status = (new_root / "set-id").stat()
    assert (status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)) == (1000, 1001, 0o4755)
    assert os.getxattr(new_root / "set-id", "security.capability").hex().startswith("01000002")
    assert (new_root / "hard").stat().st_ino == status.st_ino
    assert stat.S_ISFIFO((new_root / "fifo").stat().st_mode)
    assert committed.parent == store.resolve("app:latest").id
    assert await store.container_changes("d") == []
    assert store.views.history(store.find("app:2"))[0]["Comment"] == "why"


async def test_export_contains_the_whole_root_file_system(store: LocalImageStore) -> None:
    await load(store, busybox_archive().read_bytes())
    root = await make_root(store, "c", "busybox")
    (root / "big").write_bytes(os.urandom(3 << 20))
    exported = await join_chunks(store.export_rootfs("c"))
    with tarfile.open(fileobj=io.BytesIO(exported)) as tar:
        names = set(tar.getnames())
        member = tar.extractfile("big")
        assert member is not None
        assert member.read() == (root / "big").read_bytes()
    assert {"bin/sh", "etc/passwd", "big"} <= names
    assert names == list_tree(root)


async def test_saved_archive_loads_as_oci_and_as_docker_format(store: LocalImageStore) -> None:
    (image,) = await load(store, archive([BASE, TOP], ["app:1", "team/app:x"], {"Env": ["A=b"]}))
    selection = ImageSaveSelection()
    selection.add(store.find("app:1"), store.components.catalog.references(image.id))
    saved = await join_chunks(save_images(store.components, selection))
    for dropped in ("index.json", "manifest.json"):
        async with image_store() as other:
            (reloaded, *_) = await load(other, _drop_tar_member(saved, dropped))
            assert reloaded.id == image.id
            assert other.resolve("app:1").tags == image.tags
            assert other.find("app:1").record.manifest == store.find("app:1").record.manifest


def _drop_tar_member(data: bytes, name: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=io.BytesIO(data)) as old, tarfile.open(fileobj=buffer, mode="w") as new:
        for member in old.getmembers():
            if member.name != name:
                new.addfile(member, old.extractfile(member))
    return buffer.getvalue()


async def test_overlayfs_stacks_up_to_the_layer_limit(store: LocalImageStore) -> None:
    layout = store.components.layout
    names = [f"t{number:03}" for number in range(MAX_LAYERS)]
    for name in names:
        (layout.layers / name).mkdir()
        (layout.layers / name / name).touch()
        (layout.links / name).symlink_to(f"../{name}")
    for name in ("upper", "work", "merged"):
        (layout.rootfs / "deep" / name).mkdir(parents=True)
    mounter = LayerMounter(layout.links)
    await mounter.mount(layout.rootfs / "deep", names)
    assert set(names) == list_tree(layout.rootfs / "deep" / "merged")
    await mounter.unmount(layout.rootfs / "deep")
    with pytest.raises(InvalidArgument, match="exceeds the maximum of 499"):
        await mounter.mount(layout.rootfs / "deep", [*names, "init"])
    mounter.close()


async def test_image_removal_deletes_only_unshared_layers(store: LocalImageStore) -> None:
    await load(store, archive([BASE], ["base"]))
    await load(store, archive([BASE, TOP], ["app"]))
    outcome = await store.removal.remove("app")
    assert [next(iter(item)) for item in outcome.items] == ["Untagged", "Deleted", "Deleted"]
    assert len(store.components.layers.all()) == 1
    await store.removal.remove("base")
    assert list_tree(store.components.layout.blobs) == set()
    assert list_tree(store.components.layout.layers) - {
        f"init/{n}" for n in list_tree(store.components.layout.layers / "init")
    } == {
        "init",
        "l",
        "l/init",
    }


async def test_a_container_keeps_the_layers_of_its_removed_image(store: LocalImageStore) -> None:
    (image,) = await load(store, archive([BASE], ["app"]))
    root = await make_root(store, "c", "app")
    await store.unmount_rootfs("c")
    with pytest.raises(Conflict, match=r"must force.*container c is using its referenced image"):
        await store.removal.remove("app")
    with pytest.raises(Conflict, match=r"must be forced.*stopped container c"):
        await store.removal.remove(image.id)
    await store.removal.remove("app", force=True)
    await store.mount_rootfs("c")
    assert (root / "dir/a").read_text() == "a"
    await store.remove_writable_layer("c")
    assert store.components.layers.all() == []


async def test_running_containers_and_children_protect_their_image(store: LocalImageStore) -> None:
    (image,) = await load(store, archive([BASE], ["app"]))
    await make_root(store, "c", "app")
    with pytest.raises(Conflict, match=r"cannot be forced.*running container c"):
        await store.removal.remove(image.id, force=True)
    await store.commit("c", ContainerConfig(), tag="child")
    await store.remove_writable_layer("c")
    with pytest.raises(Conflict, match="dependent child images"):
        await store.removal.remove(image.id, force=True)


async def test_removal_by_id_needs_force_if_tagged_in_two_repositories(store: LocalImageStore) -> None:
    (image,) = await load(store, archive([BASE], ["app", "other/app"]))
    with pytest.raises(Conflict, match="referenced in multiple repositories"):
        await store.removal.remove(image.id[7:19])
    outcome = await store.removal.remove(image.id[7:19], force=True)
    assert {"Untagged": "other/app:latest"} in outcome.items
    assert store.count() == 0


async def test_image_resolves_by_name_id_and_id_prefix(store: LocalImageStore) -> None:
    (image,) = await load(store, archive([BASE], ["app"]))
    for name in ("app", "app:latest", "docker.io/library/app", image.id, image.id[7:], image.id[7:15], image.id[:20]):
        assert store.resolve(name).id == image.id
    for name in ("app:2", "nothing", "sha256:" + "0" * 64, "0" * 64):
        with pytest.raises(NotFound, match="No such image"):
            store.resolve(name)
    assert (await store.removal.remove(image.id[7:])).items[0] == {"Untagged": "app:latest"}


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ({"../out": b"x"}, "contains '..'"),
        ({"link": "/", "link/dev/shm/shoal-escape": b"x"}, None),
        ({"link": "../../../../../../dev/shm", "link/shoal-escape": b"x"}, "is a dangling symbolic link"),
        ({"file": b"", "file/below": b"x"}, "is not a directory"),
        ({"x" * 300: b""}, "exceeds 255 bytes"),
        ({"/".join("d" * 401): None}, "nested more"),
        ({".wh...": b""}, "malformed whiteout"),
    ],
)
async def test_malicious_layers_cannot_escape_the_root(
    store: LocalImageStore, members: dict[str, bytes | str | None], reason: str | None
) -> None:
    data = archive([layer(members)], ["evil"])
    if reason:
        with pytest.raises(InvalidArgument, match=reason):
            await load(store, data)
        assert store.count() == 0
        assert store.components.layers.all() == []
    else:
        await load(store, data)
    assert not Path("/dev/shm/shoal-escape").exists()
    await store.components.garbage.collect()


async def test_hard_links_cannot_escape_the_root(store: LocalImageStore) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, target in (("dir", "/etc"), ("dir/passwd", "/etc/passwd")):
            info = tarfile.TarInfo(name)
            info.type, info.linkname = (tarfile.SYMTYPE if name == "dir" else tarfile.LNKTYPE), target
            tar.addfile(info)
    with pytest.raises(InvalidArgument):
        await load(store, archive([buffer.getvalue()], ["evil"]))


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "contains no files"),
        (b"no archive", "truncated"),
        (layer({"a": b"x"}), "neither manifest.json nor index.json"),
        (layer({"manifest.json": b"{"}), "invalid index or manifest"),
        (layer({"manifest.json": b'[{"Config": "c", "Layers": []}]'}), "referenced file .* is missing"),
        (layer({"index.json": b'{"manifests": [{"mediaType": "text/x", "digest": "sha256:1", "size": 1}]}'}), None),
        (archive([BASE], ["Bad Name"]), "invalid reference format"),
    ],
)
async def test_invalid_image_archive_is_rejected(store: LocalImageStore, data: bytes, reason: str | None) -> None:
    if reason is None:
        assert await load(store, data) == []
        return
    with pytest.raises(InvalidArgument, match=reason):
        await load(store, data)
    assert store.count() == 0


async def test_layer_with_wrong_diff_id_is_rejected(store: LocalImageStore) -> None:
    config = {"rootfs": {"diff_ids": ["sha256:" + "0" * 64]}}
    manifest = [{"Config": "c", "Layers": ["l"]}]
    data = layer({"c": json.dumps(config).encode(), "l": BASE, "manifest.json": json.dumps(manifest).encode()})
    with pytest.raises(InvalidArgument, match="layer diff ID mismatch: got sha256:"):
        await load(store, data)
    assert store.components.layers.all() == []


@pytest.mark.parametrize("options", [["gnu"], *(["posix", f"--sparse-version={v}"] for v in ("0.0", "0.1", "1.0"))])
async def test_sparse_files_keep_their_holes(store: LocalImageStore, tmp_path: Path, options: list[str]) -> None:
    with open(tmp_path / "disk", "wb") as file:
        for number in range(60):
            file.seek(number << 16)
            file.write(bytes([number]) * 5000)
        file.truncate(64 << 20)
    command = ["tar", "-C", tmp_path, "--sparse", "--format=" + options[0], *options[1:], "-cf", "-", "disk"]
    tar = await asyncio.to_thread(subprocess.run, command, capture_output=True, check=True)
    await load(store, archive([tar.stdout], ["app"]))
    disk = await make_root(store, "c", "app") / "disk"
    assert disk.read_bytes() == (tmp_path / "disk").read_bytes()
    await store.unmount_rootfs("c")
    (chain,) = store.find("app").chains
    assert sum(path.stat().st_blocks for path in store.components.layout.layer_dir(chain).rglob("*")) * 512 < 2 << 20


async def test_committed_sparse_files_use_no_space_for_holes(store: LocalImageStore) -> None:
    """An example is /var/log/lastlog, a sparse file whose length depends on the highest user ID."""
    await load(store, archive([BASE], ["app"]))
    root = await make_root(store, "c", "app")
    for name, offset in (("lastlog", 64 << 20), ("other", 3 << 20)):
        with (root / name).open("wb") as file:
            file.seek(offset)
            file.write(b"last")
            file.truncate(offset + (1 << 20))
    await store.commit("c", ContainerConfig(), tag="app:2")
    new_root = await make_root(store, "d", "app:2")
    for name in ("lastlog", "other"):
        assert (new_root / name).read_bytes() == (root / name).read_bytes()
        if store.components.layers.get(store.find("app:2").chains[-1]).form == "files" or EROFS_REPORTS_HOLES:
            assert sparse_files.nonzero_pages(new_root / name) == sparse_files.nonzero_pages(root / name)
            (new_root / name).chmod(0o600)  # overlayfs copies it up
            assert (new_root / name).stat().st_blocks * 512 < 4 << 20
    await store.unmount_rootfs("d")
    layer = store.components.layout.layer_dir(store.find("app:2").chains[-1])
    assert sum(path.stat().st_blocks for path in layer.rglob("*")) * 512 < 2 << 20


async def test_import(store: LocalImageStore) -> None:
    image = await store.import_tar(
        stream_chunks(BASE), reference=None, config=ContainerConfig(cmd=["/bin/sh", "-c", "x"]), message="from a tar"
    )
    assert image.config.cmd == ["/bin/sh", "-c", "x"]
    assert store.views.inspect(store.find(image.id))["Comment"] == "from a tar"


async def test_temporary_mount_does_not_unmount_a_started_container(store: LocalImageStore) -> None:
    await load(store, archive([BASE], ["app"]))
    await store.create_writable_layer("c", store.resolve("app"))
    async with store.components.roots.temporary_mount("c") as root:
        await store.mount_rootfs("c")
    assert (root / "dir/a").exists()
    async with store.components.roots.temporary_mount("c"):
        await store.unmount_rootfs("c")
        assert (root / "dir/a").exists()
    assert not (root / "dir/a").exists()


@pytest.mark.parametrize("form", LAYER_FORMATS)
async def test_restarted_store_recovers_state_and_removes_leftovers(form: str) -> None:
    async with image_store(form=form) as first:
        root = first.components.layout.root
        await load(first, archive([BASE], ["app"]))
        merged = await make_root(first, "c", "app")
        (merged / "mine").write_text("x")
        (first.components.layout.layers / "tmp-half").mkdir()
        (first.components.layout.uploads / "half").mkdir()
        (first.components.layout.rootfs / "tmp-d").mkdir()
        (first.components.layout.blobs / ("0" * 64)).write_text("orphan")
        async with image_store(root, form) as second:
            assert second.components.roots.is_running("c")
            assert not leftover_temp_files(second)
            assert not (second.components.layout.blobs / ("0" * 64)).exists()
            assert (await second.mount_rootfs("c") / "mine").read_text() == "x"
            assert [change.path for change in await second.container_changes("c")] == ["/mine"]
            await second.remove_writable_layer("c")
            assert mounts_below(root) == []


async def test_incomplete_image_is_dropped_on_restart() -> None:
    async with image_store() as first:
        root = first.components.layout.root
        (image,) = await load(first, archive([BASE], ["app"]))
        first.components.layout.blob_path(image.id).unlink()
        async with image_store(root) as second:
            assert second.count() == 0
            await load(second, archive([BASE], ["app"]))
            assert second.resolve("app").id == image.id
