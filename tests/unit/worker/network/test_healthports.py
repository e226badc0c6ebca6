"""Tests the responses that a health port gives to external load balancers."""

import asyncio
import json

import pytest

from tests.harness.ports import free_port
from worker.network.services import healthports
from worker.network.services.healthports import build_health_response
from worker.network.services.service_ports import HealthPortStatus


@pytest.mark.parametrize(("tasks", "status"), [(2, b"200 OK"), (0, b"503 Service Unavailable")])
def test_response_reports_the_local_task_count(tasks: int, status: bytes) -> None:
    head, _, body = build_health_response(
        b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n", HealthPortStatus("s1", "web", tasks)
    ).partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 " + status + b"\r\n")
    assert f"Content-Length: {len(body)}".encode() in head
    assert json.loads(body) == {"service": {"id": "s1", "name": "web"}, "localEndpoints": tasks}
    assert build_health_response(b"HEAD / HTTP/1.1\r\n\r\n", HealthPortStatus("s1", "web", tasks)) == head + b"\r\n\r\n"


def test_post_gets_405_and_unknown_service_gets_503() -> None:
    assert build_health_response(b"POST / HTTP/1.1\r\n\r\n", HealthPortStatus("s1", "web", 1)).startswith(
        b"HTTP/1.1 405 "
    )
    assert build_health_response(b"GET / HTTP/1.1\r\n\r\n", None).startswith(b"HTTP/1.1 503 ")


async def test_idle_connections_do_not_lock_out_the_load_balancer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(healthports, "MAX_CONNECTIONS", 2)
    monkeypatch.setattr(healthports, "WILDCARD_ADDRESSES", {4: "127.0.0.1"})
    port = free_port()
    server = healthports.HealthPortServer()
    await server.set_ports({port: HealthPortStatus("s1", "web", 1)})

    idle = [await asyncio.open_connection("127.0.0.1", port, local_addr=("127.0.0.2", 0)) for _ in range(3)]
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\n\r\n")
    assert b"200 OK" in await reader.read()
    assert idle[0][0].at_eof()

    writer.close()
    for _, idle_writer in idle:
        idle_writer.close()
    server.close()
