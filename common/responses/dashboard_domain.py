"""Declares the response about the dashboard's domain."""

from typing import NotRequired, TypedDict


class DashboardDomainJson(TypedDict):
    """Describes the response of GET /cluster/dashboard. Only admins receive the optional members."""

    IsEnabled: bool
    Hostname: str
    URL: str
    Allow: NotRequired[list[str]]
