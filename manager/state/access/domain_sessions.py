"""Ends the sessions of the dashboard's domain when the domain changes or the root CA is rotated.

Each session records the cluster's scope at sign-in, and is valid only while that scope is current. A scope never recurs, so one
write to the cluster ends all sessions for good. A user's ended sessions are deleted at the next sign-in.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.errors import Unavailable
from common.model import Cluster, User
from manager.state.web.dashboard_domain import get_dashboard_domain
from manager.store.base import StoreView


def find_session_scope(cluster: Cluster) -> str:
    """Return the current scope, or "" if the domain is off."""
    domain = cluster.dashboard_domain
    return f"{domain.id}/{cluster.root_changes}" if domain else ""


def choose_session_scope(view: StoreView, domain_id: str) -> str:
    """Return the scope for a new session, or "" if the user signs in elsewhere than at the domain. Raises Unavailable."""
    if not domain_id:
        return ""
    domain = get_dashboard_domain(view)
    if domain is None or domain.id != domain_id:
        raise Unavailable("the dashboard's domain has just changed: sign in again")
    return find_session_scope(next(iter(view.all(Cluster))))


def without_ended_sessions(view: StoreView, user: User) -> User:
    valid_scopes = {"", *map(find_session_scope, view.all(Cluster))}
    return replace(user, tokens=[token for token in user.tokens if token.scope in valid_scopes])
