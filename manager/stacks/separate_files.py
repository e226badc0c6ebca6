"""Lets a rollback compare two revisions service by service, if services disagree about a secret or config in either of them.

Such a file gets a separate key for each service, KEY/SERVICE, while the rules for rotated values are applied. A service therefore
keeps its own current credential, and never gets that of another project.
"""

from __future__ import annotations

from common.model import Deployment
from manager.stacks.service_files import (
    FileUse,
    FileVersion,
    ServiceFiles,
    get_file_version,
    list_file_versions,
    with_file_version,
    without_file,
)


class SeparateFiles:
    """Provides `target` and `current` with separate keys, and joins these again in the result."""

    def __init__(
        self, target: Deployment, target_files: ServiceFiles, current: Deployment, current_files: ServiceFiles
    ) -> None:
        self._earlier = list_file_versions(target, target.project["services"]) | dict(target_files)
        self._mounted = list_file_versions(current, current.project["services"]) | dict(current_files)
        self._declared = current

        disputed = {use.where for use in (*target_files, *current_files)}
        self._uses = sorted(use for use in self._earlier if use.where in disputed)
        self.target = _separate(target, {use: self._earlier[use] for use in self._uses})

        latest = {use: version for use, version in self._mounted.items() if use.where in disputed}
        for use in self._uses:
            if use not in latest and (version := self._find_successor(use)):
                latest[use] = version
        self.current = _separate(current, latest)

    def _find_successor(self, removed: FileUse) -> FileVersion | None:
        """Return the current version of a service that shared the file with one that no longer uses it."""
        for use in self._uses:
            is_peer = use.where == removed.where and self._earlier[use].is_same(self._earlier[removed])
            if is_peer and use in self._mounted:
                return self._mounted[use]
        return None

    def join(self, separated: Deployment) -> tuple[Deployment, ServiceFiles]:
        """Return the deployment with its original keys, and each service's version of the files that had separate ones."""
        files = {use: get_file_version(separated, use.section, _separate_key(use)) for use in self._uses}
        joined = separated
        for use in files:
            joined = without_file(joined, use.section, _separate_key(use))
        for section, key in sorted({(use.section, use.key) for use in files}):
            versions = [version for use, version in files.items() if (use.section, use.key) == (section, key)]
            joined = with_file_version(joined, section, key, self._choose_declared(section, key, versions))
        return joined, files

    def _choose_declared(self, section: str, key: str, versions: list[FileVersion]) -> FileVersion:
        """Prefer the version that has the name in the cluster now, so that it is not replaced without need."""
        if key not in self._declared.project.get(section, {}):
            return versions[0]
        declared = get_file_version(self._declared, section, key)
        return next(filter(declared.is_same, versions), versions[0])

    def with_unchanged_files(self, separated: Deployment) -> Deployment:
        """Return the deployment with the current version of each file that its service has had since the target."""
        for use in self._uses:
            if use in self._mounted and self._mounted[use].is_same(self._earlier[use]):
                separated = with_file_version(separated, use.section, _separate_key(use), self._mounted[use])
        return separated

    def find_changed(self, files: ServiceFiles) -> set[str]:
        """Return the files, such as "secrets.NAME", whose content changes for a service."""
        kept = files.keys() & self._mounted.keys()
        return {use.where for use in kept if files[use].content != self._mounted[use].content}


def without_service_suffix(where: str) -> str:
    return where.partition("/")[0]


def _separate_key(use: FileUse) -> str:
    return f"{use.key}/{use.service}"


def _separate(deployment: Deployment, files: ServiceFiles) -> Deployment:
    for use, version in files.items():
        deployment = without_file(deployment, use.section, use.key)
        deployment = with_file_version(deployment, use.section, _separate_key(use), version)
    return deployment
