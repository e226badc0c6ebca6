"""Checks the outcomes that the guides of 0.3.0 promise. Do not change them."""

import re
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.harness.manual import WELCOME_PAGE
from tests.harness.wait import until
from tests.released.freeze import DIRECTORY
from tests.released.node import Node
from tests.released.runner import check_case, list_cases, start_nodes

pytestmark = [pytest.mark.long, pytest.mark.slow]

VERSION = "0.3.0"
HTTP_STATUS = "curl --cacert shoal.pem --output /dev/null --write-out '%{http_code} %{redirect_url}'"


def _wait_for_volume_removal(node: Node) -> None:
    until(lambda: "shop_data" not in node.lab.hosts[0].docker("volume", "ls"), "the volume is removed", every=1)


def follow_readme(node: Node) -> None:
    with node.open_guide("README") as reader:
        assert WELCOME_PAGE in reader.run_through("shoal up")
    _wait_for_volume_removal(node)


def follow_jobs(node: Node) -> None:
    with node.open_guide("jobs") as reader:
        assert "removed expired sessions" in reader.run_through("shoal service run")
        assert "removed expired sessions" in reader.run_through("shoal service logs")


def follow_deploy(node: Node) -> None:
    with node.open_guide("deploy") as reader:
        assert "Welcome to the shop" in reader.run_through("curl")
        assert "schema is up to date" in reader.run_through("shoal logs shop")
        assert reader.run("shoal exec web sh -c 'echo $MODE; cat /run/secrets/api_key'") == "development\nfirst-key\n"
        assert "second-key" in reader.run_through("second-key")
        reader.run_through("shoal start shop")
        node.lab.cluster.until_running("shop_web", 1)
    _wait_for_volume_removal(node)


def follow_update(node: Node) -> None:
    with ExitStack() as cleanup, node.open_guide("update") as reader:
        cleanup.callback(reader.run, "shoal down -p shop")
        assert "version 1" in reader.run_through("VERSION=1 shoal up")
        assert "3 tasks will restart: environment.VERSION" in reader.run_through("shoal plan")
        assert "version 2" in reader.run_through("VERSION=2 shoal up")
        assert "version 1" in reader.run_through("shoal stack rollback")
        assert re.search(r"new +1 .*\n previous +2 ", reader.run_through("compose.canary.yaml"))
        assert "version 3" in reader.run_through("shoal service approve")
        reader.run_through("shoal service scale")
        assert len(node.lab.cluster.running("shop_web")) == 5
        assert "converged" in reader.run_through("--autoscale")


def follow_staging(node: Node) -> None:
    with node.open_guide("staging") as reader:
        assert "release 1.0" in reader.run_through("shoal up -p production")
        for stack, replicas in (("staging", 1), ("production", 3)):
            assert len(node.lab.cluster.running(f"{stack}_web")) == replicas
            assert reader.run(f"shoal exec {stack}_web.1 sh -c 'echo $MODE'") == f"{stack}\n"


def follow_https(node: Node) -> None:
    with node.open_guide("https") as reader:
        assert WELCOME_PAGE in reader.run_through("shoal web trust")
        assert reader.run(f"{HTTP_STATUS} http://shop.localhost/").endswith(" https://shop.localhost/")
        assert re.search(r"https://shop.localhost +shop_web +80 +ok", reader.run_through("shoal web ls"))
        assert WELCOME_PAGE in reader.run_through("shop.localhost/api/")
        assert reader.run(f"{HTTP_STATUS} https://www.shop.localhost/").endswith(" https://shop.localhost/")
        assert WELCOME_PAGE in reader.run_through("--user alice")
        assert reader.run(f"{HTTP_STATUS} https://shop.localhost/admin/") == "401 "
        assert reader.run(f"{HTTP_STATUS} https://shop.localhost/") == "200 "


def follow_users(node: Node) -> None:
    with node.open_guide("users") as reader:
        reader.skip_through("shoal swarm init")  # the node has run these commands
        assert re.search(r"shop_web +replicated +1/1", reader.run_through("shoal --context alice up"))
        assert "access to stack blog is denied" in reader.run("! shoal --context alice up -d -p blog")
        token = reader.run_through("shoal user create bot").strip()
        request = f"curl --cacert <(shoal swarm ca) -H 'Authorization: Bearer {token}' https://10.77.0.11:2376/services"
        assert "shop_web" in reader.run(request)
        reader.run_through("shoal user renew alice")
        until(lambda: "shop_web" not in reader.run(request), "the token is revoked")
        reader.run("! shoal --context alice service ls")
    reader.run("shoal down; shoal user rm alice")


def follow_ci(node: Node) -> None:
    with node.open_guide("ci") as reader:
        assert "+ service shop_web" in reader.run_through("shoal up --wait")
        assert WELCOME_PAGE in reader.run("curl http://localhost:8080/")
        assert "ci@10.77.0.11" in reader.run_through("stack history")


def follow_ci_from_git(node: Node) -> None:
    reader = node.open_guide("ci", "ci-from-git")
    reader.run(f". {DIRECTORY}/helpers.sh; project 'hostname: web'; mkdir deploy; mv compose.yaml deploy; push shop")
    reader.run("echo token > token.txt")
    try:
        assert reader.run("git rev-parse HEAD")[:7] in reader.run_block("shoal stack follow")
    finally:
        reader.run("shoal down -p shop; shoal down -p deploy")


GUIDES = {
    "README": follow_readme,
    "jobs": follow_jobs,
    "deploy": follow_deploy,
    "update": follow_update,
    "staging": follow_staging,
    "https": follow_https,
    "users": follow_users,
    "ci": follow_ci,
    "ci-from-git": follow_ci_from_git,
}


@pytest.fixture(scope="module")
def nodes(request: pytest.FixtureRequest) -> Iterator[list[Node]]:
    with start_nodes(VERSION, request) as started:
        yield started


@pytest.mark.parametrize("name", list_cases(VERSION, GUIDES))
def test_outcome_is_unchanged_or_a_listed_exception(nodes: list[Node], name: str) -> None:
    check_case(nodes, name, GUIDES)
