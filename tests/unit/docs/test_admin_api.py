"""Checks that the manual describes every public endpoint of Shoal's own, and no internal one."""

from pathlib import Path

import pytest

from common.auth.route_policy import ROUTE_POLICY
from docs.admin_api import Endpoint, find_endpoints, parse_endpoints

API_PAGE = Path(__file__).parents[3] / "docs" / "reference" / "api.md"
EXTENDED_ENGINE_ROUTES = {"GET /events", "GET /services", "GET /system/df", "POST /containers/{id}/port-forward"}


def _parse_routes(table: str) -> set[str]:
    rows = (line.split() for line in table.strip().splitlines())
    return {f"{method} /shoal/v1{path}" for path, *methods in rows for method in methods}


ON_API_PAGE = _parse_routes("""
/cluster/logs                            GET
/cluster/services/{id}/hostnames         GET
/cluster/services/{id}/hostnames/refresh POST
/cluster/services/{id}/maintenance       POST
/cluster/services/{id}/rebuild           POST
/cluster/services/{id}/upgrade           GET POST
/cluster/stacks/{name}                   GET POST
/cluster/stacks/{name}/logs              GET
/cluster/stacks/{name}/strict            GET POST
/cluster/stacks/{name}/variables         GET POST
/cluster/stacks/{name}/variables/apply   POST
/cluster/stacks/{name}/variables/import  POST
/cluster/stacks/{name}/variables/values  GET
/cluster/status                          GET
/cluster/undeployed-variables            GET
/containers                              GET
""")
# These have no entry in the manual. They serve Shoal's own client, dashboard and nodes.
INTERNAL = _parse_routes("""
/address                                 GET
/build/agent                             POST
/cluster/backup/save                     POST
/cluster/imports/{name}                  GET DELETE
/cluster/node-data/{id}                  GET
/cluster/nodes/{id}/absence              GET
/cluster/receivers/{name}                GET
/cluster/services/{id}/approve           POST
/cluster/services/{id}/plan              POST
/cluster/services/{id}/run               POST
/cluster/services/{id}/start             POST
/cluster/services/{id}/stop              POST
/cluster/services/{id}/synced            POST
/cluster/stacks                          GET
/cluster/stacks/{name}                   DELETE
/cluster/stacks/{name}/builds            GET
/cluster/stacks/{name}/follow            POST DELETE
/cluster/stacks/{name}/follow/connect    POST
/cluster/stacks/{name}/follow/name       POST
/cluster/stacks/{name}/follow/settings   POST
/cluster/stacks/{name}/images            GET POST
/cluster/stacks/{name}/paths             GET
/cluster/stacks/{name}/platforms         GET
/cluster/stacks/{name}/rollback          POST
/cluster/stacks/{name}/run               POST
/cluster/stacks/{name}/selection         POST
/cluster/users                           GET POST
/cluster/users/{name}                    GET DELETE
/cluster/users/{name}/renew              POST
/cluster/users/{name}/tokens             GET POST
/cluster/users/{name}/tokens/{id}        DELETE
/cluster/users/{name}/update             POST
/cluster/web/ready                       GET
/content/build                           POST
/content/files                           POST
/content/missing                         POST
/content/recover                         POST
/directories                             GET
/directories/nodes                       GET
/file-stamp                              GET
/image-presence                          GET
/imports/advance                         POST
/imports/advance-local                   POST
/imports/env-files                       GET
/imports/env-files-local                 GET
/imports/project                         GET
/imports/projects                        GET
/node-data                               GET
/registry/collect                        POST
/registry/configure                      POST
/repository                              POST
/repository/deploy                       POST
/stacks/{name}/files/check               POST
/stacks/{name}/files/combine             POST
/tag-lookup                              POST
/usage                                   GET
/usage/volumes                           GET
/volumes/check-files                     POST
/volumes/download                        POST
/volumes/targets/update                  POST
/web/authority                           GET
""")


def _handler(docstring: str) -> str:
    return f'async def handle(request):\n    """{docstring}"""\n'


def test_exactly_the_public_endpoints_have_one_description() -> None:
    """A new endpoint needs a description in its handler's docstring (see docs/admin_api.py), or a line in INTERNAL."""
    own = {route for route in ROUTE_POLICY if " /shoal/v1/" in route}
    public = (own - INTERNAL - ON_API_PAGE) | EXTENDED_ENGINE_ROUTES
    assert sorted(endpoint.route for endpoint in find_endpoints()) == sorted(public)


def test_excluded_endpoints_exist() -> None:
    assert (INTERNAL | ON_API_PAGE) - ROUTE_POLICY.keys() == set()


def test_api_page_mentions_its_endpoints() -> None:
    """The page shortens some paths to their last segments."""
    page = API_PAGE.read_text()
    endings = {route.replace("{name}", "NAME").rpartition("/")[2] for route in ON_API_PAGE}
    assert [ending for ending in endings if f"/{ending}`" not in page] == []


def test_paragraphs_before_the_request_are_not_published() -> None:
    request = "DELETE /shoal/v1/cluster/previews/NAME?a=1"
    source = _handler(f"For developers.\n\n    `{request}`: Removes it.\n\n    More.")
    route = "DELETE /shoal/v1/cluster/previews/{name}"
    assert list(parse_endpoints(source)) == [Endpoint(route, request, "Removes it.\n\nMore.")]


@pytest.mark.parametrize(
    ("docstring", "error"),
    [("`GET /shoal/v1/cluster/store`:", "has no description"), ("`GET /shoal/v1/none`: Text.", "is not in")],
)
def test_invalid_description_is_rejected(docstring: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        list(parse_endpoints(_handler(docstring)))
