"""Provides a `docker` executable on hosts that have none, for install scripts and for `docker -H ssh://…` on other machines.

The working shim runs Shoal's client. The refusing one only serves `docker system dial-stdio`. An existing host keeps that one until an
admin asks, because a forgotten cron job such as `docker system prune` must not start to act on Shoal after an upgrade.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

SHIM_FILE = Path("/usr/local/bin/docker")
# Every release recognizes its shim by this text.
_HEADER = "#!/bin/sh\n# Written by `shoald setup` for `docker -H ssh://...`. Removed by `shoald setup --remove`.\n"
_SHARED_START = """\
for docker in /usr/bin/docker /snap/bin/docker; do # installed later, and hidden by this file
    [ -x "$docker" ] && ! [ "$docker" -ef "$0" ] && exec "$docker" "$@"
done
case "$*" in
*"system dial-stdio") exec shoal "$@" ;;
esac
"""
_CLIENT_FLAG = "--as-docker"
_RUN_CLIENT = f"""\
exec "$(command -v shoal || echo /usr/local/bin/shoal)" {_CLIENT_FLAG} "$@"
"""
_REFUSE = """\
echo "docker is not installed on this host: use shoal, which accepts the same commands" >&2
echo "To make docker run Shoal's client, run as root: shoald setup --docker-command --yes" >&2
exit 127
"""


def has_other_docker() -> bool:
    """Return whether the host's `docker` is not the shim."""
    if is_shim_installed():
        return False
    return shutil.which("docker") is not None or os.path.lexists(SHIM_FILE)


def is_shim_installed() -> bool:
    try:
        with SHIM_FILE.open("rb") as file:
            return file.read(len(_HEADER)) == _HEADER.encode()
    except OSError:
        return False


def is_shim_working() -> bool:
    return is_shim_installed() and _CLIENT_FLAG.encode() in SHIM_FILE.read_bytes()


def is_shim_current(*, runs_client: bool) -> bool:
    return is_shim_installed() and SHIM_FILE.read_bytes() == _render_shim(runs_client=runs_client).encode()


def install_shim(*, runs_client: bool = True) -> None:
    SHIM_FILE.parent.mkdir(parents=True, exist_ok=True)
    temporary = SHIM_FILE.with_name(".docker.shoal")
    temporary.write_text(_render_shim(runs_client=runs_client))
    temporary.chmod(0o755)
    temporary.rename(SHIM_FILE)


def _render_shim(*, runs_client: bool) -> str:
    return _HEADER + _SHARED_START + (_RUN_CLIENT if runs_client else _REFUSE)
