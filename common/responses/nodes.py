"""Declares the responses about a node, its files and the data that it holds."""

from typing import Any, NotRequired, TypedDict


class AddressJson(TypedDict):
    """Describes the response of GET /address."""

    Host: str
    IsConfigured: bool
    IsListening: bool
    ListenError: str


class FileStampJson(TypedDict):
    """Describes the response of GET /file-stamp."""

    Stamp: str


class DataLossWarningsJson(TypedDict):
    """Describes the response of GET /node-data."""

    Warnings: list[str]
    Notes: NotRequired[list[str]]


class InitResultJson(TypedDict):
    """Describes the response of POST /swarm/init?warnings=1."""

    NodeID: str
    Warnings: list[str]


class ImageWaitJson(TypedDict):
    """Describes an image that a node's drain waits for."""

    Task: str
    Text: str
    Remedy: str


class NodeDataJson(DataLossWarningsJson):
    """Describes the response of GET /cluster/node-data/{id}."""

    UniqueBlobs: int
    SyncingTargets: list[str]
    MovingVolumes: list[str]
    ImageWaits: list[ImageWaitJson]
    PlatformStops: list[str]


class ClusterContainersJson(TypedDict):
    """Describes the response of GET /containers. Each container is in Docker's format, with the added key `Node`."""

    Containers: list[dict[str, Any]]
    Warnings: list[str]


class NodeFailureJson(TypedDict):
    """Names a node that could not be queried, so that a response about the whole cluster lacks its part."""

    ID: str
    Node: str
    Reason: str
