"""Tests the image endpoints of the Engine API with the Docker CLI and docker-py against a real daemon."""

import glob
import hashlib
import http.client
import json
import os
import random
import signal
import socket
import subprocess
import tarfile
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from urllib.parse import quote

import aiodocker
import docker
import pytest

from tests.harness.daemon import Daemon
from tests.harness.docker_version import requires_docker_23
from tests.harness.images import archive, layer
from tests.harness.machine import run
from tests.harness.wait import until

ROOT_TAR = layer({"etc": None, "etc/motd": b"hello"})


def load_archive(shoald: Daemon, directory: Path, data: bytes) -> str:
    path = directory / "image.tar"
    path.write_bytes(data)
    return shoald.docker("load", "-i", str(path))


def image_tags(shoald: Daemon, *options: str) -> set[str]:
    return set(shoald.docker("images", "--format", "{{.Repository}}:{{.Tag}}", *options).split())


def test_load_reports_loaded_images(shoald: Daemon, tmp_path: Path) -> None:
    output = load_archive(shoald, tmp_path, archive([ROOT_TAR], ["one:1", "two:2"]))
    assert "Loaded image: one:1" in output
    assert "Loaded image: two:2" in output
    untagged_output = load_archive(shoald, tmp_path, archive([ROOT_TAR], [], {"User": "x"}))
    assert "Loaded image ID: sha256:" in untagged_output
    shoald.docker("rmi", untagged_output.split("Loaded image ID: ")[1].strip(), "one:1", "two:2")


def test_load_sends_headers_only_after_the_image_exists(shoald: Daemon) -> None:
    """Some clients read only the response headers before they use the image."""
    data = layer({"far": b"x" * 5000})
    payload = archive([layer({f"{n}": b"" for n in range(5000)}), data], ["far:1"])
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(shoald.socket))
        client.sendall(f"POST /images/load HTTP/1.0\r\nContent-Length: {len(payload)}\r\n\r\n".encode() + payload)
        assert client.recv(12) == b"HTTP/1.0 200"
        assert shoald.status("/images/far:1/json", "GET") == 200
        output = client.makefile().read().partition("\n\n")[2]
    last = [progress for progress in map(json.loads, output.splitlines()) if progress.get("status") == "Loading layer"][
        -1
    ]
    assert last["progressDetail"] == {"current": len(data), "total": len(data)}
    assert last["progress"] == f"[{'=' * 50}]  10.24kB/10.24kB"
    shoald.docker("rmi", "far:1")


@pytest.mark.parametrize("program", ["gzip", "xz", "zstd", "bzip2"])
def test_load_takes_compressed_archives(shoald: Daemon, program: str, tmp_path: Path) -> None:
    path = tmp_path / "image"
    data = archive([ROOT_TAR], [f"packed:{program}"])
    path.write_bytes(_compress(program, data))
    assert f"packed:{program}" in shoald.docker("load", "-i", str(path))
    shoald.docker("rmi", f"packed:{program}")


def _compress(program: str, data: bytes) -> bytes:
    if program == "zstd":
        import zstandard

        return zstandard.compress(data)
    import bz2
    import gzip
    import lzma

    return {"gzip": gzip.compress, "xz": lzma.compress, "bzip2": bz2.compress}[program](data)


