"""Web addresses of services, the certificates for them, and what the cluster's managers know of the authority that gives those."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Object, Spec, Unsigned, Unsigned32

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
TLS_HTTPS, TLS_OFF, TLS_BOTH, TLS_PASSTHROUGH = "", "off", "both", "passthrough"  # WebAddress.tls


class WebRoute(Spec, frozen=True, kw_only=True):
    """One address at which a service answers people: all paths of `host` that begin with `path`.

    `host`: lower case, in ASCII; *.example.com stands for one more label. `path`: "" or /api, without a slash at its end. `port`: of the
    tasks, 0 for the only one that their image exposes. `tls`: HTTPS, to which HTTP is redirected; PLAIN, HTTP alone; BOTH without a
    redirect; THROUGH, TLS that the tasks speak themselves, led to them by its name. `protocol` towards the tasks: "" is HTTP/1.1, else
    h2c or https.

    `certificate` is a secret with a certificate chain and its key, instead of one from the cluster's authority; `accounts` a secret with
    lines NAME:HASH as htpasswd writes them; `errors` leads from a status to a config with the page. All three by name, by id once the
    service is stored. `users` are such lines by themselves: who is in one of both lists may come in, and nobody else where there is one.

    `exact`: the address is `path` alone, without those below it. `strip`: tasks get the path without `path`. `weight`: the service shares
    the address with others that have one, too. `redirect`: to another address, instead of the tasks. `also`: further names, which are
    redirected to `host`. `headers` are set in answers, and `request_headers` in requests; "" removes one. `login`: the URL of a service
    that is asked first, and says 2xx for yes. `allow`: networks of clients, all where it is empty. `rate`: requests of one client, as 20/s
    or 100/m. `max_body` in bytes, `timeout` in nanoseconds until the tasks answer; 0 for the usual. `sticky`: a client stays with its task.
    `maintenance`: every answer is the page for 503. `proxy_protocol`: v1 or v2, as of PortConfig. `raw`: lines of HAProxy's configuration
    for the service's backend, for admins.
    """

    host: str = ""
    path: str = ""
    port: Unsigned32 = 0
    tls: str = TLS_HTTPS
    protocol: str = ""
    certificate: str = ""
    exact: bool = False
    strip: bool = False
    weight: Unsigned32 = 0
    redirect: str = ""
    also: list[str] = []
    headers: dict[str, str] = {}
    request_headers: dict[str, str] = {}
    accounts: str = ""
    users: list[str] = []
    login: str = ""
    allow: list[str] = []
    rate: str = ""
    max_body: Unsigned = 0
    timeout: int = 0
    compress: bool = False
    sticky: bool = False
    errors: dict[str, str] = {}
    maintenance: bool = False
    proxy_protocol: str = ""
    raw: list[str] = []

    @property
    def host_path(self) -> str:
        """As people write it, without the port of the tasks."""
        return f"{self.host}{self.path}"

    @property
    def url(self) -> str:
        return f"{'http' if self.tls == TLS_OFF else 'https'}://{self.host_path}"


class Certificate(Spec, frozen=True, kw_only=True):
    """`chain`: PEM, the certificate itself first. `key`: PEM, as nodes get it."""

    names: list[str] = []
    chain: str = ""
    key: str = ""


class WebCertificateSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """`name` is the first of `names`, which are one certificate's."""

    name: str = ""
    names: list[str] = []


class WebCertificate(Object, frozen=True, kw_only=True):
    """A certificate that the cluster has, or wants, from its authority. The leader alone writes it (manager/certificates).

    `sealed_key` belongs to `chain`, which is empty until the first order is through. `renew_at`: when the next one is due. `order` is one
    that is under way, as the `acme` library writes it, with its sealed key: the next leader goes on with it. `failures` in a row, the
    last one's reason in `trouble`; nothing is tried before `next_try`.
    """

    spec: WebCertificateSpec
    chain: str = ""
    sealed_key: bytes = b""
    since: datetime = EPOCH
    until: datetime = EPOCH
    renew_at: datetime = EPOCH
    order: bytes = b""
    failures: int = 0
    trouble: str = ""
    next_try: datetime = EPOCH


# What the secrets of a WebConfig are sealed for.
WEB_SECRET_CONTEXTS = {
    "sealed_account_key": "web/account",
    "sealed_binding_key": "web/binding",
    "sealed_dns": "web/dns",
}


class WebConfig(Spec, frozen=True, kw_only=True):
    """What users say of web addresses for the whole cluster, and the account that follows from it.

    `directory`: the URL of an ACME server, "" for Let's Encrypt; `roots`: PEM, by which
    that one is known where no browser knows it. `email` may be empty. `profile`: of certificates, as the server names
    them. `binding` is the id of an account that the authority knows already, with `sealed_binding_key`. `dns`: how names are proved by
    DNS, with what it needs in the sealed `sealed_dns`. `trusted`: networks of proxies in front, whose word counts for who the client is.
    `proxy_protocol`: these say it by the PROXY protocol. `traefik`: labels of Traefik count as addresses, too. `account` is the URL of
    the cluster's account there, with `sealed_account_key`; `thumbprint` proves names by HTTP.
    """

    directory: str = ""
    roots: str = ""
    email: str = ""
    profile: str = ""
    binding: str = ""
    sealed_binding_key: bytes = b""
    dns: str = ""
    sealed_dns: bytes = b""
    trusted: list[str] = []
    proxy_protocol: bool = False
    traefik: bool = False
    account: str = ""
    sealed_account_key: bytes = b""
    thumbprint: str = ""

    @property
    def directory_url(self) -> str:
        return self.directory or LETS_ENCRYPT
