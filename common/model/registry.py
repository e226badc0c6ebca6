"""What the cluster's registry keeps in the store: tags, manifests and blobs of repositories, and which nodes keep the bytes.

Bytes are never here: a manifest's lie beside the layers, in the nodes' content stores, by their sha256: that is the `content` of
a manifest or blob, whose own digest may be by another algorithm. Ids are made of what an object is about, so that one thing is
never there twice.
"""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Object, Spec

MAX_MANIFEST = 4 << 20  # bytes, what the distribution specification asks for at least
MAX_REFERENCES = 4096  # that one manifest may name: they are in the store, and one entry of its log is small


class RegistryTag(Object, frozen=True, kw_only=True):
    """`digest` is the manifest that the tag means, `node` the one that pushed it last, empty where the image is another registry's."""

    repository: str
    tag: str
    digest: str
    node: str = ""


class RegistryManifest(Object, frozen=True, kw_only=True):
    """`blobs` and `children` are digests of what the manifest names in its repository: config and layers, or manifests of an index.

    `subject` is the digest of the manifest that this one is about, `artifact_type` what it then is called in a list of referrers.
    """

    repository: str
    digest: str
    content: str
    size: int
    media_type: str
    blobs: list[str] = []
    children: list[str] = []
    subject: str = ""
    artifact_type: str = ""


class RegistryBlob(Object, frozen=True, kw_only=True):
    """A blob in a repository, by the digest that it was pushed under.

    `idle_since`: when something last began to be that may name it; it is collected some time later if nothing does.
    """

    repository: str
    digest: str
    content: str
    size: int
    idle_since: datetime = EPOCH


class RegistryContent(Object, frozen=True, kw_only=True):
    """Some bytes, whatever repositories they are in; the id is their sha256 digest.

    `holders` are nodes that said they have them durably, `wanted` those that are to keep them (manager/loops/copies.py).
    """

    size: int
    holders: list[str] = []
    wanted: list[str] = []


class RegistryConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """`copies`: on how many nodes each blob is kept. `patience`: seconds that a node may be down before others take its part."""

    copies: int = 2
    patience: int = 60


def tag_id(repository: str, tag: str) -> str:
    return f"{repository}:{tag}"


def repository_object_id(repository: str, digest: str) -> str:
    """The id of a manifest or blob."""
    return f"{repository}@{digest}"
