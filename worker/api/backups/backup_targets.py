"""Serves the backup target endpoints under /shoal/v1/volumes/targets.

The managers store targets for the whole cluster. Standalone nodes and nodes that run no manager store their targets locally.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.backup_keys import BackupKey, generate_cluster_passphrase, parse_backup_key
from common.errors import Conflict, InvalidArgument, NotFound, ShoalError, errors_of_field
from common.masking import mask_credentials
from common.model import BackupTargetSpec, Target
from common.model.base import EngineSpec
from common.model.target import NODES_PREFIX, is_off_site
from common.notation.pairs import parse_credentials
from common.notation.restic_variables import describe_overridden_variables
from common.protocol.backup_api import BACKUP_SITE_PATH, TARGETS_PATH, BackupSite, BackupSiteRequest
from common.responses.backups import BackupTargetKeyJson
from worker.api.backups.backups import VOLUMES_PATH
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.targets import generate_backup_repo_key, validate_backup_target

MAX_UNSTORED_KEYS = 100


class CreateBackupTargetRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests a new target. `key`, or else RESTIC_PASSWORD in `env`, is the target's key (common/backup_keys.py).

    With `verify`, a target that this node cannot use is rejected. Otherwise it is stored with a warning.
    """

    name: str
    repository: str
    env: list[str] = []
    key: str = ""
    verify: bool = False

    def to_target(self) -> tuple[Target, str]:
        """Return the target with its password, and the key's passphrase. Raises InvalidArgument."""
        pairs = [text.partition("=") for text in self.env]
        if any(not name or not equals for name, equals, _ in pairs):
            raise InvalidArgument("invalid Env entry: expected NAME=VALUE", field="Env")
        environment = {name: value for name, _, value in pairs}
        password = environment.pop("RESTIC_PASSWORD", "")
        key = parse_backup_key(self.key or password)
        if password and parse_backup_key(password).password.strip() != key.password.strip():
            raise InvalidArgument(
                "RESTIC_PASSWORD and --key-file specify different keys: remove one of them", field="Key"
            )
        target = Target(name=self.name, repository=self.repository, environment=environment, key=key.password)
        validate_backup_target(target)
        return target, key.passphrase


class UpdateBackupTargetRequest(EngineSpec, frozen=True, kw_only=True):
    """Changes a target. Empty fields keep their values, and so do the variables that are not listed."""

    name: str
    repository: str = ""
    env: list[str] = []
    remove_env: list[str] = []
    key: str = ""
    no_verify: bool = False

    def apply_to(self, current: Target) -> tuple[Target, str]:
        """Return the changed target, and the new key's passphrase. Raises InvalidArgument."""
        if self.repository and self.repository.startswith(NODES_PREFIX) != current.repository.startswith(NODES_PREFIX):
            raise InvalidArgument("cannot move a repository to or from cluster nodes: add another target")
        removed = {*self.remove_env}
        if unknown := sorted(removed - current.environment.keys()):
            raise InvalidArgument(
                f"backup target {self.name} has no variable {unknown[0]}: see `shoal volume target ls`"
            )

        repository = self.repository or current.repository
        request = CreateBackupTargetRequest(name=self.name, repository=repository, env=self.env, key=self.key)
        given, passphrase = request.to_target()
        if given.key and self.no_verify:
            raise InvalidArgument("a new key must be verified, because it replaces the stored one: omit --no-verify")
        kept = {name: value for name, value in current.environment.items() if name not in removed}
        updated = replace(
            current, repository=repository, environment=kept | given.environment, key=given.key.strip() or current.key
        )
        return updated, passphrase


class BackupTargetKeyRequest(EngineSpec, frozen=True, kw_only=True):
    name: str


class ParseCredentialsRequest(EngineSpec, frozen=True, kw_only=True):
    """Holds the text of an `--env-file` for a target at `repository`."""

    text: str
    repository: str = ""


class ParsedCredentials(EngineSpec, frozen=True, kw_only=True):
    env: list[str]
    warnings: list[str]


class BackupTargetSummary(EngineSpec, frozen=True, kw_only=True):
    """Describes a target in a list. `cluster` is set if it is shared by all nodes."""

    name: str
    repository: str
    env: list[str]
    cluster: bool


class BackupTargetCreatedResponse(EngineSpec, frozen=True, kw_only=True):
    """Reports a created target. `key` is a generated key; `warning` explains why this node cannot use the target yet.

    `note` reports whether the cluster's state is backed up too.
    """

    key: str = ""
    warning: str = ""
    note: str = ""


