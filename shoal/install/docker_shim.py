"""Provides a `docker` executable on hosts that have none, for install scripts and for `docker -H ssh://…` on other machines.

The working shim runs Shoal's client. The refusing one only serves `docker system dial-stdio`. An existing host keeps that one until an
admin asks, because a forgotten cron job such as `docker system prune` must not start to act on Shoal after an upgrade.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from worker.host.docker_command import CLIENT_FLAG, SHIM_HEADER, SHIM_PATH, is_shim, is_working_shim

SHIM_FILE = Path("/", SHIM_PATH)
PACKAGED_CLIENTS = ("/usr/bin/docker", "/snap/bin/docker")  # the shim runs these instead of hiding them
_SHARED_START = f"""\
for docker in {" ".join(PACKAGED_CLIENTS)}; do # installed later, and hidden by this file
    [ -x "$docker" ] && ! [ "$docker" -ef "$0" ] && exec "$docker" "$@"
done
case "$*" in
*"system dial-stdio") exec shoal "$@" ;;
esac
"""
_RUN_CLIENT = f"""\
exec "$(command -v shoal || echo /usr/local/bin/shoal)" {CLIENT_FLAG} "$@"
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


def find_packaged_client() -> str:
    """Return the path of the client that the shim runs instead of Shoal's, or ""."""
    clients = (path for path in PACKAGED_CLIENTS if os.access(path, os.X_OK))
    return next((path for path in clients if not is_shim(Path(path))), "")


def is_shim_installed() -> bool:
    return is_shim(SHIM_FILE)


def is_shim_working() -> bool:
    return is_working_shim(SHIM_FILE)


def is_shim_current(*, runs_client: bool) -> bool:
    return is_shim_installed() and SHIM_FILE.read_bytes() == _render_shim(runs_client=runs_client).encode()


def install_shim(*, runs_client: bool = True) -> None:
    SHIM_FILE.parent.mkdir(parents=True, exist_ok=True)
    temporary = SHIM_FILE.with_name(".docker.shoal")
    temporary.write_text(_render_shim(runs_client=runs_client))
    temporary.chmod(0o755)
    temporary.rename(SHIM_FILE)


def _render_shim(*, runs_client: bool) -> str:
    return SHIM_HEADER + _SHARED_START + (_RUN_CLIENT if runs_client else _REFUSE)
