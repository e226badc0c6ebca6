"""Defines what is stored for a container: its record (the request with defaults applied) and its runtime state.

Both are immutable and saved by worker/engine/container/store.py. A Container holds the current ones.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.container import ContainerConfig, EndpointSettings, HostConfig
from common.model.task import FailedForks, MemoryKills


class MountPoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Describes one parsed mount. `type` is bind, volume, tmpfs or image.

    `source` is a bind's host path or an image ID, and `name` is a volume name or the image reference as given. `anonymous` marks a
    volume that `docker rm -v` removes. `options` are tmpfs options (mode=, size=, …). `mode` is the third field of `-v`, as inspect
    shows it. `create_source` creates a missing bind source (`-v`), and `from_mounts` marks entries of HostConfig.Mounts (`--mount`).
    """

    type: str
    destination: str
    source: str = ""
    name: str = ""
    driver: str = ""
    mode: str = ""
    rw: bool = True
    propagation: str = ""
    recursive: bool = True
    recursive_read_only: str = ""  # "", "off" or "force"
    anonymous: bool = False
    copy: bool = True
    subpath: str = ""
    options: tuple[str, ...] = ()
    labels: dict[str, str] = {}
    driver_options: dict[str, str] = {}
    create_source: bool = False
    from_mounts: bool = False


class ContainerRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a container's configuration.

    `image` is the reference as given, and `endpoints` are the requested settings by network name. `files` are a task's secrets and
    configs, mounted like `mounts` but hidden from the API. The SELinux labels are "" if SELinux is not in use.
    """

    id: str
    name: str
    created: datetime
    image: str
    image_id: str
    config: ContainerConfig
    host: HostConfig
    endpoints: dict[str, EndpointSettings] = {}
    mounts: tuple[MountPoint, ...] = ()
    files: tuple[MountPoint, ...] = ()
    process_label: str = ""
    mount_label: str = ""
    has_startup_probes: bool = False  # see worker/engine/lifecycle/startup_probes.py
    has_default_log_limits: bool = False  # false for the containers of 0.8.0 and earlier, whose logs must not be cut

    @property
    def delivery_root(self) -> str:
        """The ID of the root file system from which a project's files are copied into the container's volumes."""
        return f"{self.id}.files"

    @property
    def image_mounts(self) -> dict[str, MountPoint]:
        """Return the image mounts, keyed by the name of their root file system in the image store."""
        return {f"{self.id}.{number}": point for number, point in enumerate(self.mounts) if point.type == "image"}

    @property
    def command(self) -> list[str]:
        return [*_as_list(self.config.entrypoint), *_as_list(self.config.cmd)]


class HealthProbeResult(msgspec.Struct, frozen=True):
    """Holds the result of one health probe. `output` is truncated to 4096 bytes."""

    start: datetime
    end: datetime
    exit_code: int
    output: str


class ContainerHealth(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a container's health. `status` is starting, healthy or unhealthy, and `log` has the last five results.

    `last_output` comes from the last probe before a stop was requested, since stopping makes probes fail.
    """

    status: str = "starting"
    failing_streak: int = 0
    log: tuple[HealthProbeResult, ...] = ()
    last_output: str = msgspec.field(name="said", default="")


class ContainerState(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a container's runtime state. `status` is created, running, paused, restarting, removing, exited or dead.

    `starting` is saved while a start is in progress, so that a restarted daemon can roll it back.
    """

    status: str = "created"
    starting: bool = False
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = False
    memory_kills: MemoryKills | None = None
    failed_forks: FailedForks | None = None
    started_at: datetime | None = None
    finished_at: datetime | None = None
    restart_count: int = 0
    manually_stopped: bool = False
    stopped_by_daemon: bool = False  # the manual stop was the daemon's own decision, not a user's
    was_killed: bool = False  # its stop grace period expired
    is_held: bool = False  # the manual stop was `docker stop`, not a kill or a part of a restart
    stopped_by_shutdown: bool = False
    has_input_ended: bool = False  # see `stopping.end_input`
    monitor_lost: bool = False  # see ExitStatus
    exit_unknown: bool = False  # as after a power failure; applications exit with 255 too
    health: ContainerHealth | None = None

    @property
    def reported_health(self) -> ContainerHealth | None:
        """Return the health that the API shows. A stopped or paused container is not probed and counts as unhealthy."""
        if self.health is None or self.status == "running":
            return self.health
        return msgspec.structs.replace(self.health, status="unhealthy")


def _as_list(value: list[str] | str | None) -> list[str]:
    return [value] if isinstance(value, str) else list(value or ())
