"""Defines cluster users, their roles and their credentials for the API on manager nodes."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec

TOKEN, CERTIFICATE, DASHBOARD, LOGIN = "token", "certificate", "dashboard", "login"  # credential kinds


class UserSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Describes a user. `role` is one of the ROLES in common/auth/caller.py, and `stacks` names the stacks of a deploy role.

    `web` lists the hostnames allowed in the routes of the user's services; *.example.com covers all subdomains.
    The entry `hostnames_from` allows that route option.
    """

    name: str = ""
    role: str = ""
    stacks: list[str] = []
    web: list[str] = []


class Credential(Spec, frozen=True, kw_only=True):
    """Identifies a token or certificate by the SHA-256 of its text or DER. `last_used_at` is EPOCH if no use was recorded."""

    digest: bytes
    expires_at: datetime = msgspec.field(name="Until")
    last_used_at: datetime = msgspec.field(name="Used", default=EPOCH)

    @property
    def id(self) -> str:
        """Return the short ID that is shown to users."""
        return self.digest.hex()[:12]


class Token(Credential, frozen=True, kw_only=True):
    """Holds one of a user's additional tokens.

    For a dashboard session, `source` is the digest of the token used to log in; the session is valid only while that token is.
    `refresh` is the session's encrypted OIDC refresh token.
    `scope` is set for a session of the dashboard's domain, which ends when the cluster's scope changes (`find_session_scope`).
    """

    name: str = ""
    kind: str = TOKEN
    created_at: datetime = EPOCH
    source: bytes = b""
    refresh: bytes = b""
    scope: str = ""


class User(Object, frozen=True, kw_only=True):
    """Stores a user.

    `token` and `certificate` come from `shoal user create` and `renew`, and each new one revokes its predecessor. `tokens` holds
    all others. An OIDC user is identified by `issuer` and `subject` and has no long-lived credentials.

    `certificate_roots` has the digest of the root that signed each certificate, by credential ID. It is not a field of the
    credential, because a manager before 0.8.0 would carry that over to a renewed one (manager/auth/ca/user_certificates.py).

    `refresh` is the encrypted refresh token of the latest sign-in. It outlives that session, because the others may need it.
    `refresh_started_at` is set while a manager revalidates the user with the OIDC provider.
    """

    spec: UserSpec
    token: Credential | None = None
    certificate: Credential | None = None
    tokens: list[Token] = []
    issuer: str = ""
    subject: str = ""
    certificate_roots: dict[str, str] = {}
    refresh: bytes = b""
    refresh_started_at: datetime | None = None
