"""Defines secrets, configs and cluster volumes. `data` is base64 in JSON and raw bytes in MessagePack."""

from __future__ import annotations

from common.model.base import Object, Spec
from common.model.policy import (
    Labels,
    Masked,
    Plain,
)
from common.model.shared import Driver

MAX_SECRET = 500 * 1024  # bytes, SwarmKit's limit
MAX_CONFIG = 1000 * 1024


class SecretSpec(Spec, frozen=True, kw_only=True):
    """Describes a secret. `data` is always empty in API responses."""

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    driver: Driver | None = None
    templating: Driver | None = None


class Secret(Object, frozen=True, kw_only=True):
    """Stores a secret. With `pending_delete`, it is removed as soon as no service can need it."""

    spec: SecretSpec
    pending_delete: bool = False


class ConfigSpec(Spec, frozen=True, kw_only=True):
    name: str = ""
    labels: dict[str, str] = {}
    data: Masked[bytes] = b""
    templating: Driver | None = None


class Config(Object, frozen=True, kw_only=True):
    """Stores a config. With `pending_delete`, it is removed as soon as no service can need it."""

    spec: ConfigSpec
    pending_delete: bool = False


class VolumeSpec(Spec, frozen=True, kw_only=True):
    name: Plain[str] = ""
    labels: Labels = {}
    driver: Plain[Driver] = Driver(name="local")


class Volume(Object, frozen=True, kw_only=True):
    """Requests the removal of a volume from all nodes. The object exists until every node has confirmed the removal."""

    spec: VolumeSpec
