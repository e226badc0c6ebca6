"""Tests how long a sign-in at the dashboard's domain lasts, where it is valid, and the limit on failed ones."""

import http.client
import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import quote

import pytest

from common.protocol.users_api import token_digest
from common.web.dashboard import SESSION_PATH, SIGN_IN_PATH, TICKET_PATH
from tests.dashboard.team import Team
from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import DOMAIN_PATH, HOSTNAME, DomainClient, dashboard_domain
from tests.harness.wait import until
from worker.api.domain.failed_sign_ins import MAX_FAILURES_PER_SOURCE

USERS_PATH = "/shoal/v1/cluster/users"
ANN_PATH = f"{USERS_PATH}/ann"
WATCH_PATH = "/shoal/v1/cluster/watch"
REJECTED = (401, 429)  # the tests share one address, and so its limit


@pytest.fixture(scope="module")
def audit_log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit") / "audit.log"


@pytest.fixture(scope="module")
def shoald(audit_log: Path) -> Iterator[Daemon]:
    with daemon("--audit-log", str(audit_log)) as node:
        node.docker("swarm", "init", "--advertise-addr", node.address)
        yield node


@pytest.fixture(scope="module")
def client(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DomainClient]:
    with dashboard_domain(shoald, tmp_path_factory.mktemp("domain")) as domain_client:
        yield domain_client


@pytest.fixture
def token(shoald: Daemon, client: DomainClient) -> Iterator[str]:
    issued = shoald.call_api(USERS_PATH, "POST", body={"Name": "ann", "Role": "admin"})["Token"]
    until(lambda: client.request("GET", "/_ping", token=issued).status == 200, "the token is accepted")
    yield issued
    shoald.status(f"{ANN_PATH}?force=1", "DELETE")


def sign_in(client: DomainClient, token: str) -> str:
    response = client.request("POST", SESSION_PATH, token=token)
    assert response.status == 200, response.body
    return response.json()["token"]


def issue_ticket(client: DomainClient, session: str, path: str) -> str:
    ticket = client.request("POST", f"{TICKET_PATH}?for={quote(path)}", token=session).json()["ticket"]
    return f"{path}?ticket={ticket}"


def list_sessions(shoald: Daemon) -> list[dict[str, str]]:
    return [each for each in shoald.call_api(f"{ANN_PATH}/tokens") if each["Kind"] == "dashboard"]


def test_session_lasts_a_week_and_cannot_be_exchanged(shoald: Daemon, client: DomainClient, token: str) -> None:
    session = sign_in(client, token)
    assert session != token
    assert sign_in(client, session) == session

    (stored,) = list_sessions(shoald)
    lifetime = datetime.fromisoformat(stored["Until"]) - datetime.fromisoformat(stored["CreatedAt"])
    assert lifetime == timedelta(days=7)

    short = shoald.call_api(f"{ANN_PATH}/tokens", "POST", body={"Name": "short", "Expires": 3600})["Token"]
    until(lambda: client.request("POST", SESSION_PATH, token=short).status == 200, "the token is accepted")
    assert datetime.fromisoformat(list_sessions(shoald)[-1]["Until"]) <= datetime.now(UTC) + timedelta(hours=1)


def test_session_and_its_tickets_are_valid_only_at_the_domain(
    shoald: Daemon, client: DomainClient, token: str, tmp_path: Path
) -> None:
    session = sign_in(client, token)
    shoald.call_api("/shoal/v1/cluster/api", "POST", body={})
    team = Team(shoald, tmp_path)

    def get_status(path: str, credential: str) -> int:
        with suppress(OSError):
            return team.send(team.manager_origin, "GET", path, None, {"Authorization": f"Bearer {credential}"})[0]
        return 0

    until(lambda: get_status("/info", token) == 200, "the TCP API listens")
    assert get_status("/info", session) == 401
    path = issue_ticket(client, session, "/info")
    assert get_status(path, "") == 401
    assert client.request("GET", path).status == 200
    assert client.request("GET", path).status in REJECTED


@pytest.mark.parametrize(
    "origin", [f"https://{HOSTNAME}:8443", f"https://app.{HOSTNAME}", "https://example.com", "null"]
)
def test_pages_of_other_origins_are_rejected(client: DomainClient, token: str, origin: str) -> None:
    session = sign_in(client, token)
    requests = [
        ("POST", SESSION_PATH),
        ("DELETE", SESSION_PATH),
        ("POST", f"{TICKET_PATH}?for=/info"),
        ("POST", SIGN_IN_PATH),
        ("OPTIONS", "/info"),
        ("GET", issue_ticket(client, session, WATCH_PATH)),
    ]
    for method, path in requests:
        response = client.request(method, path, token=session, headers={"Origin": origin})
        assert response.status == 403, path
        assert "Access-Control-Allow-Origin" not in response.headers

    page = client.request("GET", "/dashboard/")
    assert page.headers["X-Frame-Options"] == "DENY"
    assert page.headers["Cross-Origin-Opener-Policy"] == "same-origin"


