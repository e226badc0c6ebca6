"""Defines and groups the media types of OCI images and Docker's image manifest v2, schema 2."""

from __future__ import annotations

from worker.images.config import INDEX_TYPE, MANIFEST_TYPE

DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
DOCKER_SCHEMA1 = (
    "application/vnd.docker.distribution.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v1+prettyjws",
)

INDEX_TYPES = (INDEX_TYPE, DOCKER_LIST)
MANIFEST_TYPES = (MANIFEST_TYPE, DOCKER_MANIFEST)
MANIFEST_ACCEPT = ", ".join((*MANIFEST_TYPES, *INDEX_TYPES))
OCTET_STREAM = "application/octet-stream"
