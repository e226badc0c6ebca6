"""Defines the types that containers and services share: mounts, health checks, ulimits and platforms."""

from __future__ import annotations

from typing import Any

from msgspec import field

from common.model.base import EngineSpec, Spec, Unsigned32
from common.model.policy import (
    DriverOptions,
    Labels,
    Plain,
    RunsCode,
)


class Driver(Spec, frozen=True, kw_only=True):
    name: Plain[str] = ""
    options: DriverOptions = {}


class Platform(Spec, frozen=True, kw_only=True):
    architecture: Plain[str] = ""
    os: Plain[str] = ""


class HealthConfig(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    """Configures a health check. Durations are in nanoseconds, and 0 inherits the image's value.

    `test` is [] to inherit, ["NONE"] to disable, ["CMD", …] or ["CMD-SHELL", command].
    """

    test: RunsCode[list[str]] = []
    interval: Plain[int] = 0
    timeout: Plain[int] = 0
    retries: Plain[int] = 0
    start_period: Plain[int] = 0
    start_interval: Plain[int] = 0


class Ulimit(EngineSpec, frozen=True, kw_only=True):
    name: Plain[str]
    soft: Plain[int] = 0
    hard: Plain[int] = 0


class BindOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    propagation: Plain[str] = ""
    non_recursive: Plain[bool] = False
    create_mountpoint: Plain[bool] = False
    read_only_non_recursive: Plain[bool] = False
    read_only_force_recursive: Plain[bool] = False


class VolumeOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    no_copy: Plain[bool] = False
    labels: Labels = {}
    driver_config: Plain[Driver | None] = None
    subpath: Plain[str] = ""


class TmpfsOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    size_bytes: Plain[int] = 0
    mode: Plain[Unsigned32] = 0
    options: Plain[list[list[str]]] = []


class ImageOptions(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    subpath: Plain[str] = ""


EXTERNAL_LABEL = "shoal.external"  # marks a mount whose volume must already exist
# Marks a mount whose task may start with an empty volume even though the data is on another node.
EMPTY_LABEL, EMPTY_ALLOWED = (
    "shoal.empty",
    "allowed",
)


class Mount(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    """Describes a mount. `type` is bind, volume, tmpfs or image; npipe and cluster are rejected."""

    type: Plain[str] = ""
    source: Plain[str] = ""
    target: Plain[str] = ""
    read_only: Plain[bool] = False
    consistency: Plain[str] = ""
    bind_options: Plain[BindOptions | None] = None
    volume_options: Plain[VolumeOptions | None] = None
    tmpfs_options: Plain[TmpfsOptions | None] = None
    image_options: Plain[ImageOptions | None] = None
    cluster_options: Plain[dict[str, Any] | None] = None

    @property
    def anonymous(self) -> bool:
        """Return whether this is an unnamed volume, created for one container."""
        return self.type == "volume" and not self.source

    @property
    def external(self) -> bool:
        """Return whether the volume must already exist instead of being created on demand."""
        return self.volume_options is not None and EXTERNAL_LABEL in self.volume_options.labels


class NamedGenericResource(Spec, frozen=True, kw_only=True):
    kind: Plain[str] = ""
    value: Plain[str] = ""


class DiscreteGenericResource(Spec, frozen=True, kw_only=True):
    kind: Plain[str] = ""
    value: Plain[int] = 0


class GenericResource(Spec, frozen=True, kw_only=True):
    named: Plain[NamedGenericResource | None] = field(default=None, name="NamedResourceSpec")
    discrete: Plain[DiscreteGenericResource | None] = field(default=None, name="DiscreteResourceSpec")

    @property
    def kind(self) -> str:
        return self.named.kind if self.named else self.discrete.kind if self.discrete else ""
