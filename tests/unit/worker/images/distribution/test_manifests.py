"""Tests parsing of manifests written by other tools, including old ones."""

import json
from typing import Any

import pytest

from common.errors import Unsupported
from worker.images.config import INDEX_TYPE, MANIFEST_TYPE
from worker.images.distribution.media import DOCKER_MANIFEST
from worker.images.distribution.platforms import Platform
from worker.images.distribution.pull import parse_image_index, parse_image_manifest
from worker.images.distribution.repository import FetchedManifest
from worker.images.registry.manifest_parser import parse_manifest_info

DIGEST = "sha256:" + "0" * 64


def make_manifest(kind: str, **fields: Any) -> FetchedManifest:
    manifest = {"schemaVersion": 2, "config": {"mediaType": kind, "digest": DIGEST, "size": 2}, **fields}
    return FetchedManifest(data=json.dumps(manifest).encode(), digest=DIGEST, media_type=DOCKER_MANIFEST)


@pytest.mark.parametrize("kind", ["application/vnd.oci.image.config.v1+json", "application/octet-stream", ""])
def test_legacy_config_media_types_are_accepted(kind: str) -> None:
    assert parse_image_manifest(make_manifest(kind, layers=None)).layers == []


def test_null_fields_are_treated_as_absent() -> None:
    """Go programs treat null as absent, and some of them write it."""
    entry = {"mediaType": MANIFEST_TYPE, "digest": DIGEST, "size": 2, "annotations": None}
    entries = [
        entry | {"platform": None},
        entry | {"platform": {"os": "linux", "architecture": "arm64", "variant": None}},
    ]
    data = json.dumps({"schemaVersion": 2, "mediaType": None, "manifests": entries, "annotations": None}).encode()
    platforms = [
        entry.platform
        for entry in parse_image_index(FetchedManifest(data=data, digest=DIGEST, media_type=INDEX_TYPE)).manifests
    ]
    assert platforms == [Platform(), Platform(os="linux", architecture="arm64")]
    assert parse_manifest_info(data, INDEX_TYPE).children == [DIGEST]


def test_non_image_artifact_is_rejected() -> None:
    with pytest.raises(Unsupported, match="not a container image"):
        parse_image_manifest(make_manifest("application/vnd.cncf.helm.config.v1+json", layers=[]))
