"""Splits image references of the form REPOSITORY[:TAG][@DIGEST]."""

from __future__ import annotations


def split_image_reference(reference: str) -> tuple[str, str]:
    """Return the repository and the tag or digest, which is empty if there is none."""
    name, at, digest = reference.partition("@")
    if at:
        return name, digest
    repository, colon, tag = reference.rpartition(":")
    return (repository, tag) if colon and "/" not in tag else (reference, "")
