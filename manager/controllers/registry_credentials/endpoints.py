"""Admin endpoints that add, list and remove registry credentials. Passwords are never shown to users."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.parse import encode_base64_json_header
from common.api.response_values import struct_json
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Conflict, InvalidArgument, NotFound, errors_of_field
from common.ids import random_object_id
from common.model import EPOCH, ClusterCredentials, ClusterCredentialsSpec
from common.model.base import Spec
from common.protocol.registry_credentials_api import REGISTRY_CREDENTIALS_PATH
from common.responses.registry import RegistryAccountJson, RegistryLoginJson
from common.text.image_reference import parse_reference, registry_domain
from manager.api.base import Endpoints
from manager.context import Context
from manager.controllers.registry_credentials import credential_helper
from manager.controllers.registry_credentials.refresher import LogIn
from manager.state.images.cluster_credentials import (
    RegistryLogin,
    auth_headers_by_registry,
    find_registry_credentials,
    seal_registry_login,
)
from manager.store.base import Change, DeleteObject, PutObject, StoreView

PATH = "/shoal/v1/cluster/accounts"
MAX_REGISTRIES = 50


class RegistryLoginRequest(Spec, frozen=True, kw_only=True):
    """A request to store either a username and password or a credential helper. `env` holds NAME=VALUE pairs for the helper."""

    registry: str = ""
    username: str = ""
    password: str = ""
    helper: str = ""
    env: list[str] = []
    shared: bool = False


class RegistryCredentialsApi(Endpoints):
    """Serves registry credentials. `log_in` verifies credentials against their registry."""

    def __init__(self, context: Context, log_in: LogIn) -> None:
        super().__init__(context)
        self._log_in = log_in

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self.list),
            web.post(PATH, self.create),
            web.delete(f"{PATH}/{{name}}", self.remove),
            web.get(REGISTRY_CREDENTIALS_PATH, self.get_auth_headers),
        ]

    async def list(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/accounts`: Lists the cluster's registry credentials. Responses omit the password."""
        accounts = sorted(self._context.view.all(ClusterCredentials), key=lambda account: account.spec.name)
        return http.json_response([_credentials_json(account) for account in accounts])

    async def create(self, request: web.Request) -> web.Response:
        """Store credentials. They replace any existing ones for the same registry, unless the request has `create`.

        `POST /shoal/v1/cluster/accounts`: Stores the cluster's credentials for a registry.

        ```json
        {"Registry": "registry.example.com", "Username": "robot", "Password": "change-me", "Shared": false}
        ```

        `Helper` and `Env` (`["NAME=VALUE"]`) can replace the username and password. `"Shared": true` lets the services of
        `deploy` users use the credentials too.
        """
        body = await http.read_json(request, RegistryLoginRequest)
        is_creation = http.query_bool(request, "create")
        spec, environment = _spec_from_request(body), _parse_env(body.env)
        with errors_of_field("Helper" if body.helper else ""):
            login = await self._verify_login(body, spec.name, environment)
        vault, new_id = self._context.vault, random_object_id()

        def build(view: StoreView) -> tuple[Sequence[Change], str]:
            existing = find_registry_credentials(view, spec.name)
            if existing and is_creation:
                raise Conflict(f"the cluster already has credentials for {spec.name}: replace those", field="Registry")
            if existing is None and view.count(ClusterCredentials) >= MAX_REGISTRIES:
                raise Conflict(
                    f"the limit of {MAX_REGISTRIES} registries with stored credentials has been reached: remove one first"
                )
            account = replace(
                existing or ClusterCredentials(id=new_id, spec=spec), spec=spec, error="", failing_since=EPOCH
            )
            return [PutObject(replace(account, sealed=seal_registry_login(vault, account.id, login)))], account.id

        response: RegistryLoginJson = {"ID": await self._context.transact(build), "Registry": spec.name}
        return http.json_response(response, 201)

    async def _verify_login(
        self, body: RegistryLoginRequest, registry: str, environment: dict[str, str]
    ) -> RegistryLogin:
        """Log in and return the credentials to store. An identity token from the registry replaces the password. Raises ShoalError."""
        if body.helper:
            header = await credential_helper.run_credential_helper(body.helper, registry, environment)
            await self._log_in(header)
            return RegistryLogin(header=header, environment=environment)
        auth = {"username": body.username, "password": body.password, "serveraddress": registry}
        if token := await self._log_in(encode_base64_json_header(auth)):
            auth = {"username": body.username, "identitytoken": token, "serveraddress": registry}
        return RegistryLogin(header=encode_base64_json_header(auth))

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/accounts/REGISTRY`: Removes the cluster's credentials for a registry."""
        name = registry_domain(request.match_info["name"])

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if (account := find_registry_credentials(view, name)) is None:
                raise NotFound(
                    f"the cluster has no credentials for {name}: list them with `shoal registry credentials`"
                )
            return [DeleteObject(account)], None

        return await self._commit_and_respond(build)

    async def get_auth_headers(self, _: web.Request) -> web.Response:
        """Return the auth headers available to the caller's services. The daemon uses them for digests, and for commits' base images."""
        identity = caller.current_caller()
        confined = identity.role == DEPLOY and not identity.is_repository
        allowed = [a for a in self._context.store.view().all(ClusterCredentials) if a.spec.shared or not confined]
        return http.json_response(auth_headers_by_registry(self._context.vault.unseal, allowed))


def _spec_from_request(request: RegistryLoginRequest) -> ClusterCredentialsSpec:
    """Validate the request and return its spec. Raises InvalidArgument."""
    name = registry_domain(request.registry)
    with suppress(InvalidArgument):
        if parse_reference(f"{name}/image").domain != name:
            name = ""
    if not name or " " in name:
        raise InvalidArgument(
            f"invalid registry {request.registry[:100]!r}: expected HOST[:PORT], such as registry.example.com:5000",
            field="Registry",
        )
    if request.helper and (request.username or request.password):
        raise InvalidArgument("a credential helper cannot be combined with a username or password")
    if request.env and not request.helper:
        raise InvalidArgument("environment variables require a credential helper")
    variables = sorted(_parse_env(request.env))
    with errors_of_field("Helper"):
        helper = credential_helper.validate_credential_helper(request.helper) if request.helper else ""
    return ClusterCredentialsSpec(
        name=name, username=request.username, helper=helper, variables=variables, shared=request.shared
    )


def _parse_env(env: Sequence[str]) -> dict[str, str]:
    pairs = [text.partition("=") for text in env]
    if any(not name or not equals or "\0" in value for name, equals, value in pairs):
        raise InvalidArgument("invalid Env entry: expected NAME=VALUE", field="Env")
    return {name: value for name, _, value in pairs}


def _credentials_json(account: ClusterCredentials) -> RegistryAccountJson:
    fields = struct_json(replace(account, sealed=b""), RegistryAccountJson)
    return {**fields, "Trouble": account.error}
