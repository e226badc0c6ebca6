"""Defines the routes of services, their TLS certificates, and the cluster's ACME settings."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

import msgspec

from common.model.base import EPOCH, Object, Spec, Unsigned, Unsigned32
from common.model.policy import (
    Connects,
    Effect,
    Mask,
    Masked,
    Plain,
    Policy,
    Reference,
    Rule,
    Setter,
)

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
HTTP_PORT, HTTPS_PORT = 80, 443
TLS_HTTPS, TLS_OFF, TLS_BOTH, TLS_PASSTHROUGH = "", "off", "both", "passthrough"  # WebRoute.tls
HTTP_01, DNS_01 = "http-01", "dns-01"  # WebCertificate.failed_challenge
RECORD_UNKNOWN, RECORD_MISSING, RECORD_PRESENT = "", "missing", "present"  # ChallengeRecord.visibility


class WebRoute(Spec, frozen=True, kw_only=True):
    """Routes requests for `host` whose path starts with `path` to a service.

    - `host`: lowercase ASCII; *.example.com matches one additional label. `redirect_from`: more hostnames, redirected to `host`.
    - `path`: empty, or like /api with no trailing slash. `exact` excludes subpaths. `strip` removes the prefix from requests.
      `string_prefix` also matches within a path segment, so that /api covers /api-docs, like Traefik's PathPrefix.
    - `port`: the task port, or 0 for the image's only exposed port. `protocol`: "" for HTTP/1.1 to the tasks, h2c or https.
    - `tls`: TLS_HTTPS (HTTP is redirected), TLS_OFF, TLS_BOTH (no redirect) or TLS_PASSTHROUGH (routed by SNI; tasks terminate TLS).
    - `certificate`: a secret with a chain and key, used instead of an ACME certificate.
    - `basic_auth_secret`, `users`: htpasswd lines, in a secret and inline. If either is set, only the listed users are admitted.
      `user_header` names a request header that is set to the authenticated user.
    - `errors`: a config with a custom page for each status. Secrets and configs are given by name and stored by ID.
    - `weight`: this service's share of the traffic if several services have the same route.
    - `redirect`: a URL to redirect to instead of proxying, with 308 if `redirect_permanent` is set and 307 otherwise. If the URL has
      a path, it replaces `path`; otherwise the whole request path is kept. A URL that ends in # is used as it is, without the #.
    - `hsts`: send Strict-Transport-Security over HTTPS.
    - `cors_origins`: the origins that browsers let read responses, or *. The proxy then responds to preflight requests itself.
      Empty `cors_methods` and `cors_headers` allow whatever is requested. `cors_max_age` is in nanoseconds.
    - `headers`, `request_headers`: set on responses and requests; an empty value removes the header.
    - `login`: a forward authentication URL that admits a request by returning 2xx.
    - `allow`: the allowed client networks; empty allows all. `deny`: the rejected ones, which take precedence.
    - `client_ca`: a secret with CA certificates. Only clients that present a certificate from one of them are admitted.
    - `rate`: the per-client limit, such as 20/s or 100/m.
    - `max_body`: in bytes. `timeout`: nanoseconds to wait for a task's response. For both, 0 selects the default.
    - `sticky`: session affinity. `maintenance`: always serve the 503 page. `proxy_protocol`: v1 or v2, as in PortConfig.
    - `hostnames_from`: a URL of the service that lists more hostnames, which are served like `host`.
    - `haproxy_config`: HAProxy configuration lines for the service's backend; admins only.
    """

    host: Annotated[str, Policy(rule=Rule.HOSTNAME, effect=Effect.CONNECTS)] = ""
    path: Connects[str] = ""
    port: Connects[Unsigned32] = 0
    tls: Connects[str] = TLS_HTTPS
    protocol: Connects[str] = ""
    certificate: Annotated[str, Policy(rule=Rule.REFERENCE, effect=Effect.CONNECTS)] = ""
    exact: Connects[bool] = False
    strip: Connects[bool] = False
    weight: Connects[Unsigned32] = 0
    redirect: Connects[str] = ""
    redirect_from: Annotated[list[str], Policy(rule=Rule.HOSTNAME)] = msgspec.field(name="Also", default=[])
    headers: Plain[dict[str, str]] = {}
    request_headers: Annotated[dict[str, str], Policy(effect=Effect.CONNECTS, mask=Mask.VALUES)] = {}
    basic_auth_secret: Annotated[str, Policy(rule=Rule.REFERENCE, effect=Effect.CONNECTS)] = msgspec.field(
        name="Accounts", default=""
    )
    users: Annotated[list[str], Policy(effect=Effect.CONNECTS, mask=Mask.PASSWORDS)] = []
    login: Annotated[
        str, Policy(setter=Setter.ADMIN, effect=Effect.CONNECTS, mask=Mask.URL_QUERY, noun="forward_auth")
    ] = ""
    allow: Connects[list[str]] = []
    rate: Plain[str] = ""
    max_body: Plain[Unsigned] = 0
    timeout: Plain[int] = 0
    compress: Plain[bool] = False
    sticky: Plain[bool] = False
    errors: Reference[dict[str, str]] = {}
    maintenance: Connects[bool] = False
    proxy_protocol: Connects[str] = ""
    haproxy_config: Annotated[
        list[str], Policy(setter=Setter.ADMIN, effect=Effect.CONNECTS, mask=Mask.ALL, noun="haproxy_config")
    ] = msgspec.field(name="Raw", default=[])
    string_prefix: Connects[bool] = False
    redirect_permanent: Connects[bool] = False
    user_header: Connects[str] = ""
    hsts: Plain[bool] = msgspec.field(name="HSTS", default=False)
    cors_origins: Connects[list[str]] = []
    cors_methods: Connects[list[str]] = []
    cors_headers: Connects[list[str]] = []
    cors_expose_headers: Connects[list[str]] = []
    cors_credentials: Connects[bool] = False
    cors_max_age: Plain[int] = 0
    deny: Connects[list[str]] = []
    client_ca: Annotated[str, Policy(rule=Rule.REFERENCE, effect=Effect.CONNECTS)] = ""
    hostnames_from: Annotated[str, Policy(rule=Rule.HOSTNAME_LIST, effect=Effect.CONNECTS, mask=Mask.URL_QUERY)] = ""

    @property
    def host_path(self) -> str:
        return f"{self.host}{self.path}"

    @property
    def url(self) -> str:
        return f"{'http' if self.tls == TLS_OFF else 'https'}://{self.host_path}"


class HostnameListStatus(Spec, frozen=True, kw_only=True):
    """Holds the outcome of polling a service's `hostnames_from`.

    `digest` identifies the stored entries, and is empty while they are incomplete. `error` is that of the last poll. Each commit
    of a poll increments `generation`, so that a slower concurrent poll cannot store an older list.
    """

    digest: str = ""
    error: str = ""
    generation: int = 0


class ListedHostname(Object, frozen=True, kw_only=True):
    """Stores one entry of a service's `hostnames_from`. `hostname` is normalized, unless the entry is not a hostname.

    `is_bulk` means that one poll added it with many others, as in an import.
    Only manager/loops/listed_hostnames.py writes `is_served` and `ignored_reason`. Neither is set until it has decided.
    """

    service_id: str
    hostname: str
    is_bulk: bool = False
    is_served: bool = False
    ignored_reason: str = ""


class ProxyListenConfig(Spec, frozen=True, kw_only=True):
    """Describes where a node's proxy listens. Empty `addresses` means all of the node's addresses."""

    addresses: list[str] = []
    http_port: int = msgspec.field(name="HTTPPort", default=HTTP_PORT)
    https_port: int = msgspec.field(name="HTTPSPort", default=HTTPS_PORT)

    @property
    def ports(self) -> tuple[int, int]:
        return self.http_port, self.https_port


class Certificate(Spec, frozen=True, kw_only=True):
    """Holds a certificate as nodes receive it. `chain` (leaf first) and `key` are PEM."""

    names: list[str] = []
    chain: str = ""
    key: str = ""


class WebCertificateSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Lists the hostnames of one certificate. `name` is the first of them, with a prefix for the dashboard's certificate."""

    name: str = ""
    names: list[str] = []


