"""Secret and config endpoints. Only labels can be updated, and objects in use by a service cannot be removed.

Secret data is stored encrypted and is never returned. Config data is included in responses.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from typing import Any, Generic, TypeVar

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.filters import QueryFilters
from common.compose.names import STACK_LABEL
from common.errors import Conflict, InvalidArgument, VersionConflict
from common.ids import random_object_id
from common.model import Config, ConfigSpec, Secret, SecretSpec
from manager.api import serializers
from manager.api.base import Endpoints
from manager.state.lookup import require_object
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.confinement import check_stack_prefix
from manager.validation.in_use import check_secret_or_config_unused
from manager.validation.secrets_configs import check_config, check_secret

FILTERS = ("id", "label", "name", "names")
F = TypeVar("F", Secret, Config)


class _FileApi(Endpoints, Generic[F]):
    """Handlers shared by secrets and configs. `what` is the singular name used in paths and messages."""

    what: str
    kind: type[F]
    spec: type[SecretSpec | ConfigSpec]

    def routes(self) -> list[web.RouteDef]:
        path = f"/{self.what}s"
        return [
            web.get(path, self.list),
            web.post(f"{path}/create", self.create),
            web.get(f"{path}/{{id}}", self.inspect),
            web.post(f"{path}/{{id}}/update", self.update),
            web.delete(f"{path}/{{id}}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), FILTERS)
        matches = [object for object in self._context.view.all(self.kind) if _matches_filters(object, filters)]
        return http.json_response([_file_json(object) for object in matches])

    async def inspect(self, request: web.Request) -> web.Response:
        return http.json_response(_file_json(require_object(self._context.view, self.kind, request.match_info["id"])))

    async def create(self, request: web.Request) -> web.Response:
        created = self._new_object(random_object_id(), await http.read_json(request, self.spec))

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            name = created.spec.name
            check_stack_prefix(view, self.kind, name)
            if view.find(self.kind, "name", name.lower()):
                text = f"name conflicts with an existing object: {self.what} {name} already exists"
                raise Conflict(text, (self.what, name))
            return [PutObject(created)], None

        await self._context.transact(build)
        return http.json_response({"ID": created.id}, 201)

    async def update(self, request: web.Request) -> web.Response:
        spec = await http.read_json(request, self.spec)
        version = http.required_query_int(request, "version")

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            current = require_object(view, self.kind, request.match_info["id"])
            if current.version.index != version:
                raise VersionConflict("update out of sequence", (self.what, current.id))
            if replace(spec, labels=current.spec.labels, data=self._stored_data(current, spec.data)) != current.spec:
                raise InvalidArgument(
                    f"only updates to Labels are allowed: other fields of a {self.what} are immutable"
                )
            return [PutObject(replace(current, spec=replace(current.spec, labels=spec.labels)))], None

        return await self._commit_and_respond(build, 200)

    async def remove(self, request: web.Request) -> web.Response:
        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            current = require_object(view, self.kind, request.match_info["id"])
            check_secret_or_config_unused(view, current)
            return [DeleteObject(current)], None

        return await self._commit_and_respond(build)

    @abstractmethod
    def _new_object(self, id: str, spec: Any) -> F:
        """Validate the spec and return a new object. Raises InvalidArgument."""

    def _stored_data(self, current: F, data: bytes) -> bytes:
        """Return `data` as it would be stored. An update may omit the data."""
        return data or current.spec.data


class SecretsApi(_FileApi[Secret]):
    what, kind, spec = "secret", Secret, SecretSpec

    def _new_object(self, id: str, spec: SecretSpec) -> Secret:
        check_secret(spec)
        return Secret(id=id, spec=replace(spec, data=self._context.vault.seal(id, spec.data)))

    def _stored_data(self, current: Secret, data: bytes) -> bytes:
        if data and data != self._context.vault.unseal_secret(current).spec.data:
            raise InvalidArgument("only updates to Labels are allowed: the data of a secret cannot be changed")
        return current.spec.data


class ConfigsApi(_FileApi[Config]):
    what, kind, spec = "config", Config, ConfigSpec

    def _new_object(self, id: str, spec: ConfigSpec) -> Config:
        check_config(spec)
        return Config(id=id, spec=spec)


def _file_json(object: Secret | Config) -> dict[str, Any]:
    spec = replace(object.spec, data=b"") if isinstance(object, Secret) else object.spec
    return serializers.object_json(replace(object, spec=spec, pending_delete=False))


def _matches_filters(object: Secret | Config, filters: QueryFilters) -> bool:
    # `docker stack rm` removes what this filter lists, and fails if the garbage collector was faster.
    selects_stack = any(label.startswith(f"{STACK_LABEL}=") for label in filters.values("label"))
    if selects_stack and object.pending_delete:
        return False

    return (
        filters.matches_prefix("id", object.id)
        and filters.matches_prefix("name", object.spec.name)
        and filters.matches_exact("names", object.spec.name)
        and filters.matches_labels(object.spec.labels)
    )
