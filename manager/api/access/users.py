"""User endpoints: create, update, renew and remove users, and stream them to the local node.

A token or certificate is returned only once, when it is issued. The store keeps only its digest.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Sequence
from datetime import UTC, datetime, timedelta

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import struct_json, timestamp_json
from common.auth.caller import ADMIN, DEPLOY, ROLES
from common.compose.names import check_stack_name
from common.errors import Conflict, InvalidArgument, errors_of_field
from common.identity.certificate import Certificate, parse_pem_bundle
from common.identity.tls import PeerIdentity
from common.ids import random_object_id
from common.model import Cluster, Credential, PreviewGroup, User, UserSpec
from common.model.base import Spec
from common.model.user import TOKEN
from common.notation.web import parse_web_route
from common.protocol import users_api
from common.responses.users import UserJson
from common.web.hostname_lists import HOSTNAME_LIST_GRANT
from manager.api.access.remote_access import stream_listener_config
from manager.api.base import Endpoints
from manager.auth.ca.authority import issue_certificate, issuing_root_ca
from manager.auth.ca.user_certificates import certificate_state, has_dropped_root, record_issuing_root
from manager.stacks.gitops.follow_user import describe_dependent_stacks
from manager.state.access import user_credentials
from manager.state.access.domain_sessions import find_session_scope, without_ended_sessions
from manager.state.access.last_admin import check_other_admin_remains, find_last_admin_stops
from manager.state.grants import find_granted_groups
from manager.state.lookup import find_object, require_object
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView
from manager.validation.hostname_grants import check_revoked_hostnames_unused

PATH = "/shoal/v1/cluster/users"
DEFAULT_CREDENTIAL_LIFETIME = 365 * 24 * 3600  # seconds
READ_BARRIER_TIMEOUT = 4.0  # seconds
DIAGNOSIS_TIMEOUT = 1.0  # seconds
MAX_CREDENTIAL_LIFETIME = 10 * DEFAULT_CREDENTIAL_LIFETIME
MAX_STACKS_PER_USER = 100
_USERNAME_PATTERN = re.compile(r"[a-z0-9][a-z0-9_.-]{0,62}")


class IssueCredentialRequest(Spec, frozen=True, kw_only=True):
    """A request for a certificate if `csr` (PEM) is set, or else for a token. `expires` is the lifetime in seconds."""

    csr: str = msgspec.field(default="", name="CSR")
    expires: int = DEFAULT_CREDENTIAL_LIFETIME


class CreateUserRequest(IssueCredentialRequest, frozen=True, kw_only=True):
    name: str = ""
    role: str = ""
    stacks: list[str] = []
    web: list[str] = []


class UpdateUserRequest(Spec, frozen=True, kw_only=True):
    """A request to update a user. Fields that are None are left unchanged."""

    role: str | None = None
    stacks: list[str] | None = None
    web: list[str] | None = None


class IssuedCredential(Spec, frozen=True, kw_only=True):
    """A newly issued token or certificate. `certificate` is a PEM chain, and `roots` (PEM) is used to verify the managers."""

    id: str
    token: str = ""
    certificate: str = ""
    roots: str = ""
    until: datetime


class UsersApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self.list),
            web.post(PATH, self.create),
            web.get(f"{PATH}/{{name}}", self.inspect),
            web.post(f"{PATH}/{{name}}/update", self.update),
            web.post(f"{PATH}/{{name}}/renew", self.renew_credential),
            web.delete(f"{PATH}/{{name}}", self.remove),
            web.get(users_api.USERS_PATH, self.watch),
            web.get(users_api.LISTENER_CONFIG_PATH, self.watch_listener_config),
            web.get(users_api.USERS_SYNC_PATH, self.read_barrier),
            web.post(users_api.SERVER_CERTIFICATE_PATH, self.issue_server_certificate),
        ]

    async def list(self, _: web.Request) -> web.Response:
        users = sorted(self._context.view.all(User), key=lambda user: user.spec.name)
        return http.json_response([_user_json(self._context.view, user) for user in users])

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        user = require_object(view, User, request.match_info["name"])
        fields = _user_json(view, user)
        if http.query_bool(request, "dependents"):
            fields["RemovalWarnings"] = describe_dependent_stacks(view, user.spec)
            others = (find_object(view, User, name) for name in request.query.getall("with", ()))
            fields["Stops"] = find_last_admin_stops(view, [user, *filter(None, others)])
        return http.json_response(fields)

    async def create(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, CreateUserRequest)
        spec = _validate_spec(UserSpec(name=body.name, role=body.role, stacks=body.stacks, web=body.web))
        _check_can_create(self._context.view, spec)
        user = User(id=random_object_id(), spec=spec)
        add_credential, issued = await self._issue_credential(user.id, body)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            _check_can_create(view, spec)
            return [PutObject(add_credential(user))], None

        await self._context.transact(build)
        return http.json_response(issued, 201)

    async def update(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, UpdateUserRequest)
        is_forced = http.query_bool(request, "force")

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            user = require_object(view, User, request.match_info["name"])
            if body.role is not None or body.stacks is not None:
                check_locally_managed(user)
            role = user.spec.role if body.role is None else body.role
            stacks, hosts = (user.spec.stacks, user.spec.web) if role == DEPLOY else ([], [])
            spec = replace(
                user.spec,
                role=role,
                stacks=stacks if body.stacks is None else body.stacks,
                web=hosts if body.web is None else body.web,
            )
            spec = _validate_spec(spec)
            check_revoked_hostnames_unused(view, user.spec, spec)
            if spec.role != ADMIN and not is_forced:
                check_other_admin_remains(view, user)
            return [PutObject(replace(user, spec=spec))], None

        return await self._commit_and_respond(build)

    async def renew_credential(self, request: web.Request) -> web.Response:
        """Issue a new token or certificate, and revoke the previous credential of the same kind."""
        body = await http.read_json(request, IssueCredentialRequest)
        user = require_object(self._context.view, User, request.match_info["name"])
        check_locally_managed(user)
        add_credential, issued = await self._issue_credential(user.id, body)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            renewed = add_credential(require_object(view, User, user.id))
            return [PutObject(user_credentials.prune_login_sessions(renewed, datetime.now(UTC)))], None

        await self._context.transact(build)
        return http.json_response(issued)

    async def remove(self, request: web.Request) -> web.Response:
        is_forced = http.query_bool(request, "force")

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            user = require_object(view, User, request.match_info["name"])
            if not is_forced:
                check_other_admin_remains(view, user)
            return [DeleteObject(user)], None

        await self._context.transact(build)
        return http.empty_response()

    async def _issue_credential(
        self, id: str, body: IssueCredentialRequest
    ) -> tuple[Callable[[User], User], IssuedCredential]:
        """Issue a credential. Return the function that gives it to the user, and the response. Raises InvalidArgument, Unavailable."""
        check_credential_lifetime(body.expires)
        cluster, lifetime = require_cluster_with_ca(self._context.view), timedelta(seconds=body.expires)
        until = datetime.now(UTC) + lifetime
        if not body.csr:
            token = users_api.new_user_token()
            credential = Credential(digest=users_api.credential_digest(token.encode()), expires_at=until)
            return lambda user: replace(user, token=credential), IssuedCredential(id=id, token=token, until=until)
        peer = PeerIdentity(id, users_api.USER_OU, cluster.id)
        certificate = await issue_certificate(cluster, self._context.vault, body.csr, peer, lifetime)
        not_after = datetime.fromtimestamp(Certificate.from_pem(certificate).not_after, UTC)
        until = min(until, not_after)  # an external CA may issue a longer-lived certificate
        credential = Credential(digest=users_api.credential_digest(parse_pem_bundle(certificate)[0]), expires_at=until)
        issued = IssuedCredential(id=id, certificate=certificate, roots=cluster.tls_info.trust_root, until=until)
        return lambda user: record_issuing_root(replace(user, certificate=credential), credential, cluster), issued

    # -- endpoints for the local node

    async def watch(self, request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, self._stream_updates(), "application/x-ndjson")

    async def _stream_updates(self) -> AsyncGenerator[bytes, None]:
        events = self._context.store.watch()
        await self._context.store.barrier()
        yield _encode_line(_all_users(self._context.view))
        async for event in events:
            if update := _user_updates(self._context.view, event.changes):
                yield _encode_line(update)

    async def watch_listener_config(self, request: web.Request) -> web.StreamResponse:
        lines = stream_listener_config(self._context.store, self._context.node_id)
        return await http.stream_response(request, lines, "application/x-ndjson")

    async def read_barrier(self, _: web.Request) -> web.Response:
        """Fail with the cause before the node's cache of users expires. A full store passes, because it still serves reads."""
        try:
            async with asyncio.timeout(READ_BARRIER_TIMEOUT):
                await self._context.store.barrier()
        except TimeoutError:
            await self._context.store.check_available(DIAGNOSIS_TIMEOUT)
        return http.empty_response()

    async def issue_server_certificate(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, users_api.ServerCertificateRequest)
        cluster, node_id = require_cluster_with_ca(self._context.view), self._context.node_id
        peer = PeerIdentity(node_id, users_api.SERVER_OU, cluster.id)
        return http.json_response(
            await issue_certificate(cluster, self._context.vault, body.csr, peer, names=body.names)
        )


