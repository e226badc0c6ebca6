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
    Shown: NotRequired[str]
    Service: str
    ServiceID: str
    Port: int | None
    Settings: NotRequired[Mapping[str, object]]
    Certificate: CertificateJson | None
    Pending: bool
    Until: Timestamp | None
    Troubles: list[str]
    Steps: dict[str, str]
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
    HealthPort: NotRequired[int]
    Labels: str
    Account: str
