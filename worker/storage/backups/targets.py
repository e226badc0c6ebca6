"""Stores backup targets: restic repositories with their keys and credentials.

Local targets are kept in a file that only root can read. Cluster targets are assigned by the managers and stay in memory; the
only thing persisted about them is that their repository was initialized.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument, NotFound, errors_of_field
from common.fs.durable import ensure_private_dir, write_file_atomically
from common.ids import check_name
from common.masking import mask_credentials
from common.model import Target
from common.model.target import NODES_PREFIX
from worker.storage.backups.inside import VOLUMES_ROOT

T = TypeVar("T")


class BackupTargetStore:
    """Resolves and stores targets. `assigned` holds the cluster targets that the managers sent to this node, by name."""

    def __init__(self, directory: Path) -> None:
        self.assigned: Mapping[str, Target] = {}
        self._directory = directory
        self._file = directory / "targets.json"
        self._initialized_file = directory / "begun.json"

    def list(self) -> Sequence[Target]:
        return sorted(self._read().values(), key=lambda target: target.name)

    def find(self, text: str) -> Target:
        """Resolve a name, directory or URL. An unknown directory or URL yields a new target. Raises NotFound or InvalidArgument."""
        if not text:
            raise InvalidArgument(
                "no backup target specified, and no backup schedule provides one: pass --to or --from"
            )
        if text in self.assigned:
            return self.resolve_cluster_target(self.assigned[text])
        targets = self._read()
        if text in targets:
            return targets[text]
        if "/" not in text and ":" not in text:
            raise NotFound(
                f"backup target {text!r} not found: run `shoal volume target ls` to list targets, or use an absolute path for a directory",
                ("target", text),
            )
        return _find_by_repository(targets, text) or Target(name=text, repository=validate_local_backup_repo(text))

    def find_repository_key(self, repository: str) -> str:
        existing = _find_by_repository(self._read(), repository)
        return existing.key if existing else ""

    def resolve_cluster_target(self, target: Target) -> Target:
        """Mark a target as a cluster target, and fill in whether this node has seen its repository initialized."""
        return replace(target, initialized=self._was_initialized_for_cluster(target.repository), shared=True)

    def was_initialized(self, repository: str) -> bool:
        """Return whether this node has ever opened the repository, through a local or a cluster target."""
        local = _find_by_repository(self._read(), repository)
        return bool(local and local.initialized) or self._was_initialized_for_cluster(repository)

    def _was_initialized_for_cluster(self, repository: str) -> bool:
        return _repository_digest(repository) in _read_json(self._initialized_file, set[str], set())

    def add(self, target: Target) -> Target:
        """Store a local target and return it. Raises Conflict or InvalidArgument.

        A target without a key inherits the key that is already stored for its repository, if any.
        """
        validate_backup_target(target)
        validate_local_backup_repo(target.repository)
        targets = self._read()
        if target.name in targets:
            raise Conflict(f"backup target {target.name} already exists: remove it first, or choose another name")
        existing = _find_by_repository(targets, target.repository)
        if existing is not None:
            target = replace(target, key=target.key or existing.key, initialized=existing.initialized)
            if existing.name == existing.repository:
                del targets[existing.name]
        self._write(targets | {target.name: target})
        return target

    def save(self, target: Target) -> None:
        if not target.shared:
            self._write(self._read() | {target.name: target})
        elif target.initialized:
            digests = _read_json(self._initialized_file, set[str], set())
            ensure_private_dir(self._directory)
            write_file_atomically(
                self._initialized_file, msgspec.json.encode(sorted(digests | {_repository_digest(target.repository)}))
            )

    def remove(self, name: str) -> None:
        """Remove a local target, leaving its repository intact. Raises NotFound."""
        targets = self._read()
        if name not in targets:
            raise NotFound(
                f"backup target {name!r} not found: run `shoal volume target ls` to list targets", ("target", name)
            )
        del targets[name]
        self._write(targets)

    def _read(self) -> dict[str, Target]:
        return _read_json(self._file, dict[str, Target], {})

    def _write(self, targets: dict[str, Target]) -> None:
        ensure_private_dir(self._directory)
        write_file_atomically(self._file, msgspec.json.encode(targets))


def _read_json(file: Path, kind: type[T], default: T) -> T:
    try:
        return msgspec.json.decode(file.read_bytes(), type=kind)
    except FileNotFoundError:
        return default


def _find_by_repository(targets: dict[str, Target], repository: str) -> Target | None:
    return next((target for target in targets.values() if target.repository == repository), None)


def _repository_digest(repository: str) -> str:
    """Identify a repository without revealing its URL, which may contain a password."""
    return hashlib.sha256(repository.encode()).hexdigest()[:32]


def validate_backup_target(target: Target) -> None:
    with errors_of_field("Name"):
        check_name("target", target.name)
    with errors_of_field("Repository"):
        validate_backup_repo(target.repository)


def validate_local_backup_repo(text: str) -> str:
    """Validate the repository of a local target, which cannot be cluster-hosted. Raises InvalidArgument."""
    if text.startswith(NODES_PREFIX):
        raise InvalidArgument(
            f"a repository on cluster nodes requires a named target: run `shoal volume target add NAME {text}` on a manager, then use NAME"
        )
    return validate_backup_repo(text)


def validate_backup_repo(text: str) -> str:
    if text.startswith(("http://", "https://")):
        url = mask_credentials(text)
        raise InvalidArgument(
            f"invalid backup location {url!r}: write s3:{url} for an S3 bucket, or rest:{url} for a REST server"
        )
    if not text.startswith("/") and not text.partition(":")[2]:
        raise InvalidArgument(
            f"invalid backup location {text!r}: use an absolute path, or a URL that starts with s3:, sftp: or rest:"
        )
    if text.startswith("-") or "\0" in text or f"{text}/".startswith(f"{VOLUMES_ROOT}/"):
        raise InvalidArgument(
            f"invalid backup location {text!r}: it must not start with '-', contain a NUL byte or be under {VOLUMES_ROOT}"
        )
    return text


def generate_backup_repo_key() -> str:
    return secrets.token_urlsafe(32)
