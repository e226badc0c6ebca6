"""ID tokens: signed by the provider, for this cluster, at present (OpenID Connect Core, 3.1.3.7)."""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING, Any

from common.errors import Unauthorized

if TYPE_CHECKING:
    from jwt import PyJWKSet

MAX_CLOCK_SKEW = 60.0  # seconds by which the provider's clock may differ
_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
# None by a shared secret: with a public key taken for one, everybody could sign.
_REQUIRED_CLAIMS = ("iss", "sub", "aud", "exp", "iat")


def signing_key_id(token: str) -> str | None:
    """Of the key that it says it is signed by. Raises Unauthorized."""
    import jwt

    try:
        return jwt.get_unverified_header(token).get("kid")
    except jwt.InvalidTokenError as error:
        raise _invalid_token_error(error) from None


def verify_id_token(token: str, keys: PyJWKSet, issuer: str, client: str, nonce: str | None = None) -> dict[str, Any]:
    """What it says, once all of it is proved. `nonce`: of the sign-in; None where a session is renewed. Raises Unauthorized."""
    import jwt

    named = signing_key_id(token)
    fitting = [key for key in keys if named is None or key.key_id == named]
    if len(fitting) != 1:
        raise Unauthorized("the provider's token is signed by a key that the provider does not name")
    try:
        found = jwt.decode(
            token,
            fitting[0].key,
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
    ) as error:  # the latter for a key of another kind than the algorithm's
        raise _invalid_token_error(error) from None
    several = isinstance(found["aud"], list) and len(found["aud"]) > 1
    if found.get("azp", None if several else client) != client:
        raise Unauthorized("the provider's token is for another client")
    if nonce is not None and not (nonce and hmac.compare_digest(str(found.get("nonce", "")).encode(), nonce.encode())):
        raise Unauthorized("the provider's token is of another sign-in: begin again")
    return found


def _invalid_token_error(error: Exception) -> Unauthorized:
    return Unauthorized(f"the provider's token is not valid: {error}")
