"""Checks that the command in the notice of an outdated image clears it, and changes nothing else. This requires virtual time."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory

from common.auth.caller import DAEMON, DEPLOY, Caller
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.tags import MOVING_REPOSITORY
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster

_STACK = "archive"
_SERVERS = ("db", "worker")
_UPGRADING_USERS = {"db": DAEMON, "worker": Caller("archivist", DEPLOY, (_STACK,))}


class UpgradeSteps:
    def __init__(self, target: VirtualCluster, user: StackUser) -> None:
        self._target = target
        self._directory = Path()

    def do_image_upgrade(self, key: str, then: str) -> None:
        """Upgrade "db" or "worker", and then deploy with "up" or "rollback". With "same", only another platform has a new image."""
        if self._target.world.older_nodes:
            return
        with TemporaryDirectory(dir="/dev/shm") as name:
            self._directory = Path(name)
            self._deploy()
            self._move_tags(has_new_image=then != "same")
            before = self._read_image(key)
            self._upgrade(key, has_new_image=then != "same")
            self._continue(key, then, before)
            self._shoal("down", "--volumes", "--yes")
            self._shoal("env", "unset", "STORED")
            self._target.wait(30)

    def _deploy(self) -> None:
        def define(role: str, tag: int) -> dict:
            environment = {"APP": f"{_STACK}|{role}|{role}|1|||", "STORED": "${STORED}"}
            return {"image": f"{MOVING_REPOSITORY}:{tag}", "environment": environment}

        migrated = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        services = {
            "db": define("db", 1) | {"restart": "always", "volumes": ["data:/data"]},
            "migrate": define("migrate", 2),
            "worker": define("worker", 2) | migrated | {"restart": "always"},
        }
        project = {"name": _STACK, "services": services, "volumes": {"data": {}}}
        (self._directory / "compose.yaml").write_text(json.dumps(project))
        self._shoal("env", "set", "STORED=deployed")
        self._shoal("up", "--wait")
        self._shoal("service", "scale", "worker=2")
        self._shoal("env", "set", "STORED=pending")

    def _move_tags(self, *, has_new_image: bool) -> None:
        tags = self._target.daemon.tags
        tags.index += 1
        tags.release += has_new_image
        tasks = self._list_tasks()
        self._shoal("image", "check")
        self._target.wait(10)
        require(self._list_outdated() == {*_SERVERS}, "moved-tags-are-reported", self._list_outdated())
        require(self._list_tasks() == tasks, "image-check-restarts-nothing", tasks)

    def _upgrade(self, key: str, *, has_new_image: bool) -> None:
        specs = self._read_specs()
        tasks = self._list_tasks()
        self._shoal("service", "upgrade", f"{_STACK}_{key}", caller=_UPGRADING_USERS[key])
        self._target.wait(10)

        if has_new_image:
            container = specs[key]["TaskTemplate"]["ContainerSpec"]
            tag = container["Image"].partition("@")[0]
            container["Image"] = f"{tag}@{self._target.daemon.tags.resolve(tag)}"
        if has_new_image and _UPGRADING_USERS[key].role == DEPLOY:
            specs[key]["Confined"] = True  # as after any update of that user
        require(self._read_specs() == specs, "upgrade-changes-only-the-image", self._read_specs())
        restarted = {name for name, ids in self._list_tasks().items() if ids != tasks[name]}
        require(restarted == ({key} if has_new_image else set()), "upgrade-restarts-only-its-service", restarted)
        require(self._list_outdated() == {*_SERVERS} - {key}, "upgrade-clears-its-notice", self._list_outdated())

    def _continue(self, key: str, then: str, before: str) -> None:
        upgraded = self._read_image(key)
        if then == "same":
            self._shoal("image", "check")
        else:
            self._shoal(then, "--wait" if then == "up" else "--yes")
            self._target.wait(30)

        is_undone = then == "rollback"
        image = self._read_image(key)
        require(image == (before if is_undone else upgraded), "upgrade-lasts-until-a-rollback", image)
        require((key in self._list_outdated()) == is_undone, "notice-follows-the-image", self._list_outdated())

    def _shoal(self, *arguments: str, caller: Caller = DAEMON) -> None:
        result = self._target.run_command(self._directory, arguments, None, caller)
        require(result.code == 0, "upgrade-command-succeeds", f"{arguments}: {result.output}")

    def _read_specs(self) -> dict[str, dict]:
        return {key: self._target.get(f"/services/{_STACK}_{key}")["Spec"] for key in (*_SERVERS, "migrate")}

    def _read_image(self, key: str) -> str:
        return self._read_specs()[key]["TaskTemplate"]["ContainerSpec"]["Image"]

    def _list_tasks(self) -> dict[str, set[str]]:
        tasks = self._target.get("/tasks")
        ids = {key: self._target.get(f"/services/{_STACK}_{key}")["ID"] for key in (*_SERVERS, "migrate")}
        return {key: {task["ID"] for task in tasks if task["ServiceID"] == id} for key, id in ids.items()}

    def _list_outdated(self) -> set[str]:
        notices = self._target.get(f"{CLUSTER}/status?stack={_STACK}")["Notices"]
        return {notice["Upgrade"]["Key"] for notice in notices if "Upgrade" in notice}