class ChallengeRecord(Spec, frozen=True, kw_only=True):
    """Tracks the TXT record of a DNS-01 challenge, from before it is published until it is removed. Its content is public.

    - `name`, `value`, `provider`: the record, and the DNS provider that publishes it.
    - `allows_http`: the CA also offers HTTP-01 for `hostname`.
    - `published_at`, `error`: the provider's result; neither is set until it has responded.
    - `visibility`: what the authoritative servers last reported.
    - `remove_at`: when to try to remove the record; None while its order is pending.
    """

    hostname: str
    name: str
    value: str
    provider: str
    allows_http: bool = False
    published_at: datetime | None = None
    error: str = ""
    visibility: str = RECORD_UNKNOWN
    remove_at: datetime | None = None
    removal_failures: int = 0


class CertificateListing(Spec, frozen=True, kw_only=True):
    """Marks the certificate of a listed hostname, which has no other names.

    - `is_bulk`: that of the entry for which it was created.
    - `unused_since`: when the proxies stopped serving the name, or None while they do.
    - `is_probed`, `dns_problem`: whether the leader has probed the name, and why it does not seem to reach the cluster.
    - `first_issued_at`: the start of the first chain from its current CA. Renewals do not count against the weekly limit.
    """

    is_bulk: bool = False
    unused_since: datetime | None = None
    is_probed: bool = False
    dns_problem: str = ""
    first_issued_at: datetime = EPOCH


