"""Fetches URLs for the managers, such as autoscaling metrics: a plain number or a Prometheus exposition.

Requests are made from a task's network namespace, and can reach only the networks that the request names.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from math import isfinite

import aiohttp
from yarl import URL

from common.errors import ShoalError, Unavailable
from common.net.internal_http import create_internal_session
from common.notation.prometheus import parse_metric_selector, sum_metric_samples
from common.protocol.wire import MetricRequest
from worker.engine.container.container import TASK_LABEL
from worker.engine.containers import ContainerManager
from worker.network.assembly.networks import LocalNetworkManager

SCRAPE_TIMEOUT = 3.0  # seconds
MAX_RESPONSE_SIZE = 4 << 20  # bytes


async def scrape_metric(
    networks: LocalNetworkManager, containers: ContainerManager, request: MetricRequest
) -> float | str:
    """Return the metric's value, or an error message."""
    try:
        return _parse_value(await fetch_from_task(networks, containers, request), request.metric)
    except ShoalError as error:
        return error.message
    except ValueError as error:
        return str(error)


async def fetch_from_task(networks: LocalNetworkManager, containers: ContainerManager, request: MetricRequest) -> str:
    """Return the body of a response with status 200. Raises ShoalError."""
    try:
        async with asyncio.timeout(SCRAPE_TIMEOUT):
            return await _fetch(networks, containers, request)
    except TimeoutError:
        raise Unavailable(f"timed out after {SCRAPE_TIMEOUT:g} seconds") from None
    except aiohttp.ClientConnectorError as error:
        raise Unavailable(os.strerror(error.os_error.errno) if error.os_error.errno else "connection failed") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise Unavailable(str(error) or "connection failed") from None


async def _fetch(networks: LocalNetworkManager, containers: ContainerManager, request: MetricRequest) -> str:
    url = URL(request.url)
    host = url.host or ""
    container = next((c for c in containers.list() if c.labels.get(TASK_LABEL) == request.task), None)
    if container is None or not container.running:
        raise Unavailable("no running task to send the request from")
    address = networks.resolve_address(host, request.networks) if request.networks else "127.0.0.1"
    if not address:
        raise Unavailable(f"{host} does not resolve to a running task on the service's networks")
    with closing(await networks.open_socket(container.id, address)) as socket:
        connector = aiohttp.TCPConnector(socket_factory=lambda _: socket, force_close=True)
        async with (
            create_internal_session(connector, headers={"Host": url.authority}) as session,
            session.get(url.with_host(address), allow_redirects=False) as response,
        ):
            if response.status != 200:
                raise Unavailable(f"unexpected HTTP status {response.status}")
            return await _read_body(response.content)


async def _read_body(content: aiohttp.StreamReader) -> str:
    body = b""
    async for chunk in content.iter_any():
        body += chunk
        if len(body) > MAX_RESPONSE_SIZE:
            raise Unavailable(f"the response exceeds {MAX_RESPONSE_SIZE} bytes")
    return body.decode(errors="replace")


def _parse_value(text: str, metric: str) -> float:
    """Raises Unavailable or ValueError."""
    if metric:
        value = sum_metric_samples(text, parse_metric_selector(metric))
        if value is None:
            raise Unavailable(f"metric {metric} not found in the response")
    else:
        try:
            value = float(text)
        except ValueError:
            raise Unavailable(f"{text[:40].strip()!r} is not a number") from None
    if not isfinite(value) or value < 0:
        raise Unavailable(f"{value:g} is not a finite, non-negative number")
    return value
