"""Declares the responses of the diagnostic endpoints."""

from typing import NotRequired, TypedDict


class DoctorFindingJson(TypedDict):
    level: str
    topic: str
    text: str
    next: str
    node: str


class CheckupJson(TypedDict):
    """Describes the response of POST /checkup and POST /repair."""

    nodes: list[str]
    findings: list[DoctorFindingJson]


class NodeStopImpactJson(TypedDict):
    """Describes the response of GET /cluster/nodes/{id}/absence."""

    node_id: str
    node: str
    state: str
    findings: list[DoctorFindingJson]
    returning: int


class NetworkDifferenceJson(TypedDict):
    thing: str
    text: str
    node: NotRequired[str]
    network: NotRequired[str]
    repaired: NotRequired[bool]


class UnreachableNodeJson(TypedDict):
    node: str
    reason: str


class NetworkDiagnosisJson(TypedDict):
    """Describes the response of POST /doctor."""

    nodes: list[str]
    differences: list[NetworkDifferenceJson]
    unreachable: list[UnreachableNodeJson]