class WebCertificate(Object, frozen=True, kw_only=True):
    """Stores an issued or requested ACME certificate. Only the leader writes it (manager/controllers/certificates).

    - `chain`, `sealed_key`: the certificate and its encrypted key; empty until the first order completes.
    - `directory`: the ACME directory URL of the CA that issued `chain`. Earlier releases left it empty, which means the current CA.
    - `renew_at`: when the next order is due.
    - `order`: the pending order as the `acme` library serializes it, with its encrypted key, for the next leader to resume.
    - `failures`, `error`, `retry_at`: the consecutive failures, the last error, and the earliest time to retry.
    - `failed_challenge`: the challenge type that failed last, so that the next order prefers the other one.
    - `rate_limited_until`: the CA's limits allow no order before this time, so a retry cannot be brought forward any further.
    - `dns_records`: the challenge records that may exist at the DNS provider.
    - `is_dns_slow`: no valid chain exists and the records are late, so other hostnames no longer wait for this certificate.
    - `is_deferred`: a development node places no first order, because the hostnames do not reach it.
    - `is_requested`: a user has requested the next order, which is therefore not deferred.
    - `preview_group`: only for previews, the group whose budget it counts against.
    - `listing`: only for a name from a route's `hostnames_from`.
    - `ordered_at`: only for those two kinds, when the last order started.
    - `dashboard_domain_id`: only for the dashboard's certificate, the `DashboardDomain.id`.
    - `sealed_dashboard_key`: its key, which never leaves the managers. Its `sealed_key` encrypts no bytes.
    """

    spec: WebCertificateSpec
    chain: str = ""
    sealed_key: bytes = b""
    not_before: datetime = msgspec.field(name="Since", default=EPOCH)
    not_after: datetime = msgspec.field(name="Until", default=EPOCH)
    renew_at: datetime = EPOCH
    order: bytes = b""
    failures: int = 0
    error: str = msgspec.field(name="Trouble", default="")
    retry_at: datetime = msgspec.field(name="NextTry", default=EPOCH)
    directory: str = ""
    preview_group: str = ""
    ordered_at: datetime = EPOCH
    failed_challenge: str = ""
    rate_limited_until: datetime = EPOCH
    dns_records: list[ChallengeRecord] = []
    is_dns_slow: bool = False
    is_deferred: bool = False
    is_requested: bool = False
    dashboard_domain_id: str = ""
    sealed_dashboard_key: bytes = b""
    listing: CertificateListing | None = None

    @property
    def active_records(self) -> list[ChallengeRecord]:
        """Return the challenge records that are not scheduled for removal."""
        return [record for record in self.dns_records if record.remove_at is None]


# The Vault encryption context of each secret field of WebConfig.
WEB_SECRET_CONTEXTS = {
    "sealed_account_key": "web/account",
    "sealed_binding_key": "web/binding",
    "sealed_dns": "web/dns",
}


class WebConfig(Spec, frozen=True, kw_only=True):
    """Holds the cluster-wide proxy and ACME settings, and the resulting ACME account.

    - `directory`: the ACME directory URL; empty for Let's Encrypt. `roots`: PEM roots to trust in addition to the system's.
    - `email`, `profile`: the optional contact address and the server's certificate profile.
    - `binding`, `sealed_binding_key`: the key ID and key for external account binding.
    - `dns`, `sealed_dns`: the DNS-01 provider and its encrypted settings.
    - `trusted`: the networks of front proxies that are trusted to report the client address, by the PROXY protocol if
      `proxy_protocol` is set. `trusted_headers`: further X-Forwarded-* headers that they set.
    - `health_port`: the port of every node's health URL, or 0. `opens_health_port`: version 0.8.0 or later has set it, which is
      the consent to open it in the nodes' firewalls.
    - `traefik`: Traefik labels also define routes.
    - `account`, `sealed_account_key`, `thumbprint`: the account URL, its key, and the key's thumbprint for HTTP-01 challenges.
    - `account_email`: the contact address that the CA last accepted.
    """

    directory: str = ""
    roots: str = ""
    email: str = ""
    profile: str = ""
    binding: str = ""
    sealed_binding_key: Masked[bytes] = b""
    dns: str = ""
    sealed_dns: Masked[bytes] = b""
    trusted: list[str] = []
    trusted_headers: list[str] = []
    proxy_protocol: bool = False
    health_port: int = 0
    opens_health_port: bool = False
    traefik: bool = False
    account: str = ""
    sealed_account_key: Masked[bytes] = b""
    thumbprint: str = ""
    account_email: str = ""

    @property
    def directory_url(self) -> str:
        return self.directory or LETS_ENCRYPT


class RequestFailure(Spec, frozen=True, kw_only=True):
    """Records that most requests of a route fail, as of the detection. `change` names the last deploy before `since`."""

    since: datetime
    failed: int
    total: int
    cause: str = ""
    change: str = ""
    changed_at: datetime = EPOCH


class UpdateSuspicion(Spec, frozen=True, kw_only=True):
    """Records that an update's new tasks mostly respond with 5xx, unlike its old ones. The first two fields identify the update."""

    spec_version: int
    update_started_at: datetime | None = None
    is_conclusive: bool = False  # there have been enough requests
    description: str = ""
