"""Assembles stand-ins for Docker Hub's nginx, postgres and python images from Debian's programs.

Each has the paths, user, `VOLUME`, stop signal and entrypoint behavior that a compose file relies on, but Debian's version of the
program. The python image installs packages from wheels that it contains, because lab hosts cannot reach PyPI.
"""

import io
import os
import platform
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

from examples.lab.host import REPO
from examples.lab.processes import run
from tests.harness.images import PATH, archive, busybox_layer, layer

_NGINX_FILES = REPO / ".venv/nginx"
_DOWNLOAD_TIMEOUT = 900  # seconds
_UNNEEDED_FILES = re.compile(r"/(bitcode|llvmjit[^/]*|man|test|config-3[^/]*|EXTERNALLY-MANAGED)(/|$)")

_POSTGRES_DATA = "/var/lib/postgresql/data"
_POSTGRES_ENTRYPOINT = b"""#!/bin/sh
set -eu
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA"
    chown -R postgres:postgres "$PGDATA" /var/run/postgresql
    chmod 700 "$PGDATA"
    exec /usr/bin/setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --pwfile /tmp/password --auth-local trust --encoding UTF8 --locale C
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
    pg_ctl start --options "-c listen_addresses="
    createdb "$POSTGRES_DB"
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || psql --set ON_ERROR_STOP=1 --file "$script" "$POSTGRES_DB"
    done
    pg_ctl stop
fi
exec "$@"
"""


def postgres_programs() -> Path:
    """Return the directory of this machine's PostgreSQL programs."""
    directories = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    assert directories, "PostgreSQL is missing: run `packaging/setup databases`"
    return directories[-1]


def postgres_image() -> bytes:
    programs = postgres_programs()
    paths = [programs.parent, Path("/usr/share/postgresql"), Path("/usr/share/zoneinfo")]
    return _postgres_image(programs, paths, _POSTGRES_DATA, _POSTGRES_DATA)


def postgres_18_image(prefix: Path) -> bytes:
    """Return an image of the conda environment `prefix`, with the volume layout that version 18 introduced."""
    names = ("postgres", "initdb", "pg_ctl", "pg_isready", "pg_dump", "pg_dumpall", "pg_restore", "psql", "createdb")
    paths = [*(prefix / "bin" / name for name in names), prefix / "share"]
    paths += [prefix / "lib/plpgsql.so", prefix / "lib/dict_snowball.so"]
    return _postgres_image(prefix / "bin", paths, "/var/lib/postgresql", "/var/lib/postgresql/18/docker")


def _postgres_image(programs: Path, paths: list[Path], volume: str, data: str) -> bytes:
    paths = [*paths, Path("/usr/bin/setpriv")]
    directories = ["var/lib", "var/lib/postgresql", volume.lstrip("/"), "var/run", "var/run/postgresql"]
    files = {
        **dict.fromkeys([*directories, "docker-entrypoint-initdb.d"]),
        "etc/passwd": b"root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n",
        "etc/group": b"root:x:0:\npostgres:x:999:\n",
        "bin/docker-entrypoint.sh": _POSTGRES_ENTRYPOINT,
    }
    config = {
        "Env": [f"{PATH}:{programs}", f"PGDATA={data}"],
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": ["postgres"],
        "Volumes": {volume: {}},
        "ExposedPorts": {"5432/tcp": {}},
        "StopSignal": "SIGINT",
    }
    modes = {volume.lstrip("/"): 0o1777, "var/run/postgresql": 0o3777}  # so that the server can start as any user
    return archive([busybox_layer(), _host_layer(paths), layer(files, modes=modes)], [], config)


def nginx_image() -> bytes:
    program = _NGINX_FILES / "usr/sbin/nginx"
    if not program.exists():  # installing the package would start a server on this machine
        release = platform.freedesktop_os_release()["VERSION_CODENAME"]
        run(str(REPO / "packaging/unpack"), release, str(_NGINX_FILES), "nginx", timeout=_DOWNLOAD_TIMEOUT)

    files = {
        **dict.fromkeys(["etc/nginx", "run", "var/lib", "var/lib/nginx", "var/log", "var/log/nginx"]),
        "var/log/nginx/access.log": "/dev/stdout",
        "var/log/nginx/error.log": "/dev/stderr",
        "bin/nginx": program.read_bytes(),
    }
    config = {"Cmd": ["nginx", "-g", "daemon off;"], "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGQUIT"}
    return archive([busybox_layer(), _host_layer(_shared_libraries([program])), layer(files)], [], config)


def python_image(requirements: Path) -> bytes:
    """Return an image in which `pip install` finds the packages of this requirements file."""
    program = Path("/usr/bin/python3").resolve()
    with TemporaryDirectory() as directory:
        download = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary=:all:", f"--dest={directory}"]
        run("env", "--unset=SSL_CERT_FILE", *download, "pip", "-r", str(requirements), timeout=_DOWNLOAD_TIMEOUT)
        wheels = {f"wheels/{wheel.name}": wheel.read_bytes() for wheel in Path(directory).iterdir()}

    files = {
        "wheels": None,
        **wheels,
        "etc/pip.conf": b"[global]\nno-index = yes\nfind-links = /wheels\ncompile = no\n",
        "bin/python": str(program),
        "bin/pip": f'#!/bin/sh\nexec {program} "$(echo /wheels/pip-*.whl)/pip" "$@"\n'.encode(),
    }
    # Binary wheels and threads load libraries that ldd does not list.
    installed = run("dpkg", "--listfiles", "libc6", "libgcc-s1").split()
    libc = [Path(line) for line in installed if re.search(r"-gnu/lib[^/]*$", line)]
    paths = [program, Path("/usr/lib", program.name), Path("/usr/share/zoneinfo"), *libc]
    return archive([busybox_layer(), _host_layer(paths), layer(files)], [], {"Cmd": ["python"]})


def _host_layer(paths: Iterable[Path]) -> bytes:
    """Return a layer with these files and directories of this machine, and the libraries that they need."""
    found = [file for path in paths for file in (path, *path.rglob("*"))]
    files = {file for file in found if file.is_file() and not _UNNEEDED_FILES.search(str(file))}
    binaries = [file for file in files if file.suffix == ".so" or file.parent.name == "bin"]
    files |= _shared_libraries(binaries)

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", dereference=True) as tar:
        for file in sorted(files):
            tar.add(file)
    return buffer.getvalue()


def _shared_libraries(binaries: Iterable[Path]) -> set[Path]:
    listing = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False).stdout
    return {Path(os.path.normpath(path)) for path in re.findall(r"(/\S+) \(0x", listing)}
