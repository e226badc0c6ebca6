"""Packs the running client's own code as a wheel, so that servers get exactly this version and need no Shoal from a package index.

Shoal is pure Python and every installation contains the daemon, so this works on any platform, from a checkout as well as from an
installed wheel. The dependencies contain native code: each server gets the pinned versions from its package index, or from wheels
in the bundle.
"""

from __future__ import annotations

import base64
import hashlib
import io
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from cli.api.errors import CliError
from cli.provision import build_metadata

NO_DASHBOARD_SUFFIX = "-nodashboard"
_SOURCE_ROOT = Path(__file__).parents[2]  # a checkout, or the installed package `shoal`
_NESTED_DIRS = ("cli", "common", "manager", "worker", "dashboard/dist")  # as in pyproject.toml
_CLIENT_SCRIPT = b"#!python\nfrom shoal.__main__ import main\n\nmain()\n"


class ReleaseBundle(NamedTuple):
    """Holds a zip archive of wheels. `name` is VERSION-DIGEST, because uncommitted changes do not change the version."""

    name: str
    data: bytes
    has_dependencies: bool


def build_bundle(dependencies_dir: str = "", source_root: Path = _SOURCE_ROOT) -> ReleaseBundle:
    """Return this client's wheel, together with the wheels in `dependencies_dir` if it is given. Raises CliError."""
    try:
        version = build_metadata.find_build_version(source_root)
        files = _collect_wheel_files(source_root, version)
        wheels = _read_dependencies(Path(dependencies_dir)) if dependencies_dir else {}
    except OSError as error:
        raise CliError(f"cannot read {error.filename}: {error.strerror}") from None
    record = "".join(f"{path},sha256={_record_digest(data)},{len(data)}\n" for path, data in sorted(files.items()))
    record_path = f"shoal-{version}.dist-info/RECORD"
    files[record_path] = f"{record}{record_path},,\n".encode()
    wheels[f"shoal-{version}-py3-none-any.whl"] = _zip(files, zipfile.ZIP_DEFLATED)

    name = f"{version}-{hashlib.sha256(record.encode()).hexdigest()[:12]}"
    if "shoal/dashboard/dist/index.html" not in files:
        name += NO_DASHBOARD_SUFFIX
    return ReleaseBundle(name, _zip(wheels, zipfile.ZIP_STORED), bool(dependencies_dir))


def release_version(name: str) -> str:
    """Return the version in a release's name."""
    return name.partition("-")[0]


def _collect_wheel_files(root: Path, version: str) -> dict[str, bytes]:
    if (root / "pyproject.toml").exists():
        directories = {"shoal": root / "shoal", **{f"shoal/{name}": root / name for name in _NESTED_DIRS}}
    else:
        directories = {"shoal": root}

    headers = ["Metadata-Version: 2.1", "Name: shoal", f"Version: {version}"]
    headers += [f"Requires-Dist: {pin}" for pin in build_metadata.read_pinned_requirements(directories["shoal"])]
    dist_info = f"shoal-{version}.dist-info"
    return {
        **{f"{prefix}/{path}": data for prefix, source in directories.items() for path, data in _read_tree(source)},
        f"shoal/{build_metadata.VERSION_MODULE}": build_metadata.render_version_module(root, version),
        f"shoal-{version}.data/scripts/shoal": _CLIENT_SCRIPT,
        f"{dist_info}/METADATA": "".join(f"{header}\n" for header in headers).encode(),
        f"{dist_info}/WHEEL": b"Wheel-Version: 1.0\nGenerator: shoal\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{dist_info}/entry_points.txt": b"[console_scripts]\nshoald = shoal.__main__:daemon\n",
    }


def _read_tree(directory: Path) -> Iterator[tuple[str, bytes]]:
    for path in directory.rglob("*"):
        relative = path.relative_to(directory)
        if path.is_file() and not any(part == "__pycache__" or part.startswith(".") for part in relative.parts):
            yield relative.as_posix(), path.read_bytes()


def _read_dependencies(directory: Path) -> dict[str, bytes]:
    paths = [path for path in directory.iterdir() if path.suffix == ".whl" and not path.name.startswith("shoal-")]
    if not paths:
        raise CliError(f"{directory} contains no wheels of Shoal's dependencies: fill it with `pip wheel`")
    return {path.name: path.read_bytes() for path in paths}


def _record_digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()


def _zip(files: Mapping[str, bytes], compression: int) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for path, data in sorted(files.items()):
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100755 if ".data/scripts/" in path else 0o100644) << 16
            archive.writestr(entry, data, compression)
    return buffer.getvalue()
