"""Chooses the container port for routes that do not name one."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from common.compose.web import TRAEFIK_PORT_LABEL, has_traefik_router


def default_web_port(exposed: Iterable[str], labels: Mapping[str, str]) -> int:
    """Return the only exposed TCP port, or 0. With a Traefik router, return the lowest one, as Traefik does."""
    texts = [name.removesuffix("/tcp") for name in exposed if name.endswith("/tcp")]
    if TRAEFIK_PORT_LABEL in labels:
        texts.append(labels[TRAEFIK_PORT_LABEL])
    numbers = [int(text) for text in texts if text.isdecimal() and len(text) <= 5 and 0 < int(text) < 1 << 16]

    if len(numbers) == 1 or TRAEFIK_PORT_LABEL in labels or has_traefik_router(labels):
        return min(numbers, default=0)
    return 0
