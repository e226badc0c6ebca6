"""Tests the path of requests to the dashboard's domain on one daemon, with HAProxy and Pebble."""

import json
import os
import signal
import ssl
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from common.web.dashboard import NOT_BUILT_MESSAGE
from common.web.service_routes import CLUSTER_PROBE_PATH, DASHBOARD_PROBE_SCHEME, PROBE_SCHEME_HEADER
from examples.lab.host import REPO
from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import (
    DOMAIN_PATH,
    HOSTNAME,
    DomainClient,
    dashboard_domain,
    read_until,
    send_message,
    wait_until_closed,
)
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.services import WEB, Services
from tests.harness.wait import until

SETTINGS_PATH = "/shoal/v1/cluster/web/settings"
CONNECTION_LIMIT = 64


@pytest.fixture(scope="module")
def audit_log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit") / "audit.log"


@pytest.fixture(scope="module")
def shoald(audit_log: Path) -> Iterator[Daemon]:
    with daemon("--audit-log", str(audit_log), "--limits", f"connections={CONNECTION_LIMIT}") as instance:
        instance.docker("load", "-i", str(busybox_archive()))
        instance.docker("swarm", "init", "--advertise-addr", instance.address)
        yield instance
        assert "Traceback" not in instance.log.read_text()


@pytest.fixture(scope="module")
def served_domain(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DomainClient]:
    with dashboard_domain(shoald, tmp_path_factory.mktemp("pebble")) as domain_client:
        yield domain_client


@pytest.fixture
def client(shoald: Daemon, served_domain: DomainClient) -> DomainClient:
    """Return the client, after undoing the settings of earlier tests."""
    shoald.call_api(SETTINGS_PATH, "POST", body={"Trusted": [], "ProxyProtocol": False})
    enable(shoald)
    served_domain.wait_until_served()
    return served_domain


@pytest.fixture(scope="module")
def token(shoald: Daemon) -> str:
    return str(shoald.call_api("/shoal/v1/cluster/users", "POST", body={"Name": "root", "Role": "admin"})["Token"])


@pytest.fixture
def services(shoald: Daemon) -> Iterator[Services]:
    instance = Services(shoald)
    yield instance
    instance.remove_all()
    instance.close()


def enable(shoald: Daemon, *allow: str, hostname: str = HOSTNAME) -> None:
    shoald.call_api(DOMAIN_PATH, "POST", body={"Hostname": hostname, "Allow": allow})


def audited_addresses(client: DomainClient, token: str, audit_log: Path, **headers: str) -> set[str]:
    """Create a config at the domain, and return the addresses in the node's and the cluster's audit log."""
    name = f"c{os.urandom(4).hex()}"
    spec = {"Name": name, "Data": "eA=="}
    assert client.request("POST", f"/configs/create?name={name}", spec, token=token, headers=headers).status == 201

    (line,) = until(lambda: [each for each in audit_log.read_text().splitlines() if name in each], "the audit entry")
    record = client.find_audit_record(name, token=token)
    return {json.loads(line)["address"], record["Address"]}


def status_or_error(client: DomainClient, **options: object) -> int | str:
    try:
        return client.request("GET", "/", **options).status
    except OSError as error:
        return repr(error)


def test_domain_redirects_to_the_page_and_requires_a_token_for_the_api(client: DomainClient, token: str) -> None:
    assert client.request("GET", "/").headers["Location"] == "/dashboard/"
    page = client.request("GET", "/dashboard/")
    assert page.status == 200 or page.json()["message"] == NOT_BUILT_MESSAGE
    for path in ("/info", "/containers/json", "/v1.43/services", "/shoal/v1/cluster/users"):
        assert client.request("GET", path).status == 401
        assert client.request("GET", path, token=token).status == 200
    assert client.request("GET", "/dashboard/session", token=token).json()["user"]["name"] == "root"


def test_uptime_monitor_can_follow_the_redirect_with_head(client: DomainClient) -> None:
    assert client.request("HEAD", "/dashboard/").status == client.request("GET", "/dashboard/").status


def test_anonymous_visitor_gets_clear_errors_and_no_version(client: DomainClient, token: str) -> None:
    refused = client.request("GET", "/info", headers={"Origin": "http://["})
    assert (refused.status, refused.headers["Server"]) == (403, "Shoal")
    assert client.request("GET", "/v1.44/" + "/" * 30_000).status == 414
    assert client.request("GET", "/info", token=token).headers["Server"].startswith("Shoal/")


