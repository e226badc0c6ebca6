"""Describes what a user command's standard output leaves out: credentials that stay valid, and those that no longer are."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from common.responses.users import CredentialJson, UserJson


def describe_remaining_credentials(user: str, credentials: Sequence[CredentialJson], renewed_kind: str) -> str:
    """Name the credentials that a renewal has left valid, with the command that revokes each. Return "" if there are none."""
    lines = []
    for credential in credentials:
        kind = credential["Kind"]
        name = credential["Name"]
        is_renewed = kind == renewed_kind and not name
        has_expired = datetime.fromisoformat(credential["Until"]) <= datetime.now(UTC)
        if kind in ("token", "certificate") and not is_renewed and not has_expired:
            label = f'{kind} "{name}"' if name else kind
            lines.append(f"  {label}: shoal user tokens {user} --revoke {credential['ID']}")
    return "\n".join([f"These credentials of user {user} stay valid. To revoke one, run:", *lines]) if lines else ""


def list_user_notes(user: UserJson) -> Iterator[str]:
    name = user["Spec"]["Name"]
    state = user.get("CertificateState")
    if state == "invalid":
        yield f"The certificate of user {name} is invalid, because the root CA was rotated: run `shoal user renew {name}`"
    elif state == "unknown":
        yield (
            f"The certificate of user {name} may predate the current root CA: "
            f"if it no longer works, run `shoal user renew {name}`"
        )

    if tokens := user.get("NamedTokens"):
        names = ", ".join(f'"{token}"' for token in tokens)
        yield f"User {name} also has these valid tokens: {names} (see `shoal user tokens {name}`)"
