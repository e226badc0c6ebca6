"""Declares the responses about routes and their certificates."""

from collections.abc import Mapping
from typing import NotRequired, TypedDict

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


class ListedHostnameJson(TypedDict):
    """Describes one name from `hostnames_from`. `State` is active, pending, failed or ignored. `Until` is its certificate's expiry."""

    Hostname: str
    State: str
    Reason: str
    Until: Timestamp | None


class HostnameListJson(TypedDict):
    """Describes the response of GET /cluster/services/{id}/hostnames. `Error` is that of the last poll."""

    Error: str
    Hostnames: list[ListedHostnameJson]


class WebSettingsJson(TypedDict):
    """Describes the response of GET /cluster/web/settings."""

    Directory: str
    Email: str
    Profile: str
    Binding: str
    DNS: str
    Trusted: list[str]
    TrustedHeaders: list[str]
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
    """Describes the latest of `Count` equal requests. If `Path` is empty, their methods and paths differ."""

    Time: Timestamp
    FirstTime: NotRequired[Timestamp]  # since 0.9.0, as are the counts
    Count: NotRequired[int]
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
    Total: NotRequired[int]
    Missing: list[str]
