"""Defines what a manager streams to its own daemon, so that the daemon can serve the dashboard's domain."""

from __future__ import annotations

import msgspec

from common.model.dashboard_domain import DashboardDomain

DOMAIN_LISTENER_PATH = "/shoal/v1/users/domain"  # streams DomainListenerConfig, on the manager's UNIX socket only


class DomainListenerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the domain, which is None if this manager does not serve one.

    `key_and_chain` is PEM, and empty until the certificate is issued. `trusted` lists the networks of trusted proxies.
    """

    domain: DashboardDomain | None = None
    key_and_chain: str = ""
    trusted: list[str] = []
