"""Reads the configuration and files of a built image, and lists the mismatches between two builds."""

import io
import json
import posixpath
import tarfile
from dataclasses import dataclass, field
from difflib import ndiff
from typing import Any, NamedTuple

from tests.comparison.builds.files import RUN_MARKER, File
from tests.harness.api import request_raw
from tests.harness.daemon import Daemon


@dataclass
class Build:
    succeeded: bool
    output: str
    config: dict[str, Any] = field(default_factory=dict)
    files: dict[str, File] = field(default_factory=dict)
    run_marker: File | None = None
    mtimes: dict[str, int] = field(default_factory=dict)


class Mismatch(NamedTuple):
    aspect: str  # "success", "config", "exists", "time", or a field of File
    subject: str  # the failed build's output, a setting or a path
    expected: Any
    actual: Any

    def describe(self) -> str:
        if self.aspect == "success":
            return f"{'succeeds' if self.actual else 'fails'} unexpectedly:\n{self.subject[-500:]}"
        if self.aspect == "content":
            lines = ndiff(*(repr(data).split(r"\n") for data in (self.expected, self.actual)))
            return f"{self.subject}: {[line for line in lines if line[0] in '+-']!s:.600}"
        show = oct if self.aspect == "mode" else repr
        return f"{self.subject}: {self.aspect} is {show(self.actual)}, expected {show(self.expected)}"


def read_build(engine: Daemon, image: str, output: str) -> Build:
    """Read the image as `docker save` gives it, which is what another node would pull."""
    status, data = request_raw(engine.socket, f"/images/{image}/get")
    assert status == 200, data
    files: dict[str, File] = {}
    mtimes: dict[str, int] = {}
    with tarfile.open(fileobj=io.BytesIO(data)) as saved:
        [manifest] = json.loads(_read_member(saved, "manifest.json"))
        config = json.loads(_read_member(saved, manifest["Config"]))["config"]
        for name in manifest["Layers"]:
            with tarfile.open(fileobj=io.BytesIO(_read_member(saved, name))) as layer:
                _apply_layer(files, mtimes, layer)

    labels = config.pop("Labels", None) or {}
    config = {name: value for name, value in config.items() if value}
    config |= {f"label {name}": value for name, value in labels.items()}
    run_marker = files.pop(f"/{RUN_MARKER}", None)
    return Build(True, output, config, files, run_marker, mtimes)


def _read_member(tar: tarfile.TarFile, member: str | tarfile.TarInfo) -> bytes:
    file = tar.extractfile(member)
    return file.read() if file else b""


def _apply_layer(files: dict[str, File], mtimes: dict[str, int], layer: tarfile.TarFile) -> None:
    """Apply the layer. A hard link gets the metadata of its file, whatever its own entry says."""
    added: dict[str, File] = {}
    for member in layer:
        path = posixpath.normpath(f"/{member.name}")
        parent, name = posixpath.split(path)
        if name == ".wh..wh..opq":
            _remove_tree(files, parent)
        elif name.startswith(".wh."):
            _remove_tree(files, posixpath.join(parent, name.removeprefix(".wh.")))
        elif member.islnk():
            target = posixpath.normpath(f"/{member.linkname}")
            added[path] = added[target]
            mtimes[path] = mtimes[target]
        else:
            content = _read_member(layer, member) if member.isfile() else b""
            added[path] = File(member.type, member.mode & 0o7777, (member.uid, member.gid), content, member.linkname)
            mtimes[path] = int(member.mtime)
        if not member.isdir():
            _remove_tree(files, path)
    files.update(added)


def _remove_tree(files: dict[str, File], top: str) -> None:
    for path in [path for path in files if f"{path}/".startswith(f"{top}/")]:
        del files[path]


def find_mismatches(expected: Build, actual: Build) -> list[Mismatch]:
    if expected.succeeded != actual.succeeded:
        failed = expected if actual.succeeded else actual
        return [Mismatch("success", failed.output, expected.succeeded, actual.succeeded)]

    settings = sorted(expected.config | actual.config)
    pairs = [Mismatch("config", name, expected.config.get(name), actual.config.get(name)) for name in settings]
    for path in sorted(expected.files | actual.files):
        if path in expected.files and path in actual.files:
            fields = zip(File._fields, expected.files[path], actual.files[path], strict=True)
            pairs += [Mismatch(aspect, path, first, second) for aspect, first, second in fields]
        else:
            pairs.append(Mismatch("exists", path, path in expected.files, path in actual.files))
    return [pair for pair in pairs if pair.expected != pair.actual]
