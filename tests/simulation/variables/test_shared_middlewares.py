"""Tests that an admin's stored variables reach the routes that use a middleware of another stack."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY
from common.model import Cluster
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

USERS = "traefik.http.middlewares.auth.basicauth.users"
ROUTER = """{
  traefik.enable: true,
  traefik.http.routers.blog.rule: 'Host(`blog.example.com`)',
  traefik.http.routers.blog.middlewares: auth,
  traefik.http.services.blog.loadbalancer.server.port: 80}"""


def test_applied_password_replaces_a_deploy_users_definition_but_other_variables_do_not_share_it(
    laptop: Checkout, clone: Checkout
) -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, user: $NAME, labels: {{{USERS}: $USERS}}}}}}"})
    clone.write({"compose.yaml": f"services: {{web: {{image: app, labels: {ROUTER}}}}}"})
    (cluster,) = laptop.cluster.world.view.all(Cluster)
    laptop.cluster.world.commit(PutObject(replace(cluster, web=replace(cluster.web, traefik=True))))
    for command in ("env set USERS=ann:x NAME=www", "up --wait"):
        laptop.shoal(command)
    clone.shoal("up --wait -p blog")

    def read_shared_users() -> str:
        return clone.cluster.get("/services/blog_web")["Spec"]["TraefikMiddlewares"][USERS]

    with patch("manager.validation.admission.record_middleware_roles", return_value={"auth": DEPLOY}):
        laptop.shoal("env set --apply USERS=alice:x")
    laptop.shoal("env set --apply NAME=nobody")
    assert read_shared_users() == "ann:x"

    laptop.shoal("env set --apply USERS=bob:x")
    assert read_shared_users() == "bob:x"