def test_client_deploys_through_the_domain_and_moves_it(
    shoald: Daemon, client: DomainClient, token: str, tmp_path: Path
) -> None:
    (tmp_path / "roots.pem").write_text(client.roots)
    (tmp_path / "hosts").write_text(f"{shoald.address} {HOSTNAME}\n")
    (tmp_path / "compose.yaml").write_text(
        "{name: ci, services: {app: {image: busybox, command: sleep 600, stop_signal: SIGKILL}}}"
    )
    script = f"""
        mount --bind hosts /etc/hosts
        export SHOAL_CONFIG=$PWD/config SHOAL_TOKEN={token} SSL_CERT_FILE=$PWD/roots.pem PYTHONPATH={REPO}
        shoal() {{ {sys.executable} -m shoal "$@"; }}
        SHOAL_HOST={client.url} shoal up --wait
        shoal context create team --docker host={client.url}
        shoal --context team down
        shoal context ls
        shoal --context team cluster api disable
        shoal -H {client.url} cluster dashboard enable moved.example.com
    """
    outside = ("nsenter", f"--net={client.netns}", "unshare", "--mount")
    output = run(*outside, "sh", "-ec", f"cd {tmp_path}; {script}")
    assert "tcp://" not in output
    assert "has moved to moved.example.com" in output
    until(lambda: not client.is_served(), "the move has reached the node, so that the next test waits for the way back")


def test_manager_does_not_send_the_key_to_an_admin(shoald: Daemon, client: DomainClient, token: str) -> None:
    assert client.request("GET", "/shoal/v1/users/domain", token=token).status == 404
    assert shoald.status("/shoal/v1/users/domain", "GET") == 404


def test_port_80_redirects_and_another_host_header_is_misdirected(client: DomainClient, token: str) -> None:
    redirect = client.request("GET", "/dashboard/?a=b", plain=True)
    assert (redirect.status, redirect.headers["Location"]) == (308, f"{client.url}/dashboard/?a=b")
    assert client.request("GET", "/info", token=token, headers={"Host": "shop.example.com"}).status == 421
    assert client.request("GET", "/info", token=token, headers={"Host": "DASH.example.com:443"}).status == 200


def test_responses_have_hsts_and_remove_a_service_worker(shoald: Daemon, client: DomainClient) -> None:
    refused = client.request("GET", "/info")
    assert refused.headers["Strict-Transport-Security"] == "max-age=31536000"
    assert "default-src 'none'" in refused.headers["Content-Security-Policy"]
    assert "Clear-Site-Data" not in refused.headers

    script = client.request("GET", "/sw.js", headers={"Service-Worker": "script"})
    assert (script.status, script.headers["Clear-Site-Data"]) == (404, '"storage"')
    assert "Strict-Transport-Security" not in shoald.curl("/_ping", "-i")


def test_audit_logs_have_the_visitors_address(
    shoald: Daemon, client: DomainClient, token: str, audit_log: Path
) -> None:
    forwarded = {"X-Forwarded-For": "192.0.2.66, 203.0.113.7"}
    assert audited_addresses(client, token, audit_log, **forwarded) == {shoald.outside_address}
    over_ipv6 = replace(client, netns=Path("/run/netns", shoald.netns), address="::1")
    assert audited_addresses(over_ipv6, token, audit_log) == {"::1"}

    shoald.call_api(SETTINGS_PATH, "POST", body={"Trusted": [f"{shoald.outside_address}/32"]})
    until(lambda: audited_addresses(client, token, audit_log, **forwarded) == {"203.0.113.7"}, "the proxy is trusted")

    shoald.call_api(SETTINGS_PATH, "POST", body={"ProxyProtocol": True})
    balancer = replace(client, preamble=b"PROXY TCP6 2001:db8::7 2001:db8::1 40000 443\r\n")
    balancer.wait_until_served()
    assert audited_addresses(balancer, token, audit_log, **forwarded) == {"2001:db8::7"}


def test_allow_list_closes_open_connections_and_exempts_webhooks(
    shoald: Daemon, client: DomainClient, token: str
) -> None:
    local = replace(client, netns=Path("/run/netns", shoald.netns), address="127.0.0.1")
    with client.websocket("/events", token) as excluded, local.websocket("/events", token) as allowed:
        enable(shoald, "127.0.0.0/8")
        wait_until_closed(excluded)
        shoald.docker("volume", "create", "announced")
        read_until(allowed, b"announced")

    refused = client.request("GET", "/info", token=token, headers={"X-Forwarded-For": "127.0.0.1"})
    assert refused.status == 403
    assert f"your address {shoald.outside_address} is not on" in refused.json()["message"]
    assert client.request("GET", "/dashboard/").status == 403
    assert b"allow list" not in client.request("POST", "/hooks/shop", {}).body
    assert client.request("GET", "/hooks/../info", token=token).status != 200


