"""Endpoints that show, enable and disable the dashboard's domain, and replace its key."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.errors import Conflict
from common.ids import random_object_id
from common.model import Cluster, WebCertificate, WebConfig
from common.model.base import Spec
from common.model.dashboard_domain import DashboardDomain
from common.responses.dashboard_domain import DashboardDomainJson, DomainProblemJson
from manager.api.base import Endpoints
from manager.findings.dashboard_domain import dashboard_domain_findings, list_impersonation_risks
from manager.findings.finding import Finding
from manager.findings.route_problems import find_proxy_problems
from manager.findings.web_details import certificate_json, parse_acme_certificate
from manager.state.status.problems import ServiceProblem
from manager.state.web.dashboard_domain import (
    find_dashboard_certificate,
    get_dashboard_domain,
    list_dashboard_hostnames,
)
from manager.store.base import Change, PutObject, StoreView
from manager.validation.dashboard_domain import check_domain_available, parse_allow_list, parse_dashboard_hostname
from manager.web_dns import HostnameChecker

PATH = "/shoal/v1/cluster/dashboard"


class DashboardDomainRequest(Spec, frozen=True, kw_only=True):
    """A request to enable or change the domain. If `allow` is None, the allow list is left unchanged."""

    hostname: str = ""
    allow: list[str] | None = None


class DashboardDomainApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self.show),
            web.post(PATH, self.enable),
            web.delete(PATH, self.disable),
            web.post(f"{PATH}/replace-key", self.replace_key),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/dashboard`: Returns the [dashboard's domain](dashboard.md#domain). `deploy` and `view` users
        get `IsEnabled`, `Hostname` and `URL`. Admins also get `Allow`, `State` (`pending`, `ready` or `failed`), `Certificate`,
        `Problems` and `Warnings`. `check=1` first checks DNS, which can take a few seconds.
        """
        is_admin = caller.current_caller().role == caller.ADMIN
        checker = self._context.hostname_checker
        view = self._context.store.view()
        if is_admin and http.query_bool(request, "check"):
            await checker.refresh(view, list_dashboard_hostnames(view))
            view = self._context.store.view()

        domain = get_dashboard_domain(view)
        response: DashboardDomainJson = {
            "IsEnabled": domain is not None,
            "Hostname": domain.hostname if domain else "",
            "URL": domain.url if domain else "",
        }
        if domain and is_admin:
            certificate = find_dashboard_certificate(view)
            parsed = parse_acme_certificate(certificate)
            response["Allow"] = domain.allow
            response["State"] = _describe_state(view, certificate)
            response["Certificate"] = certificate_json(parsed, certificate) if parsed else None
            response["Problems"] = _problems_json(view, checker)
            response["Warnings"] = [*list_impersonation_risks(view, self._context.vault, domain.hostname)]
        return http.json_response(response)

    async def enable(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/dashboard`: Sets the dashboard's domain. Takes `Hostname`, and optionally `Allow`."""
        body = await http.read_json(request, DashboardDomainRequest)
        hostname = parse_dashboard_hostname(body.hostname)
        allow = None if body.allow is None else parse_allow_list(body.allow)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            domain = get_dashboard_domain(view)
            if domain is None or domain.hostname != hostname:
                check_domain_available(view, hostname)
                domain = DashboardDomain(hostname=hostname, allow=domain.allow if domain else [], id=random_object_id())
            if allow is not None:
                domain = replace(domain, allow=allow)
            return _store_domain(view, domain), None

        return await self._commit_and_respond(build)

    async def disable(self, _: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/dashboard`: Disables the dashboard's domain."""
        return await self._commit_and_respond(lambda view: (_store_domain(view, None), None))

    async def replace_key(self, _: web.Request) -> web.Response:
        """Give the domain a new ID, which retires its certificate and its sessions.

        `POST /shoal/v1/cluster/dashboard/replace-key`: Replaces the key of the dashboard's domain.
        """

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            (cluster,) = view.all(Cluster)
            if cluster.dashboard_domain is None:
                raise Conflict("the dashboard has no domain, so there is no key to replace")
            domain = replace(cluster.dashboard_domain, id=random_object_id())
            return [PutObject(replace(cluster, dashboard_domain=domain, web=_without_account(cluster.web)))], None

        return await self._commit_and_respond(build)


def _without_account(config: WebConfig) -> WebConfig:
    """Discard the ACME account, because nodes answer the challenges of anyone who has its key."""
    if config.binding:  # the CA may accept a binding only once, and all renewals would then fail
        return config
    return replace(config, account="", sealed_account_key=b"", thumbprint="")


def _describe_state(view: StoreView, certificate: WebCertificate | None) -> str:
    if certificate is None or not (certificate.chain or certificate.error or certificate.is_deferred):
        return "pending"
    return "ready" if certificate.not_after > view.now else "failed"


def _problems_json(view: StoreView, checker: HostnameChecker) -> list[DomainProblemJson]:
    problems: list[Finding | ServiceProblem] = [
        *find_proxy_problems(view),
        *dashboard_domain_findings(view, checker),
    ]
    return [{"Text": problem.text, "Remedy": problem.remedy} for problem in problems]


def _store_domain(view: StoreView, domain: DashboardDomain | None) -> list[Change]:
    (cluster,) = view.all(Cluster)
    if cluster.dashboard_domain == domain:
        return []
    return [PutObject(replace(cluster, dashboard_domain=domain))]
