"""Configures TLS for the API's tcp:// hosts: the server certificate and the CAs trusted for client certificates.

With the --tls settings, the server uses the configured certificate and trusts clients signed by --tls-ca. In a cluster, clients
may instead use a certificate from the cluster CA, or a token and no certificate. Without the settings, the cluster CA issues the
server certificate.

When a rotation drops a root, the client that waits for the rotation still trusts only that root. For a grace period, the server
therefore adds the new root as cross-signed by the old one. If there is none, as after an external CA, it keeps its old certificate.
"""

from __future__ import annotations

import asyncio
import ssl
import time

import msgspec
import structlog

from common.errors import InvalidArgument, ShoalError
from common.fs.textfiles import read_text
from common.identity.certificate import Certificate, certificate_digest, parse_pem_bundle
from common.identity.csr import generate_key_and_csr
from common.identity.identity import NodeIdentity
from common.identity.tls import load_tls_material
from common.protocol import users_api
from common.settings import DaemonSettings
from worker.host import host
from worker.membership.address_check import list_host_addresses
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership

CERTIFICATE_CHECK_INTERVAL = 30.0  # seconds between checks for changed host addresses
RETRY_DELAY = 1.0  # seconds before retrying an unavailable manager
_LOOPBACK_NAMES = ["localhost", "127.0.0.1", "::1"]
_MAX_CACHED_CLIENTS = 1000
_DER = 2  # _ssl.ENCODING_DER

log = structlog.get_logger()


