"""Tests ACME Renewal Information (RFC 9773), profiles, rate limits and slow issuance against a fake, because Pebble lacks them."""

import json
import threading
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from common.identity.x509_utils import certificate_builder, load_certificate, sign_certificate, subject_key_id
from manager.controllers.certificates import acme_client
from manager.controllers.certificates.account import AcmeAccount, AcmeError, AcmeProcessingError

DAY = timedelta(days=1)
PROFILE = "shortlived"
LIMITED_HOST = "limited.example.com"
RESOURCES = {
    "/authorization": {"status": "valid", "identifier": {"type": "dns", "value": "shop.example.com"}, "challenges": []},
    "/certificate": "chain",
}


class FakeAcmeServer(ThreadingHTTPServer):
    """Suggests `renewal` as the renewal window, and records the queried certificate IDs and the orders in `received`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.renewal = (datetime.now(UTC), datetime.now(UTC))
        self.received: list[Any] = []
        self.replaces_problem: tuple[int, str] | None = None  # the status and type with which `replaces` is rejected
        self.order: dict[str, Any] = {"status": "ready"}
        self.finalizations = 0


class _Handler(BaseHTTPRequestHandler):
    server: FakeAcmeServer

    def do_HEAD(self) -> None:
        self._send_json(200, {})

    def do_GET(self) -> None:
        if self.path == "/dir":
            endpoints = {"newNonce": "nonce", "newOrder": "order", "renewalInfo": "renewal"}
            self._send_json(200, {name: f"{self.server.url}/{path}" for name, path in endpoints.items()})
        else:
            self.server.received.append(self.path.removeprefix("/renewal/"))
            start, end = (moment.isoformat().replace("+00:00", "Z") for moment in self.server.renewal)
            self._send_json(200, {"suggestedWindow": {"start": start, "end": end}})

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/order":
            self._place_order(json.loads(urlsafe_b64decode(body["payload"] + "==")))
            return

        if self.path == "/finalize":
            self.server.finalizations += 1
            self.server.order["status"] = "processing"
        self._send_json(200, RESOURCES.get(self.path, self.server.order))

    def _place_order(self, order: dict[str, Any]) -> None:
        self.server.received.append(order)
        if order["identifiers"][0]["value"] == LIMITED_HOST:
            self._send_json(429, {"type": "urn:ietf:params:acme:error:rateLimited"}, {"Retry-After": "172800"})
        elif "replaces" in order and self.server.replaces_problem:
            status, problem = self.server.replaces_problem
            self._send_json(status, {"type": f"urn:ietf:params:acme:error:{problem}"})
        elif order.get("profile") in (None, PROFILE):
            pending_order = {
                "status": "pending",
                "authorizations": [f"{self.server.url}/authorization"],
                "finalize": f"{self.server.url}/finalize",
            }
            self._send_json(201, {**pending_order, "identifiers": order["identifiers"]})
        else:
            self._send_json(
                400, {"type": "urn:ietf:params:acme:error:invalidProfile", "detail": "there is no such profile"}
            )

    def _send_json(self, status: int, body: Any, extra_headers: dict[str, str] | None = None) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        headers = {"Replay-Nonce": "bm9uY2U", "Location": f"{self.server.url}/1", "Content-Length": str(len(data))}
        for name, value in (headers | (extra_headers or {})).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(data)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def server() -> Iterator[FakeAcmeServer]:
    with FakeAcmeServer() as fake:
        thread = threading.Thread(target=fake.serve_forever)
        thread.start()
        yield fake
        fake.shutdown()
        thread.join()


@pytest.fixture
def account(server: FakeAcmeServer) -> AcmeAccount:
    return AcmeAccount(
        directory=f"{server.url}/dir", key=acme_client.generate_pem_private_key(), url=f"{server.url}/account"
    )


def test_renewal_time_is_within_suggested_window(server: FakeAcmeServer, account: AcmeAccount) -> None:
    now, key = datetime.now(UTC).replace(microsecond=0), ec.generate_private_key(ec.SECP256R1())
    chain = sign_certificate(certificate_builder(x509.Name([]), key.public_key(), (now - DAY, now + 90 * DAY)), key)
    server.renewal = (now + 2 * DAY, now + 3 * DAY)
    moment = acme_client.suggested_renewal_time(account, chain)
    assert moment is not None
    assert server.renewal[0] <= moment <= server.renewal[1]
    certificate = load_certificate(chain)
    serial = certificate.serial_number.to_bytes(certificate.serial_number.bit_length() // 8 + 1, "big")
    id_parts = (urlsafe_b64encode(part).decode().rstrip("=") for part in (subject_key_id(certificate).digest, serial))
    assert server.received == [".".join(id_parts)]


@pytest.mark.parametrize("problem", [None, (409, "alreadyReplaced"), (403, "unauthorized"), (400, "malformed")])
def test_renewal_names_its_predecessor_unless_the_ca_rejects_that(
    server: FakeAcmeServer, account: AcmeAccount, problem: tuple[int, str] | None
) -> None:
    now, key = datetime.now(UTC), ec.generate_private_key(ec.SECP256R1())
    chain = sign_certificate(certificate_builder(x509.Name([]), key.public_key(), (now - DAY, now + 90 * DAY)), key)
    server.renewal = (now, now + DAY)
    acme_client.suggested_renewal_time(account, chain)
    certificate_id = server.received.pop()

    server.replaces_problem = problem
    acme_client.create_acme_order(account, ["shop.example.com"], acme_client.generate_pem_private_key(), "", chain)
    expected = [certificate_id, None] if problem else [certificate_id]
    assert [order.get("replaces") for order in server.received] == expected


def test_order_includes_profile(server: FakeAcmeServer, account: AcmeAccount) -> None:
    for profile in ("", PROFILE):
        acme_client.create_acme_order(account, ["shop.example.com"], acme_client.generate_pem_private_key(), profile)
    assert [order.get("profile") for order in server.received] == [None, PROFILE]
    with pytest.raises(AcmeError, match="the CA rejected the request: there is no such profile"):
        acme_client.create_acme_order(account, ["shop.example.com"], acme_client.generate_pem_private_key(), "eternal")


def test_rate_limit_names_the_time_from_its_header(account: AcmeAccount) -> None:
    earliest = datetime.now(UTC) + 2 * DAY
    with pytest.raises(AcmeError) as failure:
        acme_client.create_acme_order(account, [LIMITED_HOST], acme_client.generate_pem_private_key(), "")
    assert earliest <= failure.value.retry_after < earliest + DAY


def test_slow_order_is_resumed_until_it_expires(
    server: FakeAcmeServer, account: AcmeAccount, monkeypatch: pytest.MonkeyPatch
) -> None:
    order = acme_client.create_acme_order(account, ["shop.example.com"], acme_client.generate_pem_private_key(), "")
    with monkeypatch.context() as impatient:
        impatient.setattr(acme_client, "ISSUANCE_TIMEOUT", timedelta())
        server.order["expires"] = "2999-01-01T00:00:00Z"
        with pytest.raises(AcmeProcessingError):
            acme_client.complete_acme_order(account, order, {}, {})

        server.order["expires"] = "2000-01-01T00:00:00Z"
        with pytest.raises(AcmeError, match="the order expired"):
            acme_client.complete_acme_order(account, order, {}, {})

    server.order |= {"status": "valid", "certificate": f"{server.url}/certificate"}
    assert acme_client.complete_acme_order(account, order, {}, {}) == '"chain"'
    assert server.finalizations == 1


def test_order_without_an_expiry_is_resumed_for_a_limited_time(
    account: AcmeAccount, monkeypatch: pytest.MonkeyPatch
) -> None:
    def place_and_complete_order() -> None:
        order = acme_client.create_acme_order(account, ["shop.example.com"], acme_client.generate_pem_private_key(), "")
        acme_client.complete_acme_order(account, order, {}, {})

    monkeypatch.setattr(acme_client, "ISSUANCE_TIMEOUT", timedelta())
    with pytest.raises(AcmeProcessingError):
        place_and_complete_order()

    monkeypatch.setattr(acme_client, "DEFAULT_ORDER_LIFETIME", -DAY)
    with pytest.raises(AcmeError, match="the order expired"):
        place_and_complete_order()
