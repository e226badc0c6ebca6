"""Defines the types that containers and services share: mounts, health checks, ulimits and platforms."""

from __future__ import annotations

from typing import Any

from msgspec import field

from common.model.base import EngineSpec, Spec, Unsigned32


class Driver(Spec, frozen=True, kw_only=True):
    name: str = ""
    options: dict[str, str] = {}


class Platform(Spec, frozen=True, kw_only=True):
    architecture: str = ""
    os: str = ""


class HealthConfig(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    """Configures a health check. Durations are in nanoseconds, and 0 inherits the image's value.

    `test` is [] to inherit, ["NONE"] to disable, ["CMD", …] or ["CMD-SHELL", command].
    """

    test: list[str] = []
    interval: int = 0
    timeout: int = 0
    retries: int = 0
    start_period: int = 0
    start_interval: int = 0


class Ulimit(EngineSpec, frozen=True, kw_only=True):
    name: str
    soft: int = 0
    hard: int = 0


class BindOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    propagation: str = ""
    non_recursive: bool = False
    create_mountpoint: bool = False
    read_only_non_recursive: bool = False
    read_only_force_recursive: bool = False


class VolumeOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    no_copy: bool = False
    labels: dict[str, str] = {}
    driver_config: Driver | None = None
    subpath: str = ""


class TmpfsOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    size_bytes: int = 0
    mode: Unsigned32 = 0
    options: list[list[str]] = []


class ImageOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    subpath: str = ""


EXTERNAL_LABEL = "shoal.external"  # marks a mount whose volume must already exist
# a task may start without the data that is on another node
EMPTY_LABEL, EMPTY_ALLOWED = (
    "shoal.empty",
    "allowed",
)


class Mount(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    """Describes a mount. `type` is bind, volume, tmpfs or image; npipe and cluster are rejected."""

    type: str = ""
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None
    image_options: ImageOptions | None = None
    cluster_options: dict[str, Any] | None = None

    @property
    def anonymous(self) -> bool:
        """Return whether this is an unnamed volume, created for one container."""
        return self.type == "volume" and not self.source

    @property
    def external(self) -> bool:
        """Return whether the volume must already exist instead of being created on demand."""
        return self.volume_options is not None and EXTERNAL_LABEL in self.volume_options.labels


class NamedGenericResource(Spec, frozen=True, kw_only=True):
    kind: str = ""
    value: str = ""


class DiscreteGenericResource(Spec, frozen=True, kw_only=True):
    kind: str = ""
    value: int = 0


class GenericResource(Spec, frozen=True, kw_only=True):
    named: NamedGenericResource | None = field(default=None, name="NamedResourceSpec")
    discrete: DiscreteGenericResource | None = field(default=None, name="DiscreteResourceSpec")
