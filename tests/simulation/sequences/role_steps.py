"""Runs steps with every role next to an admin's stack, `bank`. These steps require virtual time.

A deploy user has the stack `cafe` and a wildcard grant, and the stack `diary` follows a repository. Both try the same settings.
The viewer and the metrics user try commands on whatever the sequence has deployed.
"""

import json
import shlex
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from itertools import count
from pathlib import Path
from unittest.mock import patch

import msgspec
from msgspec.structs import replace

from common.auth.caller import ADMIN, DAEMON, DEPLOY, METRICS, Caller
from common.model import Credential, Service, Stack, User, UserSpec
from common.web.service_routes import explicit_web_routes
from manager.store.base import PutObject
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import VirtualCluster

SETTLE_TIME = 45  # seconds
BANK, CAFE, DIARY = ROLE_STACKS = ("bank", "cafe", "diary")
BANK_HOST = "bank.example.com"
STORED_VALUE = "correct-horse-battery"
USER = Caller("dev", DEPLOY, (CAFE,))

# OWN stands for the stack's name.
ORDINARY = {
    "plain": {},
    "route": {"x-shoal": {"web": "OWN.example.com:80"}},
    "volume": {"volumes": ["data:/data"]},
}
FREE_NAMES = {  # for commits, but not for the deploy user
    "domain": {"x-shoal": {"web": "OWN.example.org:80"}},
    "container-name": {"container_name": "the-OWN"},
    "volume-name": {"volumes": ["named:/data"]},
}
ADMIN_ONLY = {
    "privileged": {"privileged": True},
    "host-path": {"volumes": ["/usr/share:/host:ro"]},
    "bank-secret": {"secrets": ["bank_key"]},
    "bank-path": {"x-shoal": {"web": f"{BANK_HOST}:80/OWN"}},
    "bank-label": {"deploy": {"labels": {"shoal.web": f"{BANK_HOST}:80/OWN-label"}}},
}
SETTINGS = ORDINARY | FREE_NAMES | ADMIN_ONLY
USER_UPDATES = {
    "path": f"--web-add={BANK_HOST}:80/direct",
    "mount": "--mount-add=type=bind,source=/usr/share,target=/host,readonly",
    "variable": "--env-add=EXTRA=1",
}
ADMIN_LOSSES = {"remove": ("rm",), "demote": ("update", "--role=view")}
READS = {
    "inspect": "service inspect bank_app",
    "ps": "service ps --no-trunc bank_app",
    "services": "service ls",
    "history": "stack history bank",
    "variables": "env ls -p bank",
    "secret": "secret inspect bank_key",
    "status": "status",
}
DENIED = {
    "value": "env ls -p bank --show-values",
    "up": "up -d",
    "down": "down -p STACK",
    "rollback": "rollback -d -p STACK",
    "stop": "compose -p STACK stop",
    "scale": "service scale -d bank_app=2",
    "update": "service update -d --force bank_app",
    "remove": "service rm bank_app",
    "set": "env set -p STACK PASSWORD=other",
    "strict": "stack strict off STACK",
    "follow": "stack follow --admin -p STACK https://git.example/other.git",
    "sync": "stack sync diary",
    "drain": "node update --availability drain NODE",
    "user": "user create --role admin --token root",
    "network": "network create -d overlay extra",
}


def _format_project(stack: str, service: dict, release: int, fault: str = "") -> str:
    environment = {"APP": f"{stack}|worker|app|{release}|{fault}||", **service.get("environment", {})}
    app = {"image": f"{REPOSITORY}:0", "restart": "always", **service, "environment": environment}
    document = {"name": stack, "services": {"app": app}, "volumes": {"data": {}, "named": {"name": "OWN-files"}}}
    if stack == BANK:
        document["secrets"] = {"key": {"environment": "PASSWORD"}}
    elif "secrets" in service:
        document["secrets"] = {"bank_key": {"external": True}}
    return json.dumps(document).replace("OWN", stack)


class RoleSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._releases = count(1)
        self._is_prepared = False
        self._commit_role = ""  # "" if the stack does not follow, or "older" for a follow from before 0.9.0
        self._given: dict[str, set[str]] = {CAFE: set(), DIARY: set()}  # what an admin has ever deployed there

    def do_role_up(self, who: str, setting: str) -> None:
        """Deploy `cafe` as the "admin" or the "user"."""
        self._prepare()
        before = self._list_powers(CAFE)
        text = _format_project(CAFE, SETTINGS[setting], next(self._releases))
        with self._checked(CAFE, is_admin=who == "admin"):
            result = self._shoal(DAEMON if who == "admin" else USER, CAFE, "up", "-d", "--yes", text=text)

        if who == "admin" or setting in ORDINARY:
            is_admins_service = before and "still has an earlier version" in result.output
            require(result.code == 0 or is_admins_service, "granted-deploy-succeeds", result.output)
        elif not self._list_powers(CAFE) & before:
            require(result.code != 0, "ungranted-deploy-fails", result.output)

    def do_role_update(self, change: str) -> None:
        self._prepare()
        with self._checked(CAFE, is_admin=False):
            self._shoal(USER, CAFE, "service", "update", "-d", USER_UPDATES[change], f"{CAFE}_app")

    def do_role_rollback(self, scope: str) -> None:
        """Roll back the "stack" or its "service" as the user, which may be refused."""
        self._prepare()
        arguments = ("rollback", "-d") if scope == "stack" else ("service", "rollback", "-d", f"{CAFE}_app")
        with self._checked(CAFE, is_admin=False, may_restore=True):
            self._shoal(USER, CAFE, *arguments)

    def do_role_follow(self, role: str) -> None:
        """Follow anew, with the role "deploy" or "admin", or as an "older" release did."""
        self._prepare()
        if self._commit_role:
            self._shoal(DAEMON, DIARY, "stack", "follow", "--stop", DIARY)
        url = self._push({})
        flags = ("--admin",) if role == ADMIN else ()
        result = self._shoal(DAEMON, DIARY, "stack", "follow", "--every=24h", *flags, url)
        require(result.code == 0, "follow-is-accepted", result.output)
        self._shoal(DAEMON, DIARY, "stack", "sync", DIARY)
        self._target.wait(SETTLE_TIME)

        if role == "older":
            (stack,) = self._target.world.view.find(Stack, "name", DIARY)
            self._target.world.commit(PutObject(replace(stack, follow=replace(stack.follow, role=""))))
        self._commit_role = role

    def do_role_commit(self, setting: str) -> None:
        if not self._commit_role:
            self.do_role_follow(DEPLOY)
        tasks = self._list_tasks(DIARY)
        had_powers = bool(self._list_powers(DIARY))
        self._push(SETTINGS[setting])
        with self._checked(DIARY, is_admin=self._commit_role != DEPLOY):
            result = self._shoal(DAEMON, DIARY, "stack", "sync", DIARY)
            if result.code and "--yes" in result.output:
                result = self._shoal(DAEMON, DIARY, "stack", "sync", "--yes", DIARY)

        if setting in ADMIN_ONLY and self._commit_role == DEPLOY:
            self._check_refused_commit(result, tasks)
        else:
            require(result.code == 0, "granted-commit-is-deployed", result.output)
        if self._commit_role == "older":
            self._check_older_follow(setting, had_powers=had_powers)
        expected = DEPLOY if self._commit_role == DEPLOY else ADMIN
        require(self._stated_role() == expected, "commit-role-is-stated", self._commit_role)

    def _check_older_follow(self, setting: str, *, had_powers: bool) -> None:
        """While an admin's version runs, only an admin can change its routes. One that it already has needs no role."""
        if self._stated_role() == DEPLOY:
            keeps_route = had_powers and setting in ("bank-path", "bank-label")
            require(setting not in ADMIN_ONLY or keeps_route, "needed-admin-role-is-kept", setting)
            self._commit_role = DEPLOY
        else:
            require(setting in ADMIN_ONLY or had_powers, "unneeded-admin-role-is-lost", setting)

    def _check_refused_commit(self, result: Result, tasks: set[str]) -> None:
        if result.code == 0:  # it keeps a route that an admin's commit has added
            require(self._list_powers(DIARY) <= self._list_bank_routes(DIARY), "ungranted-commit-fails", result.output)
            return
        require(self._list_tasks(DIARY) == tasks, "refused-commit-keeps-the-site", result.output)
        status = self._shoal(DAEMON, DIARY, "status", "--json")
        require(f"stack follow --admin -p {DIARY} " in status.output, "refused-commit-names-the-command", status.output)

    def do_role_try(self, role: str, command: str, stack: str) -> None:
        """Run a command with the role "view" or "metrics"."""
        self._prepare()
        line = (READS | DENIED)[command].replace("STACK", stack).replace("NODE", self._target.nodes[0])
        identity = Caller(role, role)
        with self._watching_requests(identity):
            result = self._shoal(identity, BANK, *shlex.split(line))

        require("Usage:" not in result.output and "--help" not in result.output, "command-is-valid", result.output)
        if command in DENIED or role == METRICS:
            may_have_nothing_to_do = command in ("stop", "down") and stack != BANK
            require(result.code != 0 or may_have_nothing_to_do, "ungranted-command-fails", f"{line}: {result.output}")
        elif command != "status":  # its exit code describes the cluster
            require(result.code == 0, "viewer-can-read", f"{line}: {result.output}")

    def do_role_admin(self, change: str, name: str, consent: str) -> None:
        """Make a user an admin ("add"), or apply one of ADMIN_LOSSES, with the consent "yes" or "no"."""
        self._prepare()
        before = self._list_admins()
        if change == "add":
            self._add_admin(name)
            return

        flags = ("--yes",) if consent == "yes" else ()
        result = self._shoal(DAEMON, BANK, "user", *ADMIN_LOSSES[change], *flags, name)
        is_stopped = before == {name} and not flags
        expected = before if is_stopped else before - {name}
        require(self._list_admins() == expected, "only-the-last-admin-needs-consent", result.output)
        require(not is_stopped or "--yes" in result.output, "stop-names-the-flag", result.output)

    def _add_admin(self, name: str) -> None:
        world = self._target.world
        existing = world.view.find(User, "name", name)
        user = next(iter(existing), None) or User(id=world.new_id(), spec=UserSpec(name=name, role=ADMIN))
        token = Credential(digest=name.encode(), expires_at=world.view.now + timedelta(days=365))
        world.commit(PutObject(replace(user, spec=replace(user.spec, role=ADMIN), token=token)))

    def _list_admins(self) -> set[str]:
        return {user.spec.name for user in self._target.world.view.all(User) if user.spec.role == ADMIN}

    @contextmanager
    def _watching_requests(self, identity: Caller) -> Iterator[None]:
        """No control loop runs during a request, so any new revision of the store is its own."""
        world = self._target.world
        header = urlsafe_b64encode(msgspec.json.encode(identity))
        respond = self._target.daemon.respond

        def respond_and_check(request: bytes) -> bytes:
            revision = world.view.revision
            response = respond(request)
            if header in request:
                line = request.partition(b"\r\n")[0]
                require(world.view.revision == revision, "viewer-changes-nothing", line)
                require(STORED_VALUE.encode() not in response, "viewer-sees-no-stored-value", line)
            return response

        with patch.object(self._target.daemon, "respond", respond_and_check):
            yield

    @contextmanager
    def _checked(self, stack: str, *, is_admin: bool, may_restore: bool = False) -> Iterator[None]:
        """Check that the block gains nothing, and leaves the other stacks alone. A rollback can restore an admin's route."""
        before = self._list_powers(stack)
        others = self._list_other_specs(stack)
        yield
        self._target.wait(SETTLE_TIME)

        after = self._list_powers(stack)
        if is_admin:
            self._given[stack] |= after
        elif may_restore:
            before |= self._given[stack] & self._list_bank_routes(stack)
        require(is_admin or after <= before, "nobody-gets-more-than-granted", after - before)
        require(self._list_other_specs(stack) == others, "other-stacks-are-untouched", stack)

    def _list_powers(self, stack: str) -> set[str]:
        """Return what the stack has beyond its grants."""
        powers = self._list_bank_routes(stack)
        for service in self._target.world.view.find(Service, "stack", stack):
            container = service.spec.task_template.container_spec
            powers |= {f"path {mount.source}" for mount in container.mounts if mount.type == "bind"}
            powers |= {f"secret {each.secret_name}" for each in container.secrets}
            if container.privileged:
                powers.add("privileged")
            if stack == CAFE:
                hosts = (route.host for route in explicit_web_routes(service.spec))
                names = (container.container_name, *(mount.source for mount in container.mounts))
                powers |= {f"host {host}" for host in hosts if not host.endswith(".example.com")}
                powers |= {f"name {name}" for name in names if name and not name.startswith((f"{CAFE}_", "/"))}
        return powers

    def _list_bank_routes(self, stack: str) -> set[str]:
        specs = (service.spec for service in self._target.world.view.find(Service, "stack", stack))
        return {route.host_path for spec in specs for route in explicit_web_routes(spec) if route.host == BANK_HOST}

    def _list_other_specs(self, stack: str) -> list:
        view = self._target.world.view
        return [
            service.spec for other in ROLE_STACKS if other != stack for service in view.find(Service, "stack", other)
        ]

    def _list_tasks(self, stack: str) -> set[str]:
        return {task.id for task in self._target.world.find_running(stack, "worker")}

    def _stated_role(self) -> str:
        return self._target.get(f"/shoal/v1/cluster/stacks/{DIARY}")["CommitRole"]["Role"]

    def _push(self, service: dict) -> str:
        return self._target.push(DIARY, {"compose.yaml": _format_project(DIARY, service, next(self._releases))})

    def _prepare(self) -> None:
        if self._is_prepared:
            return
        self._is_prepared = True
        world = self._target.world
        user = UserSpec(name=USER.name, role=DEPLOY, stacks=[CAFE], web=["*.example.com"])
        world.commit(PutObject(User(id=world.new_id(), spec=user)))

        service = {
            "environment": {"PASSWORD": "${PASSWORD}"},
            "command": ["serve", "--key=${PASSWORD}"],
            "labels": {"key": "${PASSWORD}"},
            "healthcheck": {"test": ["CMD", "check", "${PASSWORD}"]},
            "secrets": ["key"],
            "x-shoal": {"web": f"{BANK_HOST}:80"},
        }
        text = _format_project(BANK, service, 0)
        for arguments in (("env", "set", f"PASSWORD={STORED_VALUE}"), ("up", "-d")):
            result = self._shoal(DAEMON, BANK, *arguments, text=text)
            require(result.code == 0, "granted-deploy-succeeds", result.output)

    def _shoal(self, identity: Caller, stack: str, *arguments: str, text: str = "") -> Result:
        directory = self._directory / stack
        directory.mkdir(parents=True, exist_ok=True)
        if text:
            (directory / "compose.yaml").write_text(text)
        result = self._target.run_command(directory, arguments, None, identity)
        self._log(
            f"    {identity.role}: shoal {' '.join(arguments)} -> {result.code}\n{result.output if result.code else ''}"
        )
        return result