def check_credential_lifetime(seconds: int) -> None:
    if not 60 <= seconds <= MAX_CREDENTIAL_LIFETIME:
        raise InvalidArgument(
            f"invalid expires value {seconds}: must be between 60 and {MAX_CREDENTIAL_LIFETIME} seconds (ten years)"
        )


def check_locally_managed(user: User) -> None:
    """Raise Conflict if an OIDC provider controls the user's permissions and sessions."""
    if user.subject:
        raise Conflict(
            f"user {user.spec.name} is managed by the identity provider {user.issuer}: change the user's groups "
            "there, or create a separate user for automation"
        )


def require_cluster_with_ca(view: StoreView) -> Cluster:
    """Return the cluster. Raises Unavailable for an implicit cluster, which has no root CA."""
    cluster = next(iter(view.all(Cluster)))
    issuing_root_ca(cluster)
    return cluster


def _validate_spec(spec: UserSpec) -> UserSpec:
    """Validate and normalize a user spec. Raises InvalidArgument."""
    if not _USERNAME_PATTERN.fullmatch(spec.name):
        raise InvalidArgument(
            f"invalid user name {spec.name!r}: use up to 63 lowercase letters, digits and _.-, starting with a letter or digit",
            field="Name",
        )
    if spec.role not in ROLES:
        raise InvalidArgument(f"invalid role {spec.role!r}: use {', '.join(ROLES[:-1])} or {ROLES[-1]}", field="Role")
    with errors_of_field("Stacks"):
        stacks = _validate_stacks(spec)
    with errors_of_field("Web"):
        hostnames = _validate_hostnames(spec)
    return replace(spec, stacks=stacks, web=hostnames)


