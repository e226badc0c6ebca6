"""Declares the responses about imports from Docker Compose."""

from typing import Any, NotRequired, TypedDict


class ImportedContainerJson(TypedDict):
    Name: NotRequired[str]


class ImportedVolumeJson(TypedDict):
    Name: NotRequired[str]
    Title: NotRequired[str]
    Sources: NotRequired[dict[str, str]]


class ComposeImportJson(TypedDict, total=False):
    """Has the keys of a ComposeImport that clients read. They send all of it back to POST /imports/advance."""

    NodeName: str
    Containers: list[ImportedContainerJson]
    Volumes: list[ImportedVolumeJson]
    KeptImages: dict[str, str]
    CheckoutPaths: dict[str, str]
    Unaccepted: list[str]


class ImportReportJson(TypedDict, total=False):
    """Describes the response of POST /imports/advance. Each read-only file is an encoded FileEntry."""

    IsDone: bool
    Message: str
    Error: str
    Notes: list[str]
    Sizes: dict[str, int]
    ImageCopies: dict[str, str]
    ReadOnlyFiles: dict[str, dict[str, list[Any]]]


class ImportStatusJson(TypedDict):
    """Describes the response of GET /cluster/imports/{name}."""

    State: str
    Active: bool
    Engine: str
    Message: str
    Notes: list[str]
    Error: str


class ProjectEnvFilesJson(TypedDict, total=False):
    """Describes an item of GET /imports/env-files."""

    Project: dict[str, str]
    Services: dict[str, str]
