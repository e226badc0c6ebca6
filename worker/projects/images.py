"""What the images of a stack mean now: asked at their registries by the daemon to which the deploy comes, whoever deploys."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from common.compose.images import pin_from_distribution
from common.errors import InvalidArgument, ShoalError
from common.model import Deployment, PinnedImage
from common.parse import parse_object
from common.reference import Reference, parse_reference
from worker.distribution.credentials import (
    ANONYMOUS,
    AUTH_HEADER,
    CONFIG_HEADER,
    Credentials,
    credentials_from_headers,
    encode_auth_header,
    try_credentials,
)
from worker.node.node import Engine

_MAX_CONCURRENT_LOOKUPS = 8  # registries' answers that are waited for


async def pin_deployment_images(
    engine: Engine, deployment: Deployment, headers: Mapping[str, str], cluster: Mapping[str, str]
) -> Deployment:
    """With digests and accounts for the services of which the deployment does not say them itself. `headers`: with accounts, as builds
    bring them. `cluster`: headers by registry of accounts that the cluster keeps, which services need not keep, too. A digest that no
    registry tells is left out: the managers go on with what the name meant before."""
    turns, wanted = asyncio.Semaphore(_MAX_CONCURRENT_LOOKUPS), dict[str, tuple[Reference, Credentials]]()
    for name, service in deployment.project.get("services", {}).items():
        if not deployment.only or name in deployment.only:
            with suppress(InvalidArgument):  # the managers say what is wrong with the name
                image = parse_reference(str(service.get("image") or ""))
                given = {AUTH_HEADER: deployment.accounts.get(name, ""), CONFIG_HEADER: headers.get(CONFIG_HEADER, "")}
                wanted[name] = image, credentials_from_headers(given, image.domain)

    async def resolve_digest(image: Reference, account: Credentials) -> PinnedImage | None:
        with suppress(ShoalError):
            async with turns:
                kept = credentials_from_headers({AUTH_HEADER: cluster.get(image.domain, "")}, image.domain)
                found = await try_credentials((account, kept), lambda one: engine.distribution.describe(image, one))
                return parse_object(pin_from_distribution(found), PinnedImage)
        return None

    asked = [*{one for name, one in wanted.items() if name not in deployment.images and not one[0].digest}]
    told = dict(zip(asked, await asyncio.gather(*(resolve_digest(*one) for one in asked)), strict=True))
    images = {name: found for name, one in wanted.items() if (found := told.get(one))}
    own = {name: encode_auth_header(account) for name, (_, account) in wanted.items() if account != ANONYMOUS}
    return replace(deployment, images=images | deployment.images, accounts=own | deployment.accounts)
