"""Looks up the dashboard's domain and its certificate."""

from __future__ import annotations

from common.model import Cluster, WebCertificate
from common.model.dashboard_domain import DashboardDomain
from manager.store.base import StoreView


def get_dashboard_domain(view: StoreView) -> DashboardDomain | None:
    return next((cluster.dashboard_domain for cluster in view.all(Cluster)), None)


def find_dashboard_certificate(view: StoreView) -> WebCertificate | None:
    """Return the certificate of the current domain. Its `chain` is empty until the first order completes."""
    domain = get_dashboard_domain(view)
    if domain is None:
        return None
    return next((each for each in view.all(WebCertificate) if each.dashboard_domain_id == domain.id), None)
