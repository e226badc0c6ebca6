"""Declares the responses about users, their credentials and single sign-on."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp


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


class OidcProviderJson(TypedDict):
    """Describes the response of GET /sign-in."""

    address: str
    name: str


class SignInJson(TypedDict):
    """Describes the response of POST /sign-in."""

    name: str
    token: str
    certificate: str
