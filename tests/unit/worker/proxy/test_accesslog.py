"""Tests converting HAProxy's request records to access log lines."""

import json
from base64 import b64encode

from common.model import WebRoute
from common.protocol.wire import Backend, ServiceEndpoint
from worker.proxy.accesslog import AccessLogNameMap, format_access_log_entry
from worker.proxy.log_records import RequestRecord, parse_request_record
from worker.proxy.sites import build_proxy_sites


def service(id: str, *tasks: str) -> ServiceEndpoint:
    backends = [Backend(task_id=f"task{task}", address=f"10.0.0.{task}", address6=f"fd00::{task}") for task in tasks]
    web = [WebRoute(host=f"{id}.example.com")]
    return ServiceEndpoint(service_id=id, service_name=f"shop_{id}", network_id="n1", web=web, backends=backends)


def updated_index(index: AccessLogNameMap, *services: ServiceEndpoint) -> AccessLogNameMap:
    return index.with_endpoints(build_proxy_sites(services), services)


SERVICE_INDEX = updated_index(AccessLogNameMap(), service("s1", "1", "2"))


def haproxy_record(names: str, *, path: bytes = b"/", status: int = 200) -> RequestRecord:
    """Parse a line as a process that 0.3.0 started writes it, without the last two fields."""
    encoded = " ".join(b64encode(text).decode() for text in (b"GET", b"s1.example.com", path))
    record = parse_request_record(f"1768209247211 10.1.0.7 {status} 427 12 {names} {encoded}".encode())
    assert record
    return record


def test_request_is_logged_as_one_json_line() -> None:
    entry = format_access_log_entry(
        haproxy_record("s1.example.com s1.3 10.0.0.2", path=b'/"\n\xc3\xa9\xff'), SERVICE_INDEX
    )
    assert entry.count(b"\n") == 1
    assert json.loads(entry) == {
        "time": "2026-01-12T09:14:07.211Z",
        "client": "10.1.0.7",
        "method": "GET",
        "host": "s1.example.com",
        "path": '/"\né\\xff',
        "status": 200,
        "bytes": 427,
        "seconds": 0.012,
        "service": "shop_s1",
        "task": "task2",
    }


def test_request_is_attributed_to_its_service_and_task() -> None:
    later = updated_index(SERVICE_INDEX, service("s2", "2"))
    for names, index, service_name, task in (
        ("s1.example.com s1.0 fd00::1", SERVICE_INDEX, "shop_s1", "task1"),
        ("s1.example.com <NOSRV> -", SERVICE_INDEX, "shop_s1", ""),  # rejected or redirected
        ("web <NOSRV> -", SERVICE_INDEX, "", ""),
        ("s1.example.com s1.0 10.0.0.1", later, "shop_s1", "task1"),  # last request to a removed service
        ("s0.example.com s0.0 10.0.0.9", SERVICE_INDEX, "s0", ""),
    ):
        entry = json.loads(format_access_log_entry(haproxy_record(names), index))
        assert (entry["service"], entry["task"]) == (service_name, task)


def test_aborted_request_logs_499_and_other_records_are_dropped() -> None:
    assert (
        json.loads(format_access_log_entry(haproxy_record("web <NOSRV> -", status=-1), SERVICE_INDEX))["status"] == 499
    )
    assert parse_request_record(b"127.0.0.1:56059 [21/Dec/2026:10:58:33.023] web/1: SSL handshake failure") is None
    assert parse_request_record(b"a b c d e f g h i j k") is None
