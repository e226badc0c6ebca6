"""Declares the responses about routes and their certificates."""

from collections.abc import Mapping
from typing import TypedDict

from common.responses import Timestamp


class CertificateJson(TypedDict):
    Issuer: str
    Since: Timestamp
    Until: Timestamp
    Renewal: Timestamp | None


class RouteJson(TypedDict):
    """Describes an item of GET /cluster/web. `Settings` has the fields of the WebRoute that differ from their defaults."""

    Address: str
    URL: str
    Shown: str
    Service: str
    ServiceID: str
    Port: int | None
    Settings: Mapping[str, object]
    Certificate: CertificateJson | None
    Pending: bool
    Until: Timestamp | None
    Troubles: list[str]
    Steps: dict[str, str]
    Notices: list[str]
    Down: bool
    Nodes: Mapping[str, object]


class WebSettingsJson(TypedDict):
    """Describes the response of GET /cluster/web/settings."""

    Directory: str
    Email: str
    Profile: str
    Binding: str
    DNS: str
    Trusted: list[str]
    ProxyProtocol: bool
    HealthPort: int
    Labels: str
    Account: str


class RoutePointJson(TypedDict):
    """Describes the requests of one step. Latencies are in seconds, and None if no request was timed."""

    At: int
    Total: int
    Failed: int
    P50: float | None
    P95: float | None
    P99: float | None
    Max: float | None


class RouteDeployJson(TypedDict):
    At: int
    Stack: str
    Revision: int


class RouteHistoryJson(TypedDict):
    """Describes the response of GET /cluster/web/history. `Missing` names the managers that did not respond."""

    Since: int
    Until: int
    Step: int
    Points: list[RoutePointJson]
    Deploys: list[RouteDeployJson]
    Missing: list[str]


class NotableRequestJson(TypedDict):
    Time: Timestamp
    Route: str
    Method: str
    Path: str
    Status: int
    Seconds: float
    Cause: str
    Service: str
    TaskID: str
    Node: str


class NotableRequestsJson(TypedDict):
    """Describes the response of GET /cluster/web/requests. `Missing` names the nodes that are unreachable or too old."""

    Requests: list[NotableRequestJson]
    Missing: list[str]
