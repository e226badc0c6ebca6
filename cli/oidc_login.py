"""Implements `shoal login tcp://HOST:PORT`.

The user signs in to the cluster's OpenID Connect provider in a browser. The provider then redirects the browser to a loopback port
(RFC 8252). The result is a context with a client certificate, which `docker` could also use.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import time
from base64 import urlsafe_b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING
from urllib.parse import parse_qs, urlencode, urlsplit

from cli import contexts
from cli.api.address import Endpoint, TlsConfig
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.browser import open_browser
from cli.endpoint import ConnectionOptions, parse_daemon_address
from cli.escape import echo, escape_control_chars
from common.fs.textfiles import read_text
from common.identity.csr import generate_key_and_csr

if TYPE_CHECKING:
    from common.responses.users import OidcProviderJson, SignInJson

SIGN_IN_PATH = "/shoal/v1/sign-in"
SIGN_IN_TIMEOUT = 300.0  # seconds
_SUCCESS_PAGE = "You are signed in to the cluster. You can close this window and return to the terminal."
_FAILURE_PAGE = "Sign-in failed. See the terminal for details."


def sign_in(server: str, options: ConnectionOptions, callback_port: int) -> None:
    """Sign in through the browser, and create or renew the context. A `callback_port` of 0 picks a free one. Raises CliError."""
    name = options.context or parse_daemon_address(server).host
    ca_file = options.cacert or _existing_ca_file(name, server)
    endpoint = parse_daemon_address(server, TlsConfig(ca=ca_file))
    client = DaemonClient(endpoint)
    with _CallbackServer(callback_port) as listener:
        verifier, nonce = secrets.token_urlsafe(48), secrets.token_urlsafe()
        echo(
            f"Open this URL to sign in:\n\n    {(url := _authorization_url(client, listener, verifier, nonce))}\n",
            err=True,
        )
        open_browser(url)
        code = listener.wait_for_code()
        key, csr = generate_key_and_csr()
        body = {"code": code, "verifier": verifier, "nonce": nonce, "redirect": listener.redirect_uri, "csr": csr}
        response: SignInJson = client.post(SIGN_IN_PATH, body)
    _save_context(name, endpoint, ca_file, key, response)
    print(f"Signed in as {escape_control_chars(response['name'])}. Use `shoal --context {name}` to access the cluster.")


def _existing_ca_file(name: str, server: str) -> str:
    """Return the CA file of the existing context that this sign-in renews, or "". Raises CliError."""
    contexts.check_context_name(name)
    if name not in contexts.list_contexts():
        return ""
    context = contexts.load_context(name)
    docker = context["Endpoints"]["docker"]
    if parse_daemon_address(server).url not in contexts.context_addresses(context):
        raise CliError(
            f'context "{name}" already points to {docker["Host"]}: choose another name with `shoal --context NAME login {server}`'
        )
    return str((docker.get("TLS") or {}).get("ca", ""))


def _authorization_url(client: DaemonClient, listener: _CallbackServer, verifier: str, nonce: str) -> str:
    """Build the provider's authorization URL, with a PKCE challenge. Raises CliError."""
    try:
        provider: OidcProviderJson = client.get(SIGN_IN_PATH)
        base_url = provider["address"]
    except ApiError as error:
        if error.status not in (401, 404):
            raise
        base_url = ""
    if not base_url:
        raise CliError(
            "single sign-on is not configured on this cluster (shoald --oidc-issuer): request a context or token from an administrator"
        )
    challenge = urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).decode().rstrip("=")
    params = {"redirect_uri": listener.redirect_uri, "state": listener.state, "nonce": nonce}
    return f"{base_url}&{urlencode({**params, 'code_challenge': challenge, 'code_challenge_method': 'S256'})}"


def _save_context(name: str, endpoint: Endpoint, ca_file: str, key: str, response: SignInJson) -> None:
    files = {"cert": response["certificate"].encode(), "key": key.encode()}
    if ca_file:
        files["ca"] = read_text(ca_file).encode()
    docker = {"Host": endpoint.url, "SkipTLSVerify": False, "TLS": contexts.save_tls_files(name, files)}
    metadata = {"Description": f"Signed in as {response['name']}"}
    contexts.save_context({"Name": name, "Metadata": metadata, "Endpoints": {"docker": docker}})


class _CallbackServer(HTTPServer):
    """Receives the provider's redirect on loopback. Requests with the wrong `state` get a 404 and are otherwise ignored."""

    def __init__(self, port: int) -> None:
        try:
            super().__init__(("127.0.0.1", port), _CallbackHandler)
        except OSError as error:
            raise CliError(
                f"cannot listen on 127.0.0.1:{port} ({error.strerror}): free the port, or choose another with --callback-port"
            ) from None
        self.state = secrets.token_urlsafe()
        self.code = self.failure = ""

    @property
    def redirect_uri(self) -> str:
        return f"http://127.0.0.1:{self.server_port}/"

    def wait_for_code(self) -> str:
        """Wait for the redirect and return the authorization code. Raises CliError."""
        deadline = time.monotonic() + SIGN_IN_TIMEOUT
        while not (self.code or self.failure):
            self.timeout = deadline - time.monotonic()
            if self.timeout <= 0:
                raise CliError("sign-in timed out after 5 minutes: try again")
            self.handle_request()
        if self.failure:
            raise CliError(f"the identity provider rejected the sign-in: {escape_control_chars(self.failure)}")
        return self.code


class _CallbackHandler(BaseHTTPRequestHandler):
    server: _CallbackServer
    timeout = 5.0  # seconds to wait on an idle connection

    def do_GET(self) -> None:
        params = {name: values[0] for name, values in parse_qs(urlsplit(self.path).query).items()}
        if not hmac.compare_digest(params.get("state", "").encode(), self.server.state.encode()):
            self.send_error(404)
            return
        self.server.code = params.get("code", "")
        if not self.server.code:
            self.server.failure = params.get("error_description") or params.get("error") or "no reason given"
        text = (_SUCCESS_PAGE if self.server.code else _FAILURE_PAGE).encode()
        self.send_response(200)
        for name, value in (
            ("Content-Type", "text/plain"),
            ("Content-Length", str(len(text))),
            ("Referrer-Policy", "no-referrer"),
        ):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_: object) -> None:
        """Suppress logging, because the URL contains the authorization code."""
