"""Defines the base images, and the versions that each file of a project can have."""

import gzip
import io
import lzma
import tarfile
from typing import NamedTuple

from tests.harness.images import BUSYBOX, PATH, archive


class File(NamedTuple):
    kind: bytes = tarfile.REGTYPE
    mode: int = 0o644
    owner: tuple[int, int] = (0, 0)
    content: bytes = b""
    link: str = ""


def regular(content: bytes, mode: int = 0o644, owner: tuple[int, int] = (0, 0)) -> File:
    return File(tarfile.REGTYPE, mode, owner, content)


def directory(mode: int = 0o755, owner: tuple[int, int] = (0, 0)) -> File:
    return File(tarfile.DIRTYPE, mode, owner)


def symlink(target: str) -> File:
    return File(tarfile.SYMTYPE, 0o777, link=target)


def pack(files: dict[str, File]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, file in files.items():
            member = tarfile.TarInfo(name)
            member.type = file.kind
            member.mode = file.mode
            member.uid, member.gid = file.owner
            member.size = len(file.content)
            member.linkname = file.link
            tar.addfile(member, io.BytesIO(file.content))
    return buffer.getvalue()


def _list_versions(name: bytes) -> list[File]:
    """Return versions of equal size, which differ from the first in content, mode or owner."""
    first = regular(name + b" 1\n")
    return [
        first,
        regular(name + b" 2\n"),
        regular(name + b" 3\n"),
        first._replace(mode=0o4755),
        first._replace(mode=0o600),
        first._replace(owner=(7, 8)),
    ]


_ARCHIVES = [
    pack({"./": directory(0o700, (7, 8)), "./page": regular(b"page 1\n", 0o640, (7, 8))}),
    pack({"implied/parent/page": regular(b"page 2\n", 0o2755, (7, 8))}),
    pack(
        {
            "pkg": directory(0o2775, (7, 8)),
            "pkg/page": regular(b"page 3\n", owner=(7, 8)),
            "pkg/hard": File(tarfile.LNKTYPE, owner=(7, 8), link="pkg/page"),
            "pkg/soft": symlink("page"),
        }
    ),
]
_GZIP_ARCHIVES = [regular(gzip.compress(data, mtime=0)) for data in _ARCHIVES]
_IGNORE_RULES = (
    b"**/*.log",
    b"src/vendor\n!src/vendor/kept",
    b"/src/.env\n# comment\npackage-*",
    b"Dockerfile\n.docker*",
)

SECRET_FILE = "token"
PINNED_DOWNLOAD = b"pinned\n"
# None means that the file is absent. Parents come first.
# No edit changes only the group's write permission, or the mode of an excluded directory, because `up` ignores those.
FILE_VERSIONS: dict[str, list[File | None]] = {
    SECRET_FILE: [regular(b"first"), regular(b"second")],
    "context": [directory()],
    "context/.dockerignore": [None, None, *map(regular, _IGNORE_RULES)],
    "context/notes": [*_list_versions(b"notes"), regular(b"")],
    "context/two words": [*_list_versions(b"words")],
    "context/package.json": [*_list_versions(b"package")],
    "context/package-lock.json": [None, *_list_versions(b"lock")],
    "context/src": [directory(), directory(0o771), directory(0o755, (7, 8))],
    "context/src/.env": [None, *_list_versions(b"env")],
    "context/src/main": [*_list_versions(b"main")],
    "context/src/entry": [None, directory(0o700), regular(b"entry"), *map(symlink, ("main", "../notes", "/nowhere"))],
    "context/src/lib": [directory(), directory(0o2775), directory(0o751, (7, 8))],
    "context/src/lib/util": [*_list_versions(b"util")],
    "context/src/lib/debug.log": [None, *_list_versions(b"log")],
    "context/src/vendor": [directory(0o751)],
    "context/src/vendor/kept": [regular(b"kept\n")],
    "context/file-link": [*map(symlink, ("notes", "src/main", "/package.json", "../notes"))],
    "context/dir-link": [*map(symlink, ("src", "src/lib", "/src"))],
    "context/site.tar": [*map(regular, _ARCHIVES), regular(lzma.compress(_ARCHIVES[2], preset=0))],
    "context/site.tgz": [*_GZIP_ARCHIVES, regular(gzip.compress(b"not an archive", mtime=0))],
    "extra": [directory()],
    "extra/out": [directory(), directory(0o771)],
    "extra/out/asset": [*_list_versions(b"asset")],
    "downloads": [directory()],
    "downloads/script": [regular(b"script 1\n"), regular(b"script 2\n")],
    "downloads/tool.tgz": [*_GZIP_ARCHIVES],
    "downloads/pinned": [regular(PINNED_DOWNLOAD)],
}

RUN_MARKER = "tmp/run-marker"  # changes whenever a RUN with a mount is executed
# Records what a RUN sees, except for the values of secrets and the contents of caches. The umask lets other users rewrite files.
_PROBE = f"""#!/bin/sh
exec 2>/dev/null
umask 0
read id </proc/sys/kernel/random/uuid
echo $id >/{RUN_MARKER}
stat -c '%F %a %u:%g' "$2"
case $1 in
bind) find "$2" -exec stat -c '%N %a %u:%g' {{}} + -type f -exec md5sum {{}} + | sort; touch "$2" && echo writable;;
cache) echo $id >"$2/$id" && echo writable; grep -qs " $2 " /proc/mounts || rm -f "$2/$id";;
tmpfs) echo 'echo executable' >"$2/run" && chmod +x "$2/run" && "$2/run";;
secret) echo "${{TOKEN:+set}}"; stat -c '%n %a %u:%g' /run/secrets/*;;
ssh) echo "$SSH_AUTH_SOCK";;
esac
exit 0
"""
_APPLETS = ("cat", "chmod", "chown", "find", "grep", "id", "ln", "md5sum", "mkdir", "mv", "rm", "sh", "sort", "stat")


def create_base_archives() -> list[bytes]:
    """Return localhost/base, and localhost/configured with inherited settings and a trigger."""
    files = {name: directory() for name in ("bin", "dev", "etc", "mnt", "proc", "run", "sys")}
    files |= {f"bin/{name}": symlink("busybox") for name in (*_APPLETS, "touch")}
    files |= {f"etc/{name}": regular(b"") for name in ("hostname", "hosts", "resolv.conf")}
    files |= {
        "bin/busybox": regular(BUSYBOX.read_bytes(), 0o755),
        "bin/probe": regular(_PROBE.encode(), 0o755),
        "etc/passwd": regular(b"root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/srv:/bin/sh\n"),
        "etc/group": regular(b"root:x:0:\nstaff:x:50:app\napp:x:1001:\n"),
        "etc/motd": regular(b"motd\n", 0o640, (1000, 50)),
        "etc/motd-link": symlink("motd"),
        "out": directory(0o777),
        "out/asset": regular(b"base\n", 0o664, (1000, 50)),
        "srv": directory(0o775, (1000, 50)),
        "srv/old": regular(b"old\n"),
        "srv-link": symlink("/srv"),
        "tmp": directory(0o777),
    }
    layers = [pack(files)]
    config = {
        "Cmd": ["inherited"],
        "Env": [PATH, "MODE=inherited"],
        "Labels": {"origin": "base"},
        "OnBuild": ["COPY notes /out/trigger"],
        "WorkingDir": "/srv",
    }
    return [archive(layers, ["localhost/base:latest"]), archive(layers, ["localhost/configured:latest"], config)]
