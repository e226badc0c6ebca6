"""Users of the cluster: who may ask its managers' nodes for something, and as what."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Object, Spec

TOKEN, CERTIFICATE, DASHBOARD, LOGIN = "token", "certificate", "dashboard", "login"  # what a user signs in by


class UserSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """`role`: one of common.caller.ROLES; `stacks`: those that the role deploy is for, by their names. `web`: hosts that their services may
    have as web addresses; *.example.com stands for all below."""

    name: str = ""
    role: str = ""
    stacks: list[str] = []
    web: list[str] = []


class Credential(Spec, frozen=True, kw_only=True):
    """What a user shows, by its SHA-256: a token's text, or a certificate's DER. It is good until `until`.

    `used`: when managers last noted that it was shown; EPOCH for never.
    """

    digest: bytes
    until: datetime
    used: datetime = EPOCH

    @property
    def id(self) -> str:
        """By which people name it."""
        return self.digest.hex()[:12]


class Token(Credential, frozen=True, kw_only=True):
    """One of several. `source`: the digest of the token that a page's was had for, with which it ends. `refresh` is the provider's, by
    which it is asked about the user again; sealed."""

    name: str = ""
    kind: str = TOKEN
    created_at: datetime = EPOCH
    source: bytes = b""
    refresh: bytes = b""


class User(Object, frozen=True, kw_only=True):
    """`token` and `certificate` are those of `shoal user create` and `renew`: a new one ends the one before. `tokens` are all others.

    Who signs in by a provider is known by its `issuer` and the `subject` there, and has no long-lived ones.
    """

    spec: UserSpec
    token: Credential | None = None
    certificate: Credential | None = None
    tokens: list[Token] = []
    issuer: str = ""
    subject: str = ""
