"""Lets a container's processes use project files that only their owner can access. All functions block, and raise OSError.

Files from macOS and Windows have no owner, and a container that starts as root does not declare the user that it switches to. Such files
go to the image's application account. Opening them to everyone is the last resort, because PostgreSQL, MongoDB and Traefik reject a key
that others can read.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from common.project_paths import CONTENT_NAME
from worker.runtime.syscalls import open_directory, open_without_symlinks
from worker.runtime.users import list_users
from worker.volumes.project_content import ROOT, Owner, change_owner
from worker.volumes.project_record import DeliveryRecord, read_record, write_record
from worker.volumes.project_tree import ProjectTree, find_status

NOBODY = Owner(65534, 65534)
_WEB_ACCOUNT = "www-data"  # every Debian image has it
# The accounts that distributions and their system packages create.
_SYSTEM_ACCOUNTS = frozenset(
    {
        *("adm", "at", "backup", "bin", "cron", "cyrus", "daemon", "dbus", "ftp", "games", "gnats", "guest", "halt"),
        *("irc", "list", "lp", "mail", "man", "messagebus", "news", "nobody", "ntp", "operator", "polkitd"),
        *("postmaster", "proxy", "shutdown", "smmsp", "squid", "sshd", "sync", "sys", "tss", "ubuntu", "uucp"),
        *("vpopmail", "xfs", "_apt", _WEB_ACCOUNT),
    }
)
# OpenSSH, cron, sudo and logrotate reject their files unless root owns them.
_ROOT_ONLY_PREFIXES = ("/root/", "/etc/ssh/", "/etc/cron", "/var/spool/cron/", "/etc/sudoers", "/etc/logrotate")


def find_application_accounts(rootfs: Path) -> list[Owner]:
    """Return the accounts that the image's processes may switch to, the newest last."""
    users = [user for user in list_users(rootfs) if user.uid != ROOT.uid and not user.name.startswith("systemd-")]
    added = [user for user in users if user.name not in _SYSTEM_ACCOUNTS]
    chosen = added or [user for user in users if user.name == _WEB_ACCOUNT]
    return [Owner(user.uid, user.gid) for user in chosen] or [NOBODY]


def is_root_only_target(target: str) -> bool:
    return f"{target}/".startswith(_ROOT_ONLY_PREFIXES)


def grant_image_access(image_root: Path, accounts: Sequence[Owner]) -> None:
    """Let the accounts read the files that others cannot, such as keys. This changes only the container's own layer."""
    paths = [image_root / CONTENT_NAME]
    while paths:
        path = paths.pop()
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode):
            paths += path.iterdir()
        if stat.S_ISLNK(mode) or not _is_private(mode):
            continue
        os.chown(path, *accounts[-1], follow_symlinks=False)
        if len(accounts) > 1:
            path.chmod(_readable_by_all(mode))


def grant_volume_access(volume: Path, accounts: Sequence[Owner], *, is_writer: bool) -> None:
    """Let the accounts use a volume's files if those came without owners. Without `accounts`, they belong to root from now on.

    The first writer's account takes the place of the checkout's owner, so a container with a `user` can still receive the files.
    """
    with open_directory(volume) as root:
        record = read_record(root)
        status = find_status(root, CONTENT_NAME)
        if record.has_owners or record.is_root_only or status is None:
            return
        if not accounts:
            if record.checkout_uid:
                change_owner(root, {*record.files.written, *record.files.offered}, record.checkout_uid, ROOT)
            write_record(root, record._replace(checkout_uid=ROOT.uid, is_root_only=True))
            return

        uid = status.st_uid
        account = accounts[-1]
        is_unclaimed = uid == ROOT.uid or uid == record.checkout_uid == NOBODY.uid
        if is_writer and is_unclaimed and uid != account.uid:
            write_record(root, record._replace(checkout_uid=account.uid))
            change_owner(root, {*record.files.written, *record.files.offered}, uid, account)
            uid = account.uid
        elif uid not in (ROOT.uid, record.checkout_uid):
            return  # a container's user or the application has taken the files

        if any(other.uid not in (uid, NOBODY.uid) for other in accounts):
            _share_private_files(root, record, uid)


def _share_private_files(root: int, record: DeliveryRecord, uid: int) -> None:
    """Let everyone read the delivered files of `uid` that are unchanged. An empty file is a placeholder for data."""
    tree = ProjectTree(root)
    for name, entry in record.files.written.items():
        if entry.size and _is_private(entry.mode) and tree.has_content(name, entry):
            with suppress(OSError), open(open_without_symlinks(root, name, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
                if os.fstat(file.fileno()).st_uid == uid:
                    os.fchmod(file.fileno(), _readable_by_all(entry.mode))


def _is_private(mode: int) -> bool:
    return bool(_owner_read_access(mode) & ~mode)


def _readable_by_all(mode: int) -> int:
    access = _owner_read_access(mode)
    return stat.S_IMODE(mode) | access << 3 | access


def _owner_read_access(mode: int) -> int:
    """Return the owner's read and execute bits, in the position of those for other users."""
    return mode >> 6 & 0o5