def test_refusal_of_a_trusted_proxys_own_address_names_the_proxy_protocol(shoald: Daemon, client: DomainClient) -> None:
    enable(shoald, "192.0.2.0/24")
    shoald.call_api(SETTINGS_PATH, "POST", body={"Trusted": [f"{shoald.outside_address}/32"]})

    def read_page() -> bytes:
        with suppress(OSError):  # a new allow list closes open connections
            return client.request("GET", "/").body
        return b""

    until(lambda: b"--proxy-protocol on" in read_page(), "the refusal names the setting")

    visitor = client.request("GET", "/", headers={"X-Forwarded-For": "203.0.113.7"})
    assert "your address 203.0.113.7 is not on" in visitor.json()["message"]


def test_probe_gets_the_domains_own_response_despite_the_allow_list(shoald: Daemon, client: DomainClient) -> None:
    enable(shoald, "192.0.2.0/24")
    until(lambda: status_or_error(client) == 403, "the allow list applies")
    response = client.request("GET", CLUSTER_PROBE_PATH)
    assert (response.status, response.headers[PROBE_SCHEME_HEADER]) == (204, DASHBOARD_PROBE_SCHEME)


def test_terminal_and_large_transfers_work(shoald: Daemon, client: DomainClient, token: str) -> None:
    container = shoald.launch("shell", "sh", "-c", "head -c 20000000 /dev/urandom >/big; echo written; exec sleep 600")
    with client.websocket(f"/containers/{container}/logs?follow=1&stdout=1", token) as logs:
        read_until(logs, b"written")

    shell = {"Cmd": ["sh"], "Tty": True, "AttachStdin": True, "AttachStdout": True}
    exec_id = client.request("POST", f"/containers/{container}/exec", shell, token=token).json()["Id"]
    with client.websocket(f"/dashboard/exec/{exec_id}", token) as terminal:
        send_message(terminal, b"echo $((111 * 111))\n")
        read_until(terminal, b"12321")

    closing = {"Connection": "close"}
    archive = client.request("GET", f"/containers/{container}/archive?path=/big", token=token, headers=closing).body
    assert client.request("PUT", f"/containers/{container}/archive?path=/tmp", archive, token=token).status == 200
    shoald.docker("exec", container, "cmp", "/big", "/tmp/big")
    shoald.remove_containers(container)


def test_idle_connection_is_closed_but_an_authenticated_one_stays(
    shoald: Daemon, client: DomainClient, token: str
) -> None:
    with client.websocket("/events", token) as events, client.connect_tls() as idle:
        wait_until_closed(idle)
        shoald.docker("volume", "create", "later")
        read_until(events, b"later")


def test_daemon_does_not_buffer_megabytes_of_anonymous_headers(client: DomainClient) -> None:
    headers = {f"X-{number}": "a" * 30_000 for number in range(40)}
    with pytest.raises((ConnectionError, ssl.SSLError)):
        client.request("GET", "/", headers=headers)


@pytest.mark.parametrize("is_chunked", [False, True])
def test_anonymous_visitor_gets_the_response_to_a_large_body(client: DomainClient, is_chunked: bool) -> None:
    body = bytes(2 << 20)
    headers = {}
    if is_chunked:
        body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        headers = {"Transfer-Encoding": "chunked"}
    assert client.request("POST", "/hooks/shop", body, headers=headers).status == 401


def test_interrupted_connections_leave_no_sockets(shoald: Daemon, client: DomainClient, token: str) -> None:
    def count_descriptors() -> int:
        assert shoald.process is not None
        return len(os.listdir(f"/proc/{shoald.process.pid}/fd"))

    hello = ssl.MemoryBIO()
    handshake = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname=HOSTNAME)
    with suppress(ssl.SSLWantReadError):
        handshake.do_handshake()
    first_record = hello.read()
    before = count_descriptors()

    for _ in range(10):
        for rest in (b"", b"not TLS" * 10):
            with client.connect_tcp() as sock:
                sock.sendall(first_record + rest)
                sock.recv(1)
        with client.connect_tls() as sock:
            sock.sendall(b"GET /info HT")
        with client.websocket("/events", token):
            pass

    until(lambda: count_descriptors() < before + 10, "the daemon has closed the sockets")


def test_one_visitor_cannot_take_the_connections_of_others(shoald: Daemon, client: DomainClient, token: str) -> None:
    local = replace(client, netns=Path("/run/netns", shoald.netns), address="127.0.0.1")
    with ExitStack() as stack:
        opened = 0
        with suppress(ConnectionError, ssl.SSLError):
            while opened <= CONNECTION_LIMIT:
                stack.enter_context(client.websocket("/events", token))
                opened += 1

        assert CONNECTION_LIMIT // 2 < opened <= CONNECTION_LIMIT
        assert local.request("GET", "/info", token=token).status == 200
        assert shoald.is_responding()