def test_save_and_load_again(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(shoald, tmp_path, archive([ROOT_TAR], ["kept:1"], {"Labels": {"a": "b"}}))
    image = shoald.docker("inspect", "-f", "{{.Id}}", "kept:1")
    shoald.docker("save", "-o", str(tmp_path / "saved.tar"), "kept:1", "busybox")
    with tarfile.open(tmp_path / "saved.tar") as tar:
        index = tar.extractfile("manifest.json")
        assert index is not None
        assert [entry["RepoTags"] for entry in json.load(index)] == [["kept:1"], ["busybox:latest"]]
        for member in tar.getmembers():
            if member.name.startswith("blobs/sha256/") and member.isfile():
                content = tar.extractfile(member)
                assert content is not None
                assert hashlib.sha256(content.read()).hexdigest() == Path(member.name).name
    shoald.docker("rmi", "kept:1")
    shoald.docker("load", "-i", str(tmp_path / "saved.tar"))
    assert shoald.docker("inspect", "-f", "{{.Id}}", "kept:1") == image
    shoald.docker("rmi", "kept:1")


def test_platform_parameter_selects_images(shoald: Daemon, tmp_path: Path) -> None:
    def request_for_platforms(path: str, *options: str, **platform: str) -> str:
        query = "&".join(f"platform={quote(json.dumps({'os': 'linux', 'architecture': name}))}" for name in platform)
        return shoald.curl(f"{path}?{query}", "-g", *options)

    (tmp_path / "image.tar").write_bytes(archive([ROOT_TAR], ["made:1"]))
    upload = ("-T", str(tmp_path / "image.tar"), "-X", "POST")
    assert "no image for the requested platform" in request_for_platforms("/images/load", *upload, s390x="")
    assert "made:1" in request_for_platforms("/images/load", *upload, s390x="", amd64="")
    assert "its platform (linux/amd64) does not match" in request_for_platforms("/images/made:1/get", s390x="")
    assert "its platform (linux/amd64) does not match" in request_for_platforms("/images/made:1/json", s390x="")
    assert json.loads(request_for_platforms("/images/made:1/attestations", amd64="")) == []
    (tmp_path / "again.tar").unlink(missing_ok=True)
    request_for_platforms("/images/made:1/get", "-o", str(tmp_path / "again.tar"), amd64="", s390x="")
    assert tarfile.is_tarfile(tmp_path / "again.tar")
    [row] = [row for row in json.loads(shoald.curl("/images/json?manifests=1")) if "made:1" in row["RepoTags"]]
    [manifest] = row["Manifests"]
    assert manifest["ImageData"]["Platform"] == {"architecture": "amd64", "os": "linux"}
    assert manifest["Descriptor"]["digest"] == manifest["ID"] == row["Descriptor"]["digest"]
    assert "identity requires manifests" in shoald.curl("/images/json?identity=1")
    shoald.docker("rmi", "made:1")


def test_empty_layers_are_preserved(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(shoald, tmp_path, archive([b"", ROOT_TAR], ["hollow:1"]))
    load_archive(shoald, tmp_path, archive([], ["hollow:2"]).replace(b', "Layers": []}]', b',"Layers":null}]'))
    shoald.docker("import", "/dev/null", "hollow:3")
    counts = [len(json.loads(shoald.curl(f"/images/hollow:{n}/json"))["RootFS"]["Layers"]) for n in (1, 2, 3)]
    assert counts == [2, 0, 1]
    shoald.docker("create", "--name", "hollow", "hollow:1", "x")
    assert shoald.docker("cp", "hollow:/etc/motd", str(tmp_path)) == ""
    assert (tmp_path / "motd").read_bytes() == b"hello"
    assert shoald.curl("/containers/hollow/archive?path=/", "-X", "PUT", "-w", "%{http_code}") == "200"
    assert "invalid image archive: it contains no files" in shoald.docker_result("load", "-i", "/dev/null").stderr
    shoald.docker("rm", "hollow")
    shoald.docker("rmi", "hollow:1", "hollow:2", "hollow:3")


def test_a_bare_name_saves_all_its_tags(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(shoald, tmp_path, archive([ROOT_TAR], ["many:1", "many:2"]))
    load_archive(shoald, tmp_path, archive([ROOT_TAR], ["many:3"], {"User": "other"}))
    shoald.docker("save", "-o", str(tmp_path / "saved.tar"), "many")
    shoald.docker("rmi", "many:1", "many:2", "many:3")
    assert shoald.docker("load", "-i", str(tmp_path / "saved.tar")).count("Loaded image: many:") == 3
    shoald.docker("rmi", "many:1", "many:2", "many:3")


@pytest.mark.parametrize("path", ["/images/load", "/images/create?fromSrc=-", "/containers/half/archive?path=/tmp"])
def test_interrupted_upload_leaves_nothing_behind(shoald: Daemon, path: str) -> None:
    shoald.docker("create", "--name", "half", "busybox")
    before = shoald.docker("images", "-q")
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(shoald.socket))
        method = "PUT" if "archive" in path else "POST"
        client.sendall(f"{method} {path} HTTP/1.1\r\nHost: d\r\nContent-Length: 1000000\r\n\r\n".encode())
        client.sendall(ROOT_TAR[:600])
        until(lambda: file_helper_processes(shoald), "a helper process is handling the upload")
    until(lambda: not file_helper_processes(shoald), "the helper process has exited")
    until(lambda: not list((shoald.root / "images/tmp").iterdir()), "the partial upload is removed")
    until(lambda: not list((shoald.root / "layers").glob("tmp-*")), "the partial layer is removed")
    assert shoald.docker("images", "-q") == before
    shoald.docker("rm", "half")


@pytest.mark.parametrize("killed", ["client", "helper"])
@pytest.mark.parametrize("path", ["/images/load", "/images/create?fromSrc=-"])
def test_upload_that_stalls_in_a_large_file_blocks_nothing(shoald: Daemon, path: str, killed: str) -> None:
    before = shoald.docker("images", "-q")
    data = layer({"large": random.Random(0).randbytes(8 << 20)})
    until(lambda: not file_helper_processes(shoald) and not upload_files(shoald), "earlier cleanups have finished")
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(60)
        client.connect(str(shoald.socket))
        client.sendall(f"POST {path} HTTP/1.1\r\nHost: d\r\nContent-Length: {len(data)}\r\n\r\n".encode())
        client.sendall(data[:-100_000])
        until(lambda: measure_uploads(shoald) > 4 << 20, "the data is on disk")
        (helper,) = file_helper_processes(shoald)

        shoald.docker("import", "-", "meanwhile", stdin=ROOT_TAR.decode())
        shoald.docker("rmi", "meanwhile")

        if killed == "helper":
            os.kill(int(helper.split()[0]), signal.SIGKILL)
            response = http.client.HTTPResponse(client)
            response.begin()
            with response:
                assert b"exited unexpectedly" in response.read()
    until(lambda: not file_helper_processes(shoald), "the helper process has exited")
    until(lambda: not upload_files(shoald), "the partial upload is removed")
    assert shoald.docker("images", "-q") == before


def upload_files(shoald: Daemon) -> list[Path]:
    """Return the temporary directories of uploads, and their entries."""
    directories = [*shoald.root.glob("images/tmp/*"), *shoald.root.glob("layers/tmp-*")]
    return [*directories, *(Path(name) for directory in directories for name in glob.glob(f"{directory}/*"))]


def measure_uploads(shoald: Daemon) -> int:
    size = 0
    for file in upload_files(shoald):
        with suppress(FileNotFoundError):  # renamed or deleted since it was listed
            size += file.stat().st_size
    return size


def file_helper_processes(shoald: Daemon) -> list[str]:
    """Return the PID and command line of each of the daemon's running file helper processes."""
    lines = run("ps", "-ww", "-eo", "pid,args").splitlines()
    return [line for line in lines if "worker.images.child" in line and str(shoald.root) in line]


def test_import_with_changes_runs(shoald: Daemon, tmp_path: Path) -> None:
    container = shoald.docker("create", "busybox")
    exported = tmp_path / "root.tar"
    shoald.docker("export", "-o", str(exported), container.strip())
    shoald.docker("rm", container.strip())
    shoald.docker("import", "-c", "ENV GREETING=hi", "-c", 'CMD ["sh","-c","echo $GREETING"]', str(exported), "flat:1")
    assert shoald.docker("run", "--rm", "flat:1").strip() == "hi"
    assert "Imported from -" in shoald.docker("history", "flat:1")
    shoald.docker("import", "--platform", "linux/arm64", str(exported), "other:1")
    assert shoald.docker("inspect", "-f", "{{.Os}}/{{.Architecture}}", "other:1").strip() == "linux/arm64"
    shoald.docker("rmi", "flat:1", "other:1")


def test_tag_history_inspect_remove(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(shoald, tmp_path, archive([ROOT_TAR, layer({"x": b"1"})], ["app:1"]))
    shoald.docker("tag", "app:1", "registry.example.com:5000/team/app:v2")
    assert "registry.example.com:5000/team/app:v2" in image_tags(shoald)
    details = json.loads(shoald.docker("inspect", "app:1"))[0]
    assert len(details["RootFS"]["Layers"]) == 2
    assert details["Size"] == 6
    assert "Identity" not in shoald.call_api("/images/app:1/json")
    assert shoald.docker("history", "-q", "app:1").split() == [details["Id"][7:19], "<missing>"]
    removed = shoald.docker("rmi", "app:1")
    assert removed.strip() == "Untagged: app:1"
    removed = shoald.docker("rmi", "registry.example.com:5000/team/app:v2")
    assert removed.count("Deleted: sha256:") == 3


def test_filters(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(shoald, tmp_path, archive([ROOT_TAR], ["red:1", "team/red:2"], {"Labels": {"colour": "red"}}))
    load_archive(shoald, tmp_path, archive([ROOT_TAR], [], {"Labels": {"colour": "blue"}}))
    assert image_tags(shoald, "-f", "label=colour=red") == {"red:1", "team/red:2"}
    assert image_tags(shoald, "-f", "reference=red") == {"red:1"}
    assert image_tags(shoald, "-f", "reference=*/red:*") == {"team/red:2"}
    assert image_tags(shoald, "-f", "dangling=true") == {"<none>:<none>"}
    assert image_tags(shoald, "-f", "before=red:1", "-f", "dangling=false") == set()
    assert "red:1" in image_tags(shoald, "-f", "until=1h")
    refused = shoald.docker_result("images", "-f", "colour=red")
    assert "invalid filter 'colour'" in refused.stderr
    assert "Total reclaimed space: 0B" in shoald.docker("image", "prune", "-f", "--filter", "label=colour=green")
    pruned = shoald.docker("image", "prune", "-f")
    assert pruned.count("deleted: sha256:") == 1, "the layer is shared with red:1"
    shoald.docker("image", "prune", "-af", "--filter", "label=colour=red")
    assert not image_tags(shoald) & {"red:1", "team/red:2"}


def test_prune_removes_child_and_parent_images(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(shoald, tmp_path, archive([ROOT_TAR], ["parent:1"], {"Labels": {"family": "x"}, "Cmd": ["/x"]}))
    container = shoald.docker("create", "parent:1").strip()
    shoald.docker("commit", container, "child:1")
    shoald.docker("rm", container)
    shoald.docker("image", "prune", "-af", "--filter", "label=family=x")
    assert not image_tags(shoald) & {"parent:1", "child:1"}


def test_prune_keeps_the_tags_that_containers_use(shoald: Daemon, tmp_path: Path) -> None:
    load_archive(
        shoald, tmp_path, archive([ROOT_TAR], ["used:1", "used:2", "used:3"], {"Labels": {"used": "x"}, "Cmd": ["/x"]})
    )
    prune = ("image", "prune", "-af", "--filter", "label=used=x")
    by_tag = shoald.docker("create", "used:2").strip()
    assert {"Untagged:", "used:1", "used:3"} <= set(shoald.docker(*prune).replace("untagged", "Untagged").split())
    assert image_tags(shoald, "-f", "label=used=x") == {"used:2"}
    image = shoald.docker("inspect", "-f", "{{.Image}}", by_tag).strip()
    shoald.docker("tag", image, "used:4")
    shoald.docker("rm", by_tag)
    by_id = shoald.docker("create", image).strip()
    shoald.docker(*prune)
    assert image_tags(shoald, "-f", "label=used=x") == {"used:4"}, "one tag is kept"
    shoald.docker("rm", by_id)
    shoald.docker(*prune)


def test_saved_config_mtime_equals_image_creation_time(shoald: Daemon, tmp_path: Path) -> None:
    path = tmp_path / "saved.tar"
    shoald.docker("save", "-o", str(path), "busybox")
    created = datetime.fromisoformat(shoald.docker("inspect", "-f", "{{.Created}}", "busybox").strip())
    with tarfile.open(path) as tar:
        manifest = tar.extractfile("manifest.json")
        assert manifest is not None
        assert tar.getmember(json.load(manifest)[0]["Config"]).mtime == int(created.timestamp())


def test_image_in_use_cannot_be_removed(shoald: Daemon) -> None:
    container = shoald.docker("run", "-d", "busybox", "sleep", "1000").strip()
    refused = shoald.docker_result("rmi", "busybox")
    assert f"container {container[:12]} is using its referenced image" in refused.stderr
    image = shoald.docker("inspect", "-f", "{{.Id}}", "busybox").strip()
    refused = shoald.docker_result("rmi", "-f", image)
    assert "cannot be forced" in refused.stderr
    assert f"running container {container[:12]}" in refused.stderr
    shoald.docker("rm", "-f", container)


def test_events(shoald: Daemon, tmp_path: Path) -> None:
    since = str(int(time.time()))
    load_archive(shoald, tmp_path, archive([ROOT_TAR], ["eventful:1"], {"Labels": {"eventful": "1"}}))
    shoald.docker("rmi", "eventful:1")
    until = str(int(time.time()) + 1)
    lines = shoald.docker(
        "events", "--since", since, "--until", until, "--filter", "label=eventful=1", "--format", "{{.Action}}"
    )
    assert lines.split() == ["tag", "load", "untag", "delete"]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (("pull", "localhost:9/busybox"), "registry localhost:9 is unreachable"),
        (("push", "localhost:9/busybox"), "An image does not exist locally with the tag: localhost:9/busybox"),
        (("push", "busybox:none"), "tag does not exist: busybox:none"),
        pytest.param(("rmi", "nothing"), "No such image: nothing:latest", marks=requires_docker_23),
        (("tag", "nothing", "x"), "No such image: nothing:latest"),
        (("save", "-o", "/dev/shm/never-written.tar", "nothing"), "No such image: nothing:latest"),
        (("history", "Nothing"), "must be lowercase"),
        (("import", "-c", "RUN x", "/dev/null"), "RUN is not a valid change command"),
    ],
)
def test_invalid_commands_fail_with_clear_errors(shoald: Daemon, command: tuple[str, ...], message: str) -> None:
    result = shoald.docker_result(*command)
    assert result.returncode != 0
    assert message in result.stderr


def test_invalid_archives_are_rejected(shoald: Daemon, tmp_path: Path) -> None:
    for data, message in (
        (b"\0" * 100_000, "no files"),
        (b"rubbish" * 100_000, "invalid tar header"),
        (layer({"x": b"y"}), "neither manifest.json nor index.json"),
    ):
        (tmp_path / "bad").write_bytes(data)
        with (tmp_path / "bad").open("rb") as file:
            result = subprocess.run(
                ["docker", "-H", shoald.url, "load"],
                stdin=file,
                capture_output=True,
                text=True,
                timeout=60,
                check=False,
            )
        assert message in result.stderr
        assert result.returncode == 1


async def test_aiodocker(shoald: Daemon) -> None:
    async with aiodocker.Docker(url=shoald.url) as client:
        loaded = await client.images.import_image(archive([ROOT_TAR], ["aio:1"]))
        assert {"stream": "Loaded image: aio:1\n"} in loaded
        assert "aio:1" in [tag for image in await client.images.list() for tag in image["RepoTags"]]
        await client.images.tag("aio:1", repo="aio", tag="2")
        assert (await client.images.inspect("aio:2"))["RepoTags"] == ["aio:1", "aio:2"]
        for name in ("aio:1", "aio:2"):
            assert {"Untagged": name} in await client.images.delete(name)


def test_docker_py(shoald: Daemon) -> None:
    client = shoald.client()
    try:
        (image,) = client.images.load(archive([ROOT_TAR], ["py:1"]))
        assert image.tags == ["py:1"]
        assert image.tag("py", "2")
        assert "py:2" in client.images.get("py:1").tags
        assert [step["Id"] for step in image.history()] == [image.id]
        saved = b"".join(client.images.get("py:1").save(named=True))
        client.images.remove("py:1")
        client.images.remove("py:2")
        with pytest.raises(docker.errors.ImageNotFound):
            client.images.get("py:1")
        (reloaded,) = client.images.load(saved)
        assert reloaded.id == image.id
        client.images.remove(reloaded.id, force=True)
    finally:
        client.close()