@pytest.mark.parametrize(
    ("receiver", "host_header"),
    [(f"app.{HOSTNAME}", HOSTNAME), (f"{HOSTNAME}:8443", HOSTNAME), (f"{HOSTNAME}:8443", f"{HOSTNAME}:8443")],
)
def test_code_that_was_sent_to_another_origin_is_rejected(
    client: DomainClient, receiver: str, host_header: str
) -> None:
    body = {"code": "c", "verifier": "v", "nonce": "n", "redirect": f"https://{receiver}/dashboard/"}
    response = client.request("POST", SIGN_IN_PATH, body, headers={"Host": host_header})
    assert response.status == 403
    assert "only the dashboard can use single sign-on" in response.json()["message"]


def sign_out(_: Daemon, client: DomainClient, session: str) -> None:
    assert client.request("DELETE", SESSION_PATH, token=session).status == 204


def revoke_session(shoald: Daemon, _: DomainClient, session: str) -> None:
    shoald.call_api(f"{ANN_PATH}/tokens/{token_digest(session, at_domain=True).hex()[:12]}", "DELETE")


def renew_own_token(_: Daemon, client: DomainClient, session: str) -> None:
    assert client.request("POST", f"{ANN_PATH}/renew", {}, token=session).json()["Token"]


def remove_user(shoald: Daemon, *_: object) -> None:
    shoald.call_api(f"{ANN_PATH}?force=1", "DELETE")


def rotate_root_ca(shoald: Daemon, *_: object) -> None:
    assert shoald.shoal("swarm", "ca", "--rotate").returncode == 0


def replace_key(shoald: Daemon, *_: object) -> None:
    shoald.call_api(f"{DOMAIN_PATH}/replace-key", "POST")


def disable_and_enable(shoald: Daemon, *_: object) -> None:
    shoald.call_api(DOMAIN_PATH, "DELETE")
    shoald.call_api(DOMAIN_PATH, "POST", body={"Hostname": HOSTNAME})


@pytest.mark.parametrize(
    "end", [sign_out, revoke_session, renew_own_token, remove_user, rotate_root_ca, replace_key, disable_and_enable]
)
def test_session_ends_with_its_streams(
    shoald: Daemon, client: DomainClient, token: str, end: Callable[[Daemon, DomainClient, str], None]
) -> None:
    session = sign_in(client, token)
    with client.stream("GET", issue_ticket(client, session, WATCH_PATH)) as stream:
        assert stream.readline()
        end(shoald, client, session)
        with suppress(ConnectionError, http.client.IncompleteRead):
            for line in stream:
                assert json.loads(line)["type"] != "still", "the stream has stayed open until its keepalive"

    client.wait_until_served()
    assert client.request("GET", SESSION_PATH, token=session).status in REJECTED
    assert end is remove_user or list_sessions(shoald) == []


def test_session_ends_when_it_changes_the_hostname(shoald: Daemon, client: DomainClient, token: str) -> None:
    session = sign_in(client, token)
    moved = replace(client, hostname="admin.example.com")
    with suppress(ConnectionError):  # the old hostname's connections close immediately
        assert client.request("POST", DOMAIN_PATH, {"Hostname": moved.hostname}, token=session).status == 204
    moved.wait_until_served()
    assert not client.is_served()
    assert moved.request("GET", SESSION_PATH, token=session).status in REJECTED
    later_session = sign_in(moved, token)

    shoald.call_api(DOMAIN_PATH, "POST", body={"Hostname": HOSTNAME})
    client.wait_until_served()
    for ended in (session, later_session):
        assert client.request("GET", SESSION_PATH, token=ended).status in REJECTED


def test_session_survives_a_new_allow_list_and_a_restart(shoald: Daemon, client: DomainClient, token: str) -> None:
    session = sign_in(client, token)
    shoald.call_api(DOMAIN_PATH, "POST", body={"Hostname": HOSTNAME, "Allow": ["0.0.0.0/0"]})
    shoald.stop()
    shoald.start()

    def is_signed_in() -> bool:
        with suppress(OSError, http.client.HTTPException):
            status = client.request("GET", SESSION_PATH, token=session).status
            assert status not in REJECTED
            return status == 200
        return False

    until(is_signed_in, "the manager serves the session again")


def test_failures_are_limited_but_valid_credentials_work(
    shoald: Daemon, client: DomainClient, token: str, audit_log: Path
) -> None:
    start = len(audit_log.read_text())
    attempts = 10 * MAX_FAILURES_PER_SOURCE
    responses = [client.request("POST", SESSION_PATH, token="shoal_invalid") for _ in range(attempts)]
    limited = [response for response in responses if response.status == 429]
    assert len(limited) > attempts / 2
    assert int(limited[0].headers["Retry-After"]) > 0

    session = sign_in(client, token)
    assert client.request("GET", issue_ticket(client, session, "/info")).status == 200

    def read_entries() -> list[dict[str, object]]:
        return [json.loads(line) for line in audit_log.read_text()[start:].splitlines()]

    until(lambda: any(entry["user"] == "ann" for entry in read_entries()), "the sign-in is in the audit log")
    assert sum(entry["status"] in REJECTED for entry in read_entries()) == attempts - len(limited)
    assert "too many failed sign-ins" in shoald.log.read_text()


def test_user_create_names_the_url_on_standard_error_only(shoald: Daemon, client: DomainClient) -> None:
    result = shoald.shoal("user", "create", "bob", "--role", "view", "--token")
    assert result.stdout.split() == [result.stdout.strip()]
    assert client.url in result.stderr