@pytest.mark.parametrize("tls", ["", "passthrough"])
def test_wildcard_route_never_gets_requests_for_the_domain(
    shoald: Daemon, services: Services, client: DomainClient, tls: str
) -> None:
    routes = [{"Host": "*.example.com", "Port": 80, "TLS": tls}, {"Host": "shop.example.com", "Port": 80}]
    services.create_through_api({"Command": [*WEB]}, Name="shop", Web=routes)
    shop = replace(client, hostname="shop.example.com", roots="")
    until(lambda: status_or_error(shop) == 200, "the route is served")

    assert client.is_served()
    for host in (HOSTNAME, "DASH.example.com.:443"):
        assert shop.request("GET", "/", headers={"Host": host}).status == 421
    assert client.request("GET", "/", plain=True).headers["Location"] == f"{client.url}/"

    shoald.call_api(SETTINGS_PATH, "POST", body={"Trusted": [f"{shoald.outside_address}/32"]})
    decrypted = {"X-Forwarded-Proto": "https"}
    until(lambda: status_or_error(client, plain=True, headers=decrypted) == 421, "a decrypted request is refused")


@contextmanager
def continuous_requests(client: DomainClient) -> Iterator[Counter[int | str]]:
    outcomes: Counter[int | str] = Counter()
    done = threading.Event()

    def send_requests() -> None:
        while not done.is_set():
            outcomes[status_or_error(client)] += 1

    thread = threading.Thread(target=send_requests)
    thread.start()
    try:
        yield outcomes
    finally:
        done.set()
        thread.join()


def test_changing_the_domain_closes_its_connections_and_disturbs_no_route(
    shoald: Daemon, services: Services, client: DomainClient, token: str
) -> None:
    services.create_through_api({"Command": [*WEB]}, Name="shop", Web=[{"Host": "shop.example.com", "Port": 80}])
    tasks = services.until_running("shop", 1)
    shop = replace(client, hostname="shop.example.com", roots="")
    until(lambda: status_or_error(shop) == 200, "the route is served")
    renamed = replace(client, hostname="admin.example.com")

    with continuous_requests(shop) as outcomes:
        with client.websocket("/events", token) as events:
            enable(shoald, hostname=renamed.hostname)
            wait_until_closed(events)
        renamed.wait_until_served()
        assert not client.is_served()

        with renamed.websocket("/events", token) as events:
            shoald.call_api(DOMAIN_PATH, "DELETE")
            wait_until_closed(events)
        until(lambda: status_or_error(renamed, plain=True) == 404, "the proxy has dropped the hostname")

        enable(shoald)
        client.wait_until_served()

    assert set(outcomes) == {200}
    assert services.running("shop") == tasks


def test_replaced_key_is_served_without_a_restart(shoald: Daemon, client: DomainClient) -> None:
    def served_certificate() -> bytes | None:
        with suppress(OSError), client.connect_tls() as sock:
            return sock.getpeercert(binary_form=True)
        return None

    before = served_certificate()
    shoald.call_api(f"{DOMAIN_PATH}/replace-key", "POST")
    until(lambda: served_certificate() not in (before, None), "a new certificate is served", timeout=90)


def test_domain_explains_that_its_certificate_is_missing(shoald: Daemon, client: DomainClient, token: str) -> None:
    directory = shoald.call_api(SETTINGS_PATH)["Directory"]
    shoald.call_api(SETTINGS_PATH, "POST", body={"Directory": "https://127.0.0.1:9/directory"})
    try:
        enable(shoald, hostname="new.example.com")
        unverified = replace(client, hostname="new.example.com", roots="")
        until(lambda: status_or_error(unverified) == 503, "the new hostname responds")
        assert "has not been issued yet" in unverified.request("GET", "/info", token=token).json()["message"]
    finally:
        shoald.call_api(SETTINGS_PATH, "POST", body={"Directory": directory})


def test_internal_networks_are_blocked_from_the_domain(shoald: Daemon, client: DomainClient) -> None:
    assert "443" in run(*shoald.inside("sh", "-c", "nft list ruleset | grep -A3 'set served'"))


def test_domain_recovers_from_a_crash_of_the_daemon_or_its_manager(
    shoald: Daemon, client: DomainClient, token: str
) -> None:
    shoald.kill()
    shoald.start()
    client.wait_until_served()

    with client.websocket("/events", token) as events:
        manager = shoald.manager_pid()
        assert manager is not None
        os.kill(manager, signal.SIGKILL)
        wait_until_closed(events)
    client.wait_until_served()
    assert client.request("GET", "/services", token=token).status == 200
