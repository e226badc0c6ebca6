"""Defines the user and sign-in requests between a node and its own manager.

The manager streams the cluster's users as JSON lines over its UNIX socket: first a full list, then changes.
"""

from __future__ import annotations

import hashlib

import msgspec

from common.ids import random_secret

USERS_PATH = "/shoal/v1/users"
USERS_SYNC_PATH = "/shoal/v1/users/current"  # returns once this manager has all previously acknowledged writes
PRIVATE_VALUES_PATH = "/shoal/v1/users/private-values"  # returns what the node masks in commands for the view role
CREDENTIAL_USE_PATH = "/shoal/v1/users/used"  # the node reports used credentials
DASHBOARD_TOKEN_PATH = "/shoal/v1/users/page"  # creates and revokes dashboard tokens
PROVIDER_PATH = "/shoal/v1/users/provider"  # returns the OIDC provider, and completes a sign-in
SERVER_CERTIFICATE_PATH = "/shoal/v1/users/server"  # issues the server certificate for the node's API
LISTENER_CONFIG_PATH = "/shoal/v1/users/listener"  # streams ApiListenerConfig
USER_OU, SERVER_OU = "user", "api"  # OUs that are not node roles, so these cannot pass as nodes
USE_REPORT_INTERVAL = 600.0  # minimum seconds between reports for one credential
ROOT_ROTATION_GRACE_PERIOD = 15.0  # seconds in which a client that waits for the rotation can still see its end
_TOKEN_PREFIX = "shoal_"  # lets secret scanners recognize leaked tokens
_DOMAIN_SESSION_PREFIX = f"{_TOKEN_PREFIX}session_"
_DOMAIN_SESSION_SALT = b"\xff"  # not ASCII, so no token starts with it


class CredentialDigest(msgspec.Struct, frozen=True, array_like=True):
    """Identifies a token or certificate by its SHA-256. Times are in Unix seconds."""

    digest: bytes
    expires_at: float
    last_used_at: float
    has_dropped_root: bool = False  # a rotation of the root CA has ended it


class UserRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """Holds what a node needs to authenticate a user."""

    id: str
    name: str
    role: str
    stacks: tuple[str, ...] = ()
    credentials: tuple[CredentialDigest, ...] = msgspec.field(name="shown", default=())
    preview_groups: tuple[str, ...] = ()  # those of `stacks` that name one


class UsersUpdate(msgspec.Struct, frozen=True, omit_defaults=True):
    """Holds changed `users` and the IDs of `deleted` ones. With `all`, `users` is the complete list.

    A complete list also names the cluster's `preview_groups`, and is sent again when they change.
    """

    all: bool = False
    users: list[UserRecord] = []
    preview_groups: list[str] = []
    deleted: list[str] = msgspec.field(name="gone", default_factory=list)


class ApiListenerConfig(msgspec.Struct, frozen=True):
    """Holds the address of this manager's TCP API for clients. `port` is 0 unless the cluster has enabled the API."""

    host: str = ""
    port: int = 0
    opens_port: bool = False  # see `Cluster.opens_api_port`


class CredentialUseReport(msgspec.Struct, frozen=True):
    """Reports the digests of used credentials, by user ID."""

    digests: dict[str, list[bytes]] = msgspec.field(name="shown")


class DashboardTokenRequest(msgspec.Struct, frozen=True):
    """Identifies a user and, by its `digest`, the token that the user presented to the dashboard.

    `domain_id` is set for a sign-in at the dashboard's domain.
    """

    user: str
    digest: bytes
    domain_id: str = ""


class DashboardToken(msgspec.Struct, frozen=True):
    """Holds a dashboard token, or an empty string if the dashboard should keep its current one."""

    token: str = ""


class OidcProviderInfo(msgspec.Struct, frozen=True):
    """Describes the OIDC provider.

    `address` is its authorization URL without per-request parameters, or empty if none. `name` is its host.
    """

    address: str = ""
    name: str = ""


class SignInRequest(msgspec.Struct, frozen=True):
    """Completes an authorization code flow (RFC 7636, OpenID Connect Core 3.1) started by a browser or `shoal login`.

    A PEM `csr` requests a certificate instead of a token. The node sets `domain_id` for a sign-in at the dashboard's domain.
    """

    code: str
    verifier: str
    nonce: str
    redirect: str
    csr: str = ""
    domain_id: str = ""


class SignInResponse(msgspec.Struct, frozen=True):
    """Holds the new token or PEM certificate, which includes its intermediates."""

    name: str
    token: str = ""
    certificate: str = ""


class ServerCertificateRequest(msgspec.Struct, frozen=True):
    """Requests a server certificate for a PEM `csr`. `names` are IP addresses and hostnames."""

    csr: str
    names: list[str]


def new_user_token() -> str:
    return f"{_TOKEN_PREFIX}{random_secret()}{random_secret()}"


def new_session_token(*, at_domain: bool) -> str:
    if at_domain:
        return f"{_DOMAIN_SESSION_PREFIX}{random_secret()}{random_secret()}"
    return new_user_token()


def is_domain_session(token: str) -> bool:
    return token.startswith(_DOMAIN_SESSION_PREFIX)


def token_digest(token: str, *, at_domain: bool) -> bytes:
    """Return the digest under which a listener looks up a token.

    Only the dashboard's domain salts its sessions, so they are unknown everywhere else.
    """
    salt = _DOMAIN_SESSION_SALT if at_domain and is_domain_session(token) else b""
    return credential_digest(salt + token.encode())


def is_user_token(text: str) -> bool:
    return text.startswith(_TOKEN_PREFIX)


def credential_digest(credential: bytes) -> bytes:
    """Return the digest that identifies a token's text or a certificate's DER."""
    return hashlib.sha256(credential).digest()
