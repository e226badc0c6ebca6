"""Defines the hostname at which the cluster serves its dashboard. docs/internals/dashboard-domain.md lists the threats."""

from __future__ import annotations

from common.model.base import Spec


class DashboardDomain(Spec, frozen=True, kw_only=True):
    """Serves the dashboard and the API at `hostname`, on the proxy's HTTPS port.

    - `hostname`: lowercase ASCII, without a trailing dot.
    - `allow`: the allowed client networks; empty allows all. Webhooks are exempt.
    - `id`: random, and new whenever the domain is enabled, its hostname changes or its key is replaced. Sessions and the certificate
      are bound to it.
    """

    hostname: str
    allow: list[str] = []
    id: str

    @property
    def url(self) -> str:
        return f"https://{self.hostname}"
