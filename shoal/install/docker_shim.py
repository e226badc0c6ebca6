"""Provides a `docker` executable on hosts that have none, because `docker -H ssh://…` runs `docker system dial-stdio` there."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

SHIM_FILE = Path("/usr/local/bin/docker")
_HEADER = "#!/bin/sh\n# Written by `shoald setup` for `docker -H ssh://...`. Removed by `shoald setup --remove`.\n"
_BODY = """\
for docker in /usr/bin/docker /snap/bin/docker; do # installed later, and hidden by this file
    [ -x "$docker" ] && ! [ "$docker" -ef "$0" ] && exec "$docker" "$@"
done
case "$*" in
*"system dial-stdio") exec shoal "$@" ;;
esac
echo "docker is not installed on this host: use shoal, which accepts the same commands" >&2
exit 127
"""


def is_docker_missing() -> bool:
    return shutil.which("docker") is None and not os.path.lexists(SHIM_FILE)


def is_shim_installed() -> bool:
    try:
        with SHIM_FILE.open("rb") as file:
            return file.read(len(_HEADER)) == _HEADER.encode()
    except OSError:
        return False


def install_shim() -> None:
    SHIM_FILE.parent.mkdir(parents=True, exist_ok=True)
    temporary = SHIM_FILE.with_name(".docker.shoal")
    temporary.write_text(_HEADER + _BODY)
    temporary.chmod(0o755)
    temporary.rename(SHIM_FILE)
