"""Validates the signature, audience and lifetime of ID tokens (OpenID Connect Core, section 3.1.3.7)."""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING, Any

from common.errors import Unauthorized

if TYPE_CHECKING:
    from jwt import PyJWKSet

MAX_CLOCK_SKEW = 60.0  # seconds
_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
# HMAC algorithms are excluded: anyone could sign a token by using the public key as the shared secret.
_REQUIRED_CLAIMS = ("iss", "sub", "aud", "exp", "iat")


def signing_key_id(token: str) -> str | None:
    """Return the unverified key ID from the token's header. Raises Unauthorized."""
    import jwt

    try:
        return jwt.get_unverified_header(token).get("kid")
    except jwt.InvalidTokenError as error:
        raise _invalid_token_error(error) from None


def verify_id_token(token: str, keys: PyJWKSet, issuer: str, client: str, nonce: str | None = None) -> dict[str, Any]:
    """Verify the token and return its claims. `nonce` comes from the sign-in, and is None for a refresh. Raises Unauthorized."""
    import jwt

    key_id = signing_key_id(token)
    matching = [key for key in keys if key_id is None or key.key_id == key_id]
    if len(matching) != 1:
        raise Unauthorized("invalid ID token: it is signed with an unknown key")
    try:
        claims = jwt.decode(
            token,
            matching[0].key,
            algorithms=_ALGORITHMS,
            audience=client,
            issuer=issuer,
            leeway=MAX_CLOCK_SKEW,
            options={"require": [*_REQUIRED_CLAIMS]},
        )
    except (
        jwt.InvalidTokenError,
        TypeError,
        ValueError,
    ) as error:  # TypeError and ValueError mean that the key type does not match the algorithm
        raise _invalid_token_error(error) from None
    multi_audience = isinstance(claims["aud"], list) and len(claims["aud"]) > 1
    if claims.get("azp", None if multi_audience else client) != client:
        raise Unauthorized("invalid ID token: it was issued to another client")
    if nonce is not None and not (nonce and hmac.compare_digest(str(claims.get("nonce", "")).encode(), nonce.encode())):
        raise Unauthorized("invalid ID token: the nonce does not match; sign in again")
    return claims


def _invalid_token_error(error: Exception) -> Unauthorized:
    return Unauthorized(f"invalid ID token: {error}")
