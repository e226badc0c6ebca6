"""Saves a downloaded archive under a temporary name, so that its files appear only once all of them are complete.

The destination follows the rules of `cp` (paths.py). But a backup is older than what it would replace, so the only thing that is
overwritten is a regular file that the user names as the destination.
"""

from __future__ import annotations

import os
import shutil
import stat
import tarfile
from collections.abc import Iterator
from contextlib import suppress

from cli.api.errors import CliError
from cli.copy.paths import CopyDestination, PathExistence, resolve_copy_destination
from cli.copy.unpack import extract_tar


def save_download(chunks: Iterator[bytes], source: str, is_dir: bool, target: str) -> str:
    """Extract an archive of `source` to `target`, and return the resulting path. Raises CliError."""
    kind = PathExistence(os.path.exists(target), os.path.isdir(target))
    dest = resolve_copy_destination(source, is_dir, target, kind)
    path = os.path.normpath(os.path.join(dest.directory, dest.name))
    replaces_named_file = os.path.isfile(target) and not os.path.islink(target)

    def check_member(member: tarfile.TarInfo) -> bool:
        """Fail before the download if the root exists. If only its contents are copied, check each of its entries instead."""
        inner = member.name.partition("/")[2]
        if not dest.name and inner and "/" not in inner:
            _require_absent(os.path.join(path, inner))
        if dest.name and not inner and not replaces_named_file:
            _require_absent(path)
        return True

    partial = CopyDestination(dest.directory, f".shoal-partial-{os.urandom(8).hex()}")
    partial_path = os.path.join(*partial)
    try:
        extract_tar(chunks, partial, select=check_member)
        for _ in chunks:  # raises if the download has failed
            pass
        if dest.name:
            os.replace(partial_path, path)
        else:
            _move_contents(partial_path, path)
    except OSError as error:
        raise CliError(f"cannot write {path}: {error.strerror or error}") from None
    except CliError as error:
        raise CliError(str(error).replace(partial_path, path).replace(partial.name, dest.name or ".")) from None
    finally:
        shutil.rmtree(partial_path, ignore_errors=True)
        with suppress(OSError):
            os.unlink(partial_path)
    return path


def _require_absent(path: str) -> None:
    if os.path.lexists(path):
        raise CliError(f"{path} already exists: remove it, or choose another destination")


def _move_contents(source: str, target: str) -> None:
    os.chmod(source, stat.S_IRWXU)
    for name in os.listdir(source):
        old_path = os.path.join(source, name)
        new_path = os.path.join(target, name)
        mode = os.lstat(old_path).st_mode
        is_read_only_directory = stat.S_ISDIR(mode) and not mode & stat.S_IWUSR
        if is_read_only_directory:  # it could not get another parent
            os.chmod(old_path, stat.S_IRWXU)
        os.rename(old_path, new_path)
        if is_read_only_directory:
            os.chmod(new_path, stat.S_IMODE(mode))
