"""Declares the response about the dashboard's domain."""

from typing import NotRequired, TypedDict

from common.responses.web import CertificateJson


class DomainProblemJson(TypedDict):
    Text: str
    Remedy: str


class DashboardDomainJson(TypedDict):
    """Describes the response of GET /cluster/dashboard. Only admins receive the optional members, and only while it is enabled.

    `State` is `pending` during the first order, `ready` with a valid certificate, and otherwise `failed`.
    """

    IsEnabled: bool
    Hostname: str
    URL: str
    Allow: NotRequired[list[str]]
    State: NotRequired[str]
    Certificate: NotRequired[CertificateJson | None]
    Problems: NotRequired[list[DomainProblemJson]]
    Warnings: NotRequired[list[str]]
