"""Manager → its own node: the cluster's users, all at first and then as they change, by lines of JSON over the UNIX socket."""

from __future__ import annotations

import hashlib

import msgspec

USERS_PATH = "/shoal/v1/users"
USERS_SYNC_PATH = "/shoal/v1/users/current"  # answers once this manager knows what all others acknowledged before
CREDENTIAL_USE_PATH = "/shoal/v1/users/used"  # from the node: what its users have shown
DASHBOARD_TOKEN_PATH = "/shoal/v1/users/page"  # a token for the dashboard's page, and the end of it
PROVIDER_PATH = "/shoal/v1/users/provider"  # where people sign in, and what they bring back from there
SERVER_CERTIFICATE_PATH = "/shoal/v1/users/server"  # a certificate for the node's API, by which its users know it
USER_OU, SERVER_OU = "user", "api"  # what these certificates say where a node's says its role: so neither is one
USE_REPORT_INTERVAL = 600.0  # seconds between two uses of the same that managers are told of
_TOKEN_PREFIX = "shoal_"  # by which programs that look for leaked secrets know a token


class CredentialDigest(msgspec.Struct, frozen=True, array_like=True):
    """A token or a certificate, by its SHA-256. `until`, and when managers `noted` a use last, are Unix seconds."""

    digest: bytes
    until: float
    noted: float


class UserRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """`shown`: everything by which the user signs in."""

    id: str
    name: str
    role: str
    stacks: tuple[str, ...] = ()
    shown: tuple[CredentialDigest, ...] = ()


class UsersUpdate(msgspec.Struct, frozen=True, omit_defaults=True):
    """`all`: there are no others than those in `users`. `gone`: ids."""

    all: bool = False
    users: list[UserRecord] = []
    gone: list[str] = []


class CredentialUseReport(msgspec.Struct, frozen=True):
    """Digests of what was shown, by users' ids."""

    shown: dict[str, list[bytes]]


class DashboardTokenRequest(msgspec.Struct, frozen=True):
    """`digest`: of the token that the user has shown."""

    user: str
    digest: bytes


class DashboardToken(msgspec.Struct, frozen=True):
    """ "" where the page goes on with the token that it has."""

    token: str = ""


class ProviderInfo(msgspec.Struct, frozen=True):
    """`address`: of the provider's page, without what is of one sign-in alone; "" where there is no provider. `name`: its host's."""

    address: str = ""
    name: str = ""


class SignInRequest(msgspec.Struct, frozen=True):
    """What a browser or `shoal login` began (RFC 7636, OpenID Connect Core 3.1), and the `code` that the provider answered.

    `csr`: PEM, for a certificate instead of a token.
    """

    code: str
    verifier: str
    nonce: str
    redirect: str
    csr: str = ""


class SignInResponse(msgspec.Struct, frozen=True):
    """`certificate` has its intermediates with it. PEM."""

    name: str
    token: str = ""
    certificate: str = ""


class ServerCertificateRequest(msgspec.Struct, frozen=True):
    """`csr`: PEM. `names`: addresses and host names."""

    csr: str
    names: list[str]


def new_token() -> str:
    from common.ids import object_id

    return f"{_TOKEN_PREFIX}{object_id()}{object_id()}"


def is_token(text: str) -> bool:
    """Whether it looks like one."""
    return text.startswith(_TOKEN_PREFIX)


def credential_digest(shown: bytes) -> bytes:
    """By which a token's text, or a certificate's DER, is known."""
    return hashlib.sha256(shown).digest()
