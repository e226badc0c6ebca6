"""Tests the names from `hostnames_from` in a real HAProxy."""

import asyncio
import os
import signal
import ssl
from pathlib import Path

import pytest

from common.model import WebRoute
from common.protocol.wire import ServedHostname, WebSettings
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy.layout import LISTED_HOSTS_MAP, LISTED_UPDATE_MARKER, listed_certificate_path
from worker.proxy.local_ca import make_placeholder_certificate
from worker.proxy.plan import ProxyInputs

CUSTOMER = "shop.customer.example"
APP = service("app", WebRoute(host="app.example.com", hostnames_from="http://app/domains"))
WAITING = ServedHostname(service_id="app", has_tls=True)


def issued(name: str) -> ServedHostname:
    return ServedHostname(service_id="app", has_tls=True, pem=make_placeholder_certificate(name))


async def wait_for_status(testbed: ProxyTestbed, url: str, status: int) -> None:
    async with asyncio.timeout(60):
        while (await testbed.get(url)).status != status:  # noqa: ASYNC110 (each request takes a while)
            await asyncio.sleep(0)


async def is_presented(name: str, hostname: ServedHostname) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    _, writer = await asyncio.open_connection(LOOPBACK_ADDRESS, 443, ssl=context, server_hostname=name)
    leaf = ssl.DER_cert_to_PEM_cert(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))
    writer.transport.abort()
    return leaf.encode() in hostname.pem


async def wait_for_certificate(testbed: ProxyTestbed, name: str) -> None:
    hostname = testbed.hostnames[name]
    await eventually(lambda: testbed.proxy.processes.read_file(listed_certificate_path(name)) == hostname.pem)
    assert await is_presented(name, hostname)


async def test_name_is_added_renewed_and_removed_without_a_reload(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed, client_pinned_to(LOOPBACK_ADDRESS) as client:
        inputs = ProxyInputs(settings=WebSettings(thumbprint="print"))
        await testbed.set_services(APP, needs=inputs)
        pid = testbed.proxy.processes.pid
        challenge = f"http://{CUSTOMER}/.well-known/acme-challenge/token"
        assert (await testbed.get(challenge)).status == 404

        async with client.ws_connect("https://app.example.com/socket") as socket:
            testbed.hostnames[CUSTOMER] = WAITING
            await testbed.set_services(APP, needs=inputs)
            await wait_for_status(testbed, f"https://{CUSTOMER}/", 200)
            assert (await testbed.get(challenge)).body == "token.print"
            assert (await testbed.get(f"https://{CUSTOMER}/")).echoed["headers"]["host"] == CUSTOMER
            assert (await testbed.get(f"http://{CUSTOMER}/a")).headers["location"] == f"https://{CUSTOMER}/a"

            for _ in range(2):
                testbed.hostnames[CUSTOMER] = issued(CUSTOMER)
                await testbed.set_services(APP, needs=inputs)
                await wait_for_certificate(testbed, CUSTOMER)

            testbed.hostnames.clear()
            await testbed.set_services(APP, needs=inputs)
            await wait_for_status(testbed, f"https://{CUSTOMER}/", 0)
            assert (await testbed.get(f"http://{CUSTOMER}/")).status == 404
            await eventually(lambda: not testbed.proxy.processes.read_file(listed_certificate_path(CUSTOMER)))

            await socket.send_str("still open")
            assert (await socket.receive_str()).endswith("still open")
        assert testbed.proxy.processes.running_pids == [pid]


async def test_name_gets_every_path_of_the_hostname_and_loses_to_declared_routes(tmp_path: Path) -> None:
    admin = service("admin", WebRoute(host="app.example.com", path="/admin", allow=["203.0.113.0/24"]))
    async with proxy_testbed(tmp_path, "127.0.1.1", "127.0.1.2") as testbed:
        testbed.hostnames[CUSTOMER] = WAITING
        await testbed.set_services(APP, admin)
        await wait_for_status(testbed, f"https://{CUSTOMER}/", 200)
        assert (await testbed.get(f"https://{CUSTOMER}/admin/users")).status == 403

        for host in (CUSTOMER, "*.customer.example"):
            await testbed.set_services(APP, service("other", WebRoute(host=host), tasks=("127.0.1.2",)))
            assert (await testbed.get(f"https://{CUSTOMER}/")).echoed["task"] == "127.0.1.2"


async def test_rejected_certificate_affects_no_other_name(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        mismatched = (
            issued("a.example").pem.partition(b"-----BEGIN PRIVATE")[0] + b"-----BEGIN PRIVATE KEY-----\nAAAA\n"
        )
        testbed.hostnames["bad.example"] = ServedHostname(service_id="app", has_tls=True, pem=mismatched)
        testbed.hostnames[CUSTOMER] = issued(CUSTOMER)
        await testbed.set_services(APP)
        await wait_for_certificate(testbed, CUSTOMER)

        testbed.hostnames["bad.example"] = issued("bad.example")
        await testbed.set_services(APP)
        await wait_for_certificate(testbed, "bad.example")
        assert not testbed.proxy.processes.draining


async def test_names_survive_a_reload_a_crash_and_a_daemon_restart(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        hostname = testbed.hostnames[CUSTOMER] = issued(CUSTOMER)
        await testbed.set_services(APP)
        await wait_for_certificate(testbed, CUSTOMER)
        limited = service("limited", WebRoute(host="limited.example.com", rate="5/s"))
        await testbed.set_services(APP, limited)
        assert await is_presented(CUSTOMER, hostname)

        testbed.restart()
        await testbed.set_services(APP, limited, confirmed=False)
        pid = testbed.proxy.processes.pid
        os.kill(pid, signal.SIGKILL)
        await eventually(lambda: testbed.proxy.processes.pid not in (0, pid))
        assert (await testbed.get(f"https://{CUSTOMER}/")).status == 200
        assert await is_presented(CUSTOMER, hostname)

        testbed.hostnames = {"new.example": issued("new.example")}
        await testbed.set_services(APP, limited)
        await wait_for_certificate(testbed, "new.example")
        assert (await testbed.get(f"http://{CUSTOMER}/")).status == 404


async def test_update_that_a_killed_daemon_left_unfinished_is_discarded(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(APP)
        processes = testbed.proxy.processes
        processes.write_files({LISTED_UPDATE_MARKER: b"1"})
        await processes.runtime_api(processes.pid).request(f"add map {LISTED_HOSTS_MAP} {CUSTOMER} app")
        assert (await testbed.get(f"http://{CUSTOMER}/")).status == 308

        testbed.restart()
        await testbed.set_services(APP)
        assert (await testbed.get(f"http://{CUSTOMER}/")).status == 404


async def test_new_process_gets_time_for_each_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with proxy_testbed(tmp_path) as testbed:
        testbed.hostnames[CUSTOMER] = issued(CUSTOMER)
        await testbed.set_services(APP)
        await wait_for_certificate(testbed, CUSTOMER)

        monkeypatch.setattr("worker.proxy.process.START_TIMEOUT", 0)
        monkeypatch.setattr("worker.proxy.process._START_TIME_PER_CERTIFICATE", 60)
        pid = testbed.proxy.processes.pid
        os.kill(pid, signal.SIGKILL)
        await eventually(lambda: testbed.proxy.processes.pid not in (0, pid))
        assert (await testbed.get("https://app.example.com/")).status == 200
