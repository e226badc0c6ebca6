"""Declares the responses about users, their credentials and single sign-on."""

from typing import Literal, NotRequired, TypedDict

from common.responses import Timestamp

CertificateState = Literal["valid", "invalid", "unknown"]  # "invalid" after a rotation of the root CA
ListenerState = Literal["disabled", "starting", "listening", "failed", "unknown"]


class UserSpecJson(TypedDict):
    Name: str
    Role: str
    Stacks: list[str]
    Web: list[str]


class UserJson(TypedDict):
    """Describes the response of GET /cluster/users/{name}, and an item of GET /cluster/users."""

    ID: str
    Version: NotRequired[dict[str, int]]
    CreatedAt: NotRequired[Timestamp]
    UpdatedAt: NotRequired[Timestamp]
    Spec: UserSpecJson
    Issuer: NotRequired[str]
    Subject: NotRequired[str]
    TokenUntil: NotRequired[Timestamp]
    CertificateUntil: NotRequired[Timestamp]
    CertificateState: NotRequired[CertificateState]
    NamedTokens: NotRequired[list[str]]  # the names of those that have not expired
    RemovalWarnings: NotRequired[list[str]]  # only with the query `dependents=1`
    Stops: NotRequired[list[str]]  # likewise: the harms of removing or demoting this user and those in the query `with`


class CredentialJson(TypedDict):
    """Describes an item of GET /cluster/users/{name}/tokens."""

    ID: str
    Name: str
    Kind: str
    Until: Timestamp
    CreatedAt: NotRequired[Timestamp]
    UsedAt: NotRequired[Timestamp]


class IssuedTokenJson(TypedDict):
    """Describes the response of a request for a credential that has no `CSR`."""

    ID: str
    Token: str
    Until: Timestamp


class IssuedCertificateJson(TypedDict):
    """Describes the response of a request for a credential that has a `CSR`."""

    ID: str
    Certificate: str
    Roots: str
    Until: Timestamp


class ManagerListenerJson(TypedDict):
    """Describes one manager's TCP API. `Reason` explains the states "failed" and "unknown"."""

    ID: str
    Name: str
    Host: str
    State: ListenerState
    Reason: str


class RemoteAccessJson(TypedDict):
    """Describes the response of GET /cluster/api. If the API is not enabled, `Port` is the default."""

    IsEnabled: bool
    Port: int
    Managers: list[ManagerListenerJson]
    ConnectCommands: NotRequired[str]  # for the user that the query names


class OidcProviderJson(TypedDict):
    """Describes the response of GET /sign-in."""

    address: str
    name: str


class SignInJson(TypedDict):
    """Describes the response of POST /sign-in."""

    name: str
    token: str
    certificate: str