class BackupTargetEndpoints:
    def __init__(self, backups: BackupOperations, manager: LocalManagerClient, membership: NodeMembership) -> None:
        self._backups = backups
        self._manager = manager
        self._membership = membership
        self._unstored_keys: dict[str, str] = {}  # by repository, oldest first

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{VOLUMES_PATH}/targets", self.list),
            web.post(f"{VOLUMES_PATH}/targets", self.add),
            web.post(f"{VOLUMES_PATH}/targets/credentials", _parse_credentials),
            web.post(f"{VOLUMES_PATH}/targets/update", self.update),
            web.post(f"{VOLUMES_PATH}/targets/key", self.reveal_key),
            web.delete(f"{VOLUMES_PATH}/targets/{{name:.+}}", self.remove),
        ]

    @property
    def _uses_cluster_targets(self) -> bool:
        return self._manager.has_local_manager and not self._membership.is_standalone

    async def list(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/volumes/targets`: Lists the backup targets, without their keys or credentials."""
        local = [
            BackupTargetSummary(
                name=mask_credentials(target.name),
                repository=mask_credentials(target.repository),
                env=sorted(target.environment),
                cluster=False,
            )
            for target in self._backups.targets.list()
        ]
        shared = [
            BackupTargetSummary(name=target.name, repository=target.repository, env=target.variables, cluster=True)
            for target in await self._cluster_targets()
        ]
        return http.json_response(sorted([*local, *shared], key=lambda target: target.name))

    async def _cluster_targets(self) -> Sequence[BackupTargetSpec]:
        if not self._uses_cluster_targets:
            return ()
        return msgspec.json.decode(await self._manager.call("GET", TARGETS_PATH), type=list[BackupTargetSpec])

    async def add(self, request: web.Request) -> web.Response:
        """Add a target, generating a key if none is known and initializing the repository if it does not exist.

        `POST /shoal/v1/volumes/targets`: Adds a backup target.

        ```json
        {"Name": "offsite", "Repository": "s3:https://s3.example.com/backups",
         "Env": ["AWS_ACCESS_KEY_ID=your-key-id", "AWS_SECRET_ACCESS_KEY=your-secret-key"]}
        ```

        To add an existing repository, pass its `Key`. If you pass none, and the node does not already know the repository's
        key, Shoal generates a `Key` and returns it. `Note` reports whether the
        [cluster's backups](backups.md#scheduled-cluster-backups) were scheduled too. If the node cannot use the target, Shoal
        stores it anyway and returns a `Warning`, unless the body has `"Verify": true`. `Verify` has no effect on a repository
        that is stored on the cluster's nodes.
        """
        body = await http.read_json(request, CreateBackupTargetRequest)
        requested, passphrase = body.to_target()
        targets = self._backups.targets
        names = {target.name for target in targets.list()} | {spec.name for spec in await self._cluster_targets()}
        if requested.name in names:
            raise Conflict(
                f"backup target {requested.name} already exists: change it with `shoal volume target update`, "
                f"or print its key with `shoal volume target key {requested.name}`",
                field="Name",
            )
        known_key = await self._backups.normalize_key(requested, requested.key)
        known_key = known_key or targets.find_repository_key(requested.repository)
        target = replace(requested, key=known_key or self._reserve_key(requested.repository))
        is_node_hosted = target.repository.startswith(NODES_PREFIX)
        if self._uses_cluster_targets and not (known_key or is_node_hosted):
            passphrase = generate_cluster_passphrase()

        warning = ""
        with errors_of_field("Repository"):
            if body.verify and not is_node_hosted:  # nodes serve only stored targets
                await self._verify_new(request, target, has_key=bool(known_key))
                stored, note = await self._store(target, passphrase)
                targets.save(replace(stored, initialized=True))
            else:
                stored, note = await self._store(target, passphrase)
                warning = await self._open(request, stored)
        self._unstored_keys.pop(target.repository, None)
        key = "" if known_key else _with_whole_key(target, passphrase).key
        return http.json_response(BackupTargetCreatedResponse(key=key, warning=warning, note=note), 201)

    def _reserve_key(self, repository: str) -> str:
        """Return a generated key, which stays the same until the target is stored.

        A request can fail or be interrupted after it has created the repository. Only the same key lets a retry open it.
        """
        key = self._unstored_keys.setdefault(repository, generate_backup_repo_key())
        if len(self._unstored_keys) > MAX_UNSTORED_KEYS:
            del self._unstored_keys[next(iter(self._unstored_keys))]
        return key

    async def _verify_new(self, request: web.Request, target: Target, *, has_key: bool) -> None:
        try:
            async with http.interrupt_on_disconnect(request):
                await self._backups.verify_new_target(target, has_key=has_key)
        except ShoalError as error:
            raise type(error)(
                f"backup target {target.name} was not added: {error.message}", field=error.field
            ) from None

    async def _open(self, request: web.Request, stored: Target) -> str:
        """Return why this node cannot use the stored target, or "" if it can."""
        try:
            async with http.interrupt_on_disconnect(request):
                await self._backups.ensure_repository(stored)
        except ShoalError as error:
            return error.message
        return ""

    async def _store(self, target: Target, passphrase: str) -> tuple[Target, str]:
        """Return the stored target, and a note about the cluster's backups."""
        targets = self._backups.targets
        if not self._uses_cluster_targets:
            note = ""
            if self._membership.is_standalone and is_off_site(target.repository):
                note = f"To back up secrets and stored variables too, run `shoal cluster backup-schedule set {target.name}`."
            return targets.add(target), note

        response = await self._manager.call("POST", TARGETS_PATH, _with_whole_key(target, passphrase))
        site = await self._find_site(target.name)
        return targets.resolve_cluster_target(site.target or target), msgspec.json.decode(response, type=str)

    async def reveal_key(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/volumes/targets/key`: Returns the `Key` of the target `Name`."""
        name = (await http.read_json(request, BackupTargetKeyRequest)).name
        site = await self._find_site(name)
        response: BackupTargetKeyJson = {"Key": site.user_key if site.target else self._require_local_target(name).key}
        return http.json_response(response)

    def _require_local_target(self, name: str) -> Target:
        """Find a target by its name, or by the name that lists show if that is a URL with a password."""
        targets = self._backups.targets.list()
        exact = [target for target in targets if target.name == name]
        matches = exact or [target for target in targets if mask_credentials(target.name) == name]
        if len(matches) != 1:
            raise NotFound(
                f"backup target {name!r} not found: run `shoal volume target ls` on a manager", ("target", name)
            )
        return matches[0]

    async def _find_site(self, name: str) -> BackupSite:
        if not self._uses_cluster_targets:
            return BackupSite()
        response = await self._manager.call("POST", BACKUP_SITE_PATH, BackupSiteRequest(target=name))
        return msgspec.json.decode(response, type=BackupSite)

    async def update(self, request: web.Request) -> web.Response:
        """Change a target's credentials, key or address, provided that they open its repository."""
        body = await http.read_json(request, UpdateBackupTargetRequest)
        shared = (await self._find_site(body.name)).target
        current = shared or self._require_local_target(body.name)

        updated, passphrase = body.apply_to(current)
        if not body.no_verify:
            try:
                async with http.interrupt_on_disconnect(request):
                    await self._verify_update(current, updated)
            except ShoalError as error:
                raise type(error)(f"backup target {body.name} was not changed: {error.message}") from None

        if shared:
            await self._manager.call("PUT", TARGETS_PATH, _with_whole_key(replace(updated, nodes=[]), passphrase))
        else:
            self._backups.targets.save(updated)
        return http.empty_response()

    async def _verify_update(self, current: Target, updated: Target) -> None:
        """Open the repository. One that wrong credentials kept from being created is left to the first backup."""
        if updated.repository.startswith(NODES_PREFIX) and updated.key == current.key:
            return  # nodes serve only stored targets, so the managers check a change of nodes
        try:
            await self._backups.repository(updated).restic.verify_access()
        except NotFound:
            changes_only_variables = updated.repository == current.repository and updated.key == current.key
            if not changes_only_variables or self._backups.targets.was_initialized(current.repository):
                raise

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/volumes/targets/NAME`: Removes a backup target."""
        name = request.match_info["name"]
        try:
            self._backups.targets.remove(self._require_local_target(name).name)
        except NotFound:
            if not self._uses_cluster_targets:
                raise
            await self._manager.call("DELETE", f"{TARGETS_PATH}/{quote(name, safe='')}")
        return http.empty_response()


def _with_whole_key(target: Target, passphrase: str) -> Target:
    return replace(target, key=BackupKey(target.key, passphrase).format())


async def _parse_credentials(request: web.Request) -> web.Response:
    """`POST /shoal/v1/volumes/targets/credentials`: Parses the `Text` of an env file for a target at `Repository`, and returns
    its `Env` and `Warnings`. Stores nothing.
    """
    body = await http.read_json(request, ParseCredentialsRequest)
    try:
        variables = await asyncio.to_thread(parse_credentials, body.text)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    warnings = await asyncio.to_thread(describe_overridden_variables, variables, body.repository)
    return http.json_response(ParsedCredentials(env=variables, warnings=warnings))
