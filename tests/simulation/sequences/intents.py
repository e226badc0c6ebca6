"""Predicts the harms that a stack's user intends, and therefore passes with --yes. Any other stop is a violation."""

from collections.abc import Sequence

from tests.simulation.sequences.checks import container_of
from tests.simulation.sequences.project import Project

NEW_VOLUME = "which is new and empty"
RESET_VALUES = "would reset the stored values"
_EXTRA_TARGET = "/extra"


class Intents:
    """Remembers the storage that each service last had, also across `down`."""

    def __init__(self) -> None:
        self._volumes: dict[str, str] = {}  # by role
        self._extra_source: str | None = None  # of the worker

    def observe(self, deployed: dict[str, dict]) -> None:
        for role, service in deployed.items():
            template = service["Spec"]["TaskTemplate"]
            if volume := container_of(template).volume:
                self._volumes[role] = volume
            for mount in template["ContainerSpec"].get("Mounts") or ():
                if mount["Target"] == _EXTRA_TARGET:
                    self._extra_source = mount.get("Source", "")

    def find_harm(self, arguments: Sequence[str], file: Project) -> str:
        """Return a part of the stop that the command is allowed to get, or ""."""
        if arguments[0] == "rollback" and "--to" not in arguments:
            return RESET_VALUES
        is_deploy = arguments[0] == "up" or arguments[1:2] in (("sync",), ("run",), ("create",))
        return NEW_VOLUME if is_deploy and self.replaces_storage(file) else ""

    def replaces_storage(self, file: Project) -> bool:
        for role in file.names:
            volume = file.container(role).volume
            if volume and self._volumes.get(role, volume) != volume:
                return True

        sources = {"anonymous": "", "database": f"{file.stack}_{file.volume}"}
        if "worker" not in file.names or file.storage not in sources:
            return False
        return self._extra_source not in (None, sources[file.storage])
