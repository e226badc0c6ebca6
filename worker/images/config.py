"""Defines OCI image configs and manifests. Parsing is lenient because other tools write them; output follows the specification exactly."""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime
from typing import Any

import msgspec

from common.errors import InvalidArgument
from common.model.container import ContainerConfig

CONFIG_TYPE = "application/vnd.oci.image.config.v1+json"
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
INDEX_TYPE = "application/vnd.oci.image.index.v1+json"

# Accepted config media types. Images pushed by older tools use a nonstandard type or none.
CONFIG_TYPES = (
    CONFIG_TYPE, "application/vnd.docker.container.image.v1+json", "application/octet-stream", "application/json", "text/html", "",
)  # fmt: skip

# The fields of ContainerConfig that an image stores. The rest apply only to containers.
_IMAGE_FIELDS = (
    "user", "exposed_ports", "env", "cmd", "healthcheck", "args_escaped", "volumes", "working_dir", "entrypoint",
    "on_build", "labels", "stop_signal", "stop_timeout", "shell",
)  # fmt: skip


class ImageHistoryEntry(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    created: datetime | None = None
    created_by: str = ""
    author: str = ""
    comment: str = ""
    empty_layer: bool = False
    step_key: str = msgspec.field(default="", name="shoal.step_key")  # see worker/builder/cachefrom.py


class RootFS(msgspec.Struct, frozen=True, kw_only=True):
    type: str = "layers"
    diff_ids: list[str] = []


class ImageConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Represents an OCI image config. `config` holds the defaults for containers."""

    architecture: str = ""
    os: str = "linux"
    variant: str = ""
    os_version: str = msgspec.field(default="", name="os.version")
    created: datetime | None = None
    author: str = ""
    comment: str = ""
    docker_version: str = ""
    config: ContainerConfig = ContainerConfig()
    rootfs: RootFS
    history: list[ImageHistoryEntry] = []


class Descriptor(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel", kw_only=True):
    media_type: str = ""
    digest: str
    size: int
    annotations: dict[str, str] = {}


class Manifest(msgspec.Struct, frozen=True, rename="camel", kw_only=True):
    schema_version: int = 2
    media_type: str = MANIFEST_TYPE
    config: Descriptor
    layers: list[Descriptor] = []


def digest_of(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def parse_image_config(data: bytes) -> ImageConfig:
    """Parse an image config, ignoring unknown fields, which remain in the blob. Raises InvalidArgument."""
    try:
        raw = msgspec.json.decode(data, type=dict[str, Any])
        config = msgspec.convert(without_nulls(raw), ImageConfig)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid image config: {error}") from None
    if config.os not in ("", "linux"):
        raise InvalidArgument(
            f"operating system is not supported: the image is for {config.os!r}, but only linux images are supported"
        )
    if not all(diff_id.startswith("sha256:") and len(diff_id) == 71 for diff_id in config.rootfs.diff_ids):
        raise InvalidArgument("invalid image config: a layer diff ID is not a sha256 digest")
    return config


def parse_manifest(data: bytes) -> Manifest:
    """Parse a manifest. Raises msgspec.MsgspecError if it is invalid."""
    return msgspec.convert(without_nulls(msgspec.json.decode(data)), Manifest)


def encode_image_config(config: ImageConfig) -> bytes:
    """Serialize a new config. The digest of the result is the image id."""
    fields = {
        "architecture": config.architecture,
        "variant": config.variant,
        "os": config.os,
        "created": config.created,
        "author": config.author,
        "comment": config.comment,
        "config": image_config_fields(config.config),
        "rootfs": config.rootfs,
        "history": config.history,
    }
    return msgspec.json.encode({key: value for key, value in fields.items() if value not in ("", None)})


def strip_container_fields(config: ContainerConfig) -> ContainerConfig:
    return ContainerConfig(**{name: getattr(config, name) for name in _IMAGE_FIELDS})


def image_config_fields(config: ContainerConfig) -> dict[str, Any]:
    """Return the image fields of a config as JSON values, omitting empty ones. A StopTimeout of 0 is not empty."""
    values = msgspec.to_builtins(config)
    return {key: values[key] for key in _IMAGE_KEYS if values[key] or type(values[key]) is int}


_IMAGE_KEYS = [field.encode_name for field in msgspec.structs.fields(ContainerConfig) if field.name in _IMAGE_FIELDS]


def now() -> datetime:
    return datetime.now(UTC)


def without_nulls(value: Any) -> Any:
    """Remove null fields recursively. Go encodes empty lists and maps as null."""
    if isinstance(value, dict):
        return {key: without_nulls(item) for key, item in value.items() if item is not None}
    return [without_nulls(item) for item in value] if isinstance(value, list) else value