class ApiTls:
    """Maintains the server's TLS `context`. `run` keeps it current as the node's membership and addresses change."""

    def __init__(self, settings: DaemonSettings, membership: NodeMembership, manager: LocalManagerClient) -> None:
        """Load the configured TLS files. Raises InvalidArgument."""
        self._settings = settings
        self._membership = membership
        self._manager = manager
        self._server_pem, self._client_cas = _read_tls_files(settings)
        self._client_ca_digests = (
            {certificate_digest(der) for der in parse_pem_bundle(self._client_cas)} if self._client_cas else set()
        )
        self._verified_clients: dict[bytes, None] = {}  # digests of --tls-ca client certificates, newest last
        self._identity: NodeIdentity | None = None
        self._current_context = _new_server_context()
        self.context = _new_server_context()
        self.context.sni_callback = self._select_context
        self._issued_for: tuple[object, ...] = ()  # names and roots that the issued certificate is for
        self._roots: set[bytes] = set()  # that the node trusted at the last check
        self._grace_ends_at = 0.0  # monotonic time
        self._cross_signed_root = ""
        self._valid_from = 0.0
        self._renew_at = 0.0
        self.ready = asyncio.Event()  # set after the first attempt to get a certificate
        if self._server_pem:
            self.ready.set()

    async def run(self, public_host: str = "") -> None:
        """Track membership changes and renew the server certificate, which also covers `public_host`, until canceled."""
        while True:
            changed = asyncio.create_task(self._membership.wait_for_trust_change())
            self.context.verify_mode = ssl.CERT_REQUIRED if self._membership.is_standalone else ssl.CERT_OPTIONAL
            try:
                delay = await self._update_certificates(public_host)
                self.ready.set()
                await asyncio.wait([changed], timeout=delay)
            finally:
                changed.cancel()

    def is_signed_by_tls_ca(self, connection: ssl.SSLObject) -> bool:
        """Return whether the client's already verified certificate chains to --tls-ca."""
        digest = certificate_digest(connection.getpeercert(binary_form=True) or b"")
        chain = connection._sslobj.get_verified_chain()  # type: ignore[attr-defined]  # public from Python 3.13 on
        if chain is None:  # a resumed TLS session has no chain
            return digest in self._verified_clients
        if self._client_ca_digests.isdisjoint(certificate_digest(cert.public_bytes(_DER)) for cert in chain):
            return False
        self._verified_clients.pop(digest, None)
        self._verified_clients[digest] = None
        if len(self._verified_clients) > _MAX_CACHED_CLIENTS:
            del self._verified_clients[next(iter(self._verified_clients))]
        return True

    async def _update_certificates(self, public_host: str) -> float | None:
        """Use the cluster CA's certificates unless one is configured. Return the seconds until the next check, or None."""
        if self._client_cas:
            return None
        if self._membership.is_standalone:
            self._server_pem, self._issued_for = "", ()
            return None

        grace = self._update_grace_period()
        if not grace:
            return await self._ensure_certificate(public_host)
        if not self._cross_signed_root:
            return grace
        return min(grace, await self._ensure_certificate(public_host))

    def _update_grace_period(self) -> float:
        """Start or end the grace period after a rotation, and return its remaining seconds."""
        identity = self._membership.identity
        roots = set(parse_pem_bundle(identity.roots)) if identity.roots else set()
        if roots < self._roots:
            self._grace_ends_at = time.monotonic() + users_api.ROOT_ROTATION_GRACE_PERIOD
        self._roots = roots

        grace = max(0.0, self._grace_ends_at - time.monotonic())
        cross_signed_root = _find_cross_signed_root(identity) if grace else ""
        if cross_signed_root != self._cross_signed_root:
            self._cross_signed_root = cross_signed_root
            self._identity = None
        return grace

    async def _ensure_certificate(self, public_host: str) -> float:
        """Obtain or renew the server certificate, and return the seconds until the next check."""
        interfaces = await asyncio.to_thread(list_host_addresses, self._settings.bridge_name)
        addresses = (str(address) for assigned in interfaces.values() for address in assigned)
        names = [*self._settings.tls_names, *_LOOPBACK_NAMES, *filter(str.isascii, [host.hostname()]), *addresses]
        if public_host and public_host not in names:
            names.append(public_host)
        desired = (names, self._membership.identity.roots)
        if not self._membership.runs_manager or (
            desired == self._issued_for and self._valid_from <= time.time() < self._renew_at
        ):
            return CERTIFICATE_CHECK_INTERVAL
        try:
            key, csr = await asyncio.to_thread(generate_key_and_csr)
            response = await self._manager.call(
                "POST", users_api.SERVER_CERTIFICATE_PATH, users_api.ServerCertificateRequest(csr, names)
            )
        except ShoalError as error:
            log.warning("failed to obtain API server certificate, retrying", reason=error.message)
            return RETRY_DELAY
        certificate = msgspec.json.decode(response, type=str)
        parsed = Certificate.from_pem(certificate)
        self._server_pem, self._identity = key + certificate, None
        self._valid_from = parsed.not_before
        self._issued_for, self._renew_at = desired, (parsed.not_before + parsed.not_after) / 2
        return CERTIFICATE_CHECK_INTERVAL

    def _select_context(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> int | None:
        """Switch each handshake to a context with the current roots, because an SSLContext cannot remove a trusted root."""
        if self._identity is not self._membership.identity:
            context, identity = _new_server_context(), self._membership.identity
            server_pem = self._server_pem or (identity.keys.tls + identity.certificate if identity.keys else "")
            if not (server_pem and (trusted := self._client_cas + identity.roots)):
                return ssl.ALERT_DESCRIPTION_INTERNAL_ERROR  # the node left its cluster or is locked
            load_tls_material(context, server_pem + self._cross_signed_root, trusted)
            self._current_context, self._identity = context, identity
        connection.context = self._current_context
        return None


def _find_cross_signed_root(identity: NodeIdentity) -> str:
    """Return it as PEM, or "". The chain of a certificate that the node has received during a rotation includes it."""
    if not (identity.roots and identity.certificate):
        return ""
    root = Certificate.from_pem(identity.roots)
    for certificate in map(Certificate.from_der, parse_pem_bundle(identity.certificate)):
        if certificate.subject == root.subject and certificate.issuer != root.issuer:
            return ssl.DER_cert_to_PEM_cert(certificate.der)
    return ""


def _new_server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def _read_tls_files(settings: DaemonSettings) -> tuple[str, str]:
    """Return the server's key and certificate, and the client CAs, as PEM ("" if not configured). Raises InvalidArgument."""
    if not settings.tls_ca:
        return "", ""
    try:
        server_pem = "\n".join(read_text(path) for path in (settings.tls_key, settings.tls_cert))
        client_cas = read_text(settings.tls_ca) + "\n"
        load_tls_material(_new_server_context(), server_pem, client_cas)
    except (ssl.SSLError, OSError, ValueError) as error:
        raise InvalidArgument(
            f"failed to load TLS files {settings.tls_cert}, {settings.tls_key} and {settings.tls_ca} ({error}): "
            "they must be PEM files, and the key must match the certificate"
        ) from None
    return server_pem, client_cas