def _validate_stacks(spec: UserSpec) -> list[str]:
    if spec.role == DEPLOY and not spec.stacks:
        raise InvalidArgument(f"the {DEPLOY} role requires at least one stack: pass --stack")
    if spec.role != DEPLOY and spec.stacks:
        raise InvalidArgument(f"stacks can only be assigned to the {DEPLOY} role, not to {spec.role}")
    if len(spec.stacks) > MAX_STACKS_PER_USER:
        raise InvalidArgument(f"too many stacks for one user: {len(spec.stacks)} (maximum {MAX_STACKS_PER_USER})")
    return sorted({check_stack_name(name) for name in spec.stacks})


def _validate_hostnames(spec: UserSpec) -> list[str]:
    if spec.role != DEPLOY and spec.web:
        raise InvalidArgument(f"hostnames can only be assigned to the {DEPLOY} role, not to {spec.role}")
    return [_parse_host(text) for text in spec.web if text]  # `--web ''` revokes all hostnames


def _parse_host(text: str) -> str:
    if text == HOSTNAME_LIST_GRANT:
        return text
    try:
        route = parse_web_route(text)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if route.keys() != {"Host"}:
        raise InvalidArgument(f"invalid host {text!r}: specify only a hostname, such as *.shop.example.com")
    return str(route["Host"])


def _check_can_create(view: StoreView, spec: UserSpec) -> None:
    if view.find(User, "name", spec.name):
        raise Conflict(
            f"name conflicts with an existing object: user {spec.name} already exists",
            ("user", spec.name),
            field="Name",
        )


def _user_json(view: StoreView, user: User) -> UserJson:
    """Serialize a user without credential digests."""
    public = replace(
        user, token=None, certificate=None, tokens=[], certificate_roots={}, refresh=b"", refresh_started_at=None
    )
    fields = struct_json(public, UserJson)
    if user.token is not None:
        fields["TokenUntil"] = timestamp_json(user.token.expires_at)
    if user.certificate is not None:
        fields["CertificateUntil"] = timestamp_json(user.certificate.expires_at)
        fields["CertificateState"] = certificate_state(next(iter(view.all(Cluster))), user, user.certificate)
    if names := [token.name for token in user.tokens if token.kind == TOKEN and token.expires_at > view.now]:
        fields["NamedTokens"] = names
    return fields


def _all_users(view: StoreView) -> users_api.UsersUpdate:
    return users_api.UsersUpdate(
        all=True,
        users=[_auth_record(view, user) for user in view.all(User)],
        preview_groups=[group.spec.name for group in view.all(PreviewGroup)],
    )


def _user_updates(view: StoreView, changes: Sequence[ObjectChange]) -> users_api.UsersUpdate | None:
    if any(isinstance(change.object, PreviewGroup) and not (change.before and change.after) for change in changes):
        return _all_users(view)  # creating or removing a group changes what the grants of its name mean
    if any(map(_may_end_credentials, changes)):
        return _all_users(view)

    relevant = [change for change in changes if isinstance(change.object, User)]
    records = [_auth_record(view, change.after) for change in relevant if isinstance(change.after, User)]
    return (
        users_api.UsersUpdate(users=records, deleted=[c.object.id for c in relevant if c.after is None])
        if relevant
        else None
    )


def _may_end_credentials(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Cluster) or not isinstance(after, Cluster):
        return False
    return before.tls_info != after.tls_info or find_session_scope(before) != find_session_scope(after)


def _auth_record(view: StoreView, user: User) -> users_api.UserRecord:
    digests = (
        users_api.CredentialDigest(
            credential.digest,
            credential.expires_at.timestamp(),
            credential.last_used_at.timestamp(),
            any(has_dropped_root(cluster, user, credential) for cluster in view.all(Cluster)),
        )
        for _, credential in user_credentials.iter_credentials(without_ended_sessions(view, user))
    )
    groups = find_granted_groups(view, user.spec.stacks)
    return users_api.UserRecord(
        user.id, user.spec.name, user.spec.role, tuple(user.spec.stacks), tuple(digests), groups
    )


def _encode_line(told: users_api.UsersUpdate) -> bytes:
    return msgspec.json.encode(told) + b"\n"
