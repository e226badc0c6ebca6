"""Runs commands without the machine's root, in a private mount namespace that leaves the machine's users and files unchanged."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness.daemon import REPO
from tests.harness.wait import until
from worker.runtime.cgroups import Cgroup, CgroupHierarchies, cgroup_hierarchies

USER_ID = 65534  # nobody
FIRST_SUBORDINATE_ID = 200_000
_PREPARE_SESSION = """
barrier=$1 repo=$2 cgroup=$3 ranges=$4 user=$5
shift 5
umount --recursive /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
echo 0 >"/sys/fs/cgroup/$cgroup/cgroup.procs"

mount -t tmpfs -o mode=755 files /mnt
mkdir /mnt/etc /mnt/work /mnt/repo
mount --bind "$repo" /mnt/repo
echo "$ranges" | tee /mnt/etc/subuid >/mnt/etc/subgid
mount -t overlay -o lowerdir=/etc,upperdir=/mnt/etc,workdir=/mnt/work etc /etc
if [ -n "$barrier" ]; then
    mount -t tmpfs -o mode=755 barrier "$barrier"
    mkdir -p "$repo"
    mount --bind /mnt/repo "$repo"
fi
cd "$repo"
exec setpriv --reuid "$user" --regid "$user" --clear-groups env HOME=/nonexistent "$@"
"""


@contextmanager
def user_session(*, has_subordinate_ids: bool = True) -> Iterator[list[str]]:
    """Yield a command prefix for an ordinary user with a delegated cgroup v2. On exit, kill the user's processes."""
    mount = cgroup_hierarchies().v2
    assert mount is not None, "cgroup v2 is not mounted"
    name = f"shoal-session-{os.urandom(3).hex()}"
    directory = mount / name
    directory.mkdir()
    for path in (directory, *directory.iterdir()):
        os.chown(path, USER_ID, USER_ID)

    ranges = f"{USER_ID}:{FIRST_SUBORDINATE_ID}:65536" if has_subordinate_ids else ""
    arguments = [_find_private_ancestor(REPO), str(REPO), name, ranges, str(USER_ID)]
    try:
        yield ["unshare", "--mount", "sh", "-ec", _PREPARE_SESSION, "sh", *arguments]
        assert [path.name for path in directory.iterdir() if path.is_dir()] == []
    finally:
        (directory / "cgroup.kill").write_text("1")
        until(Cgroup(name, CgroupHierarchies({}, mount)).try_remove, "the session's cgroup is removed")


def _find_private_ancestor(path: Path) -> str:
    """Return the outermost directory that keeps other users from `path`, such as /root, or ""."""
    return next((str(parent) for parent in reversed(path.parents) if not parent.stat().st_mode & stat.S_IXOTH), "")
