"""Performs the steps that concern one stack, and checks each command's result. The step `NAME ARGUMENTS` is the method `do_NAME`."""

import json
import re
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from tests.simulation.sequences.checks import CLUSTER, RECOVERY_TIME, StackChecks, require, role_of
from tests.simulation.sequences.project import ROLES, Project
from tests.simulation.sequences.target import BACKUP_TARGET, Disturbance, Result, Target


class StackUser:
    def __init__(self, target: Target, stack: str, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._stack = stack
        self._directory = directory
        self._log = log
        self._last_good = Project(stack)
        self._saved: Project | None = None
        self._interruption: Disturbance | None = None
        self._backups: dict[str, set[str]] = {}  # the rows of each volume's latest one
        self.file = Project(stack)
        self.checks = StackChecks(target, stack)
        (directory / "site").mkdir(parents=True)

    def shoal(self, *arguments: str, disturbance: Disturbance | None = None) -> Result:
        if self._saved != self.file:
            for name, text in self.file.files().items():
                (self._directory / name).write_text(text)
            self._saved = self.file

        if arguments[0] == "up" and self.checks.has_worked and self._removes_working_service():
            self.checks.has_worked = False
        result = self._target.run_command(self._directory, arguments, disturbance)
        tail = result.output.strip().splitlines()[-8:] if result.code and "--json" not in arguments else []
        self._log("\n      | ".join([f"    shoal {' '.join(arguments)} -> {result.code}", *tail]))
        require(result.code is not None, "command-returns", result.output)
        require(not re.search("Traceback|internal error", result.output), "no-traceback", result.output)
        return result

    def _removes_working_service(self) -> bool:
        """Return whether the file replaces the site or the database with another service, which is not a rename that can be undone."""
        file = self.file
        identities = {"db": f'"{self._stack}_{file.volume}"', "web": file.hostnames[file.route]}
        for role, service in self.deployed().items():
            if role in identities and service["Spec"]["Name"] != f"{self._stack}_{file.names[role]}":
                has_canary = role == "web" and file.canary == "yes"
                if has_canary or service.get("Stopped") or identities[role] not in json.dumps(service["Spec"]):
                    return True
        return False

    def _interruptible(self, *arguments: str) -> Result:
        return self.shoal(*arguments, disturbance=self._interruption)

    def deployed(self) -> dict[str, dict]:
        """Return the deployed service of each role."""
        return {role_of(service["Spec"]["TaskTemplate"]): service for service in self.checks.objects("services")}

    def deployed_names(self) -> dict[str, str]:
        return {role: service["Spec"]["Name"].partition("_")[2] for role, service in self.deployed().items()}

    def do_edit(self, field: str, value: str) -> None:
        self.file = self._last_good if field == "undo" else self.file.edit(field, value)

    def do_interrupt(self, signal: str, seconds: str, name: str, *arguments: str) -> None:
        self._interruption = Disturbance(float(seconds), signal)
        getattr(self, f"do_{name}")(*arguments)
        self._interruption = None

    def do_up(self, *flags: str) -> None:
        result = self._interruptible("up", "--wait", *flags)
        if result.code == 0 or not self._interruption:
            self._check_up(result)

    def do_recreate(self) -> None:
        self.do_up("--force-recreate")

    def _check_up(self, result: Result) -> None:
        if not self.file.is_good:
            require(result.code, "bad-up-fails", result.output)
            self.checks.check_withdrawn()
            return
        if result.code and self._is_slow_first_start(result):
            return
        require(result.code == 0 or self._is_canary_of_broken_site(result), "good-up-succeeds", result.output)
        self._last_good = self.file
        self._check_deployed(self.file, "up-is-exact")

    def _is_acceptable(self, result: Result) -> bool:
        return result.code == 0 or self._is_slow_first_start(result) or self._is_canary_of_broken_site(result)

    def _is_canary_of_broken_site(self, result: Result) -> bool:
        """Return whether the command reports that the replicas outside the canary, which never worked, still fail."""
        return not self.checks.has_worked and "tasks of the previous version cannot run" in result.output

    def _is_slow_first_start(self, result: Result) -> bool:
        """Return whether a slow task turned unhealthy outside an update. `docker compose up --wait` fails then too."""
        is_slow = any(each.fault == "slow" for each in self.checks.servers())
        return is_slow and "unhealthy" in result.output and not re.search("rolled back|paused", result.output)

    def _check_deployed(self, project: Project, invariant: str) -> None:
        if project.canary == "yes":
            self.do_approve()
        self.checks.check_deployed(project, invariant)

    def do_approve(self) -> None:
        web = self.deployed().get("web", {})
        if "waiting for approval" in web.get("UpdateStatus", {}).get("Message", ""):
            self.shoal("service", "approve", web["Spec"]["Name"])

    def do_detach(self) -> None:
        self._check_succeeds(self.shoal("up", "-d"), "good-up-succeeds")

    def _check_succeeds(self, result: Result, invariant: str) -> None:
        if self.file.is_good:
            require(self._is_acceptable(result), invariant, result.output)

    def do_partial(self, role: str, dependencies: str) -> None:
        names = self.file.names
        is_renamed = any(names.get(each, name) != name for each, name in self.deployed_names().items())
        if role not in names or is_renamed:
            return  # as in Compose, the service would run under both names
        flags = ["--no-deps"] if dependencies == "no-deps" else []
        self.checks.migrates_separately |= role != "db"
        states = {service["Health"]["State"] for service in self._target.get("/services?status=true")}
        result = self.shoal("up", "--wait", *flags, names[role])
        if not (flags and states & {"changing", "troubled"}):  # a dependency from an earlier deploy can still fail
            self._check_succeeds(result, "partial-up-succeeds")

    def do_twice(self, seconds: str) -> None:
        """Deploy the next release while the first command waits."""
        results = []

        def deploy_again() -> None:
            self.file = self.file.edit("release", "next").edit("fault", "none")
            results.append(self.shoal("up", "--wait"))

        was_good = self.file.is_good
        first = self.shoal("up", "--wait", disturbance=Disturbance(float(seconds), deploy_again))
        require(was_good or first.code, "bad-up-fails", first.output)
        self._check_up(results[0])

    def do_leader_kill(self, seconds: str) -> None:
        """Kill the leader during a deploy. The command is allowed to fail, but not to lie."""
        result = self.shoal("up", "--wait", disturbance=Disturbance(float(seconds), self._target.kill_leader))
        if result.code == 0:
            self._check_up(result)

    def _push(self, disturbance: Disturbance | None = None) -> Result:
        """Push the files, follow the repository if necessary, and wait for the deploy."""
        if self.checks.has_worked and self._removes_working_service():
            self.checks.has_worked = False
        url = self._target.push(self._stack, self.file.files())
        if "Follow" not in (self._target.get(f"{CLUSTER}/stacks/{self._stack}") or {}):
            result = self.shoal("stack", "follow", "--every", "24h", url)
            require(result.code == 0, "follow-is-accepted", result.output)
        return self.shoal("stack", "sync", disturbance=disturbance)

    def _check_push(self, result: Result) -> None:
        if not self._stopped_roles():  # unlike `up`, a commit leaves them stopped
            self._check_up(result)

    def do_push(self) -> None:
        if self._stopped_roles() - {"migrate"}:
            self.do_start("all")  # the new tasks would wait for them
        self._check_push(self._push())

    def do_push_twice(self, seconds: str) -> None:
        """Push the next release while the first one is built or deployed."""

        def push_again() -> None:
            self.file = self.file.edit("release", "next").edit("fault", "none")
            self.do_push()

        self._push(Disturbance(float(seconds), push_again))

    def do_push_leader_kill(self, seconds: str) -> None:
        """Kill the leader during a build. The next leader must deploy the commit without another command."""
        if self._stopped_roles() - {"migrate"}:
            self.do_start("all")
        result = self._push(Disturbance(float(seconds), self._target.kill_leader))
        path = f"{CLUSTER}/stacks/{self._stack}/builds"
        self.checks.eventually(lambda: self._target.get(path)["Builds"][-1]["Status"] == "deployed", "build-resumes")
        if result.code == 0:
            self._check_push(result)

    def do_rollback(self) -> None:
        contents = {each["Number"]: (each["Project"], each.get("Contents")) for each in self.checks.revisions()}
        current = contents[max(contents)] if contents else None
        candidates = [number for number in self.checks.verified if contents.get(number) not in (None, current)]
        migrations = self._migration_tasks()
        result = self._interruptible("rollback")
        if not contents:
            return
        added = self.checks.revisions()[-1]
        if not all(f"|{role}|" in json.dumps(added["Project"]) for role in ("web", "db")):
            self.checks.has_worked = False  # the user has returned to a first deploy of only some services
        if self._interruption or not candidates:
            return

        require(added["Number"] not in contents, "rollback-is-accepted", result.output)
        number = int(added["Note"].split()[-1])
        is_latest = number >= max(candidates) or contents[number] == contents[max(candidates)]
        is_broken = re.search(r"\|(crash|hang|unhealthy)\|", json.dumps(contents[number]))
        require(is_latest and not is_broken, "rollback-picks-last-good", f"{number} instead of {max(candidates)}")
        # A service that nothing waits for, and that was replaced while it ran, cannot be told from a server.
        is_declared = "service_completed_successfully" in json.dumps(contents[number])
        was_seen_to_exit = number in self.checks.verified and self.checks.verified[number].fault != "migrate-slow"
        if is_declared or was_seen_to_exit:
            require(self._migration_tasks() <= migrations, "rollback-runs-no-migration", result.output)
        if number in self.checks.verified:
            require(self._is_acceptable(result), "rollback-succeeds", result.output)
            self._check_deployed(self.checks.verified[number], "rollback-is-exact")

    def do_service_rollback(self, role: str) -> None:
        if service := self.deployed().get(role):
            self.shoal("service", "rollback", service["Spec"]["Name"])

    def _migration_tasks(self) -> set[str]:
        return {task["ID"] for task in self.checks.objects("tasks") if role_of(task["Spec"]) == "migrate"}

    def _compose(self, command: str, scope: str) -> set[str]:
        """Run a compose command on one role or on "all", and return the roles that it concerns."""
        if scope == "all":
            self._interruptible("compose", command)
            return set(ROLES)
        if name := self.deployed_names().get(scope):
            self._interruptible("compose", command, name)
        return {scope}

    def _stopped_roles(self) -> set[str]:
        return {role for role, service in self.deployed().items() if service.get("Stopped")}

    def do_stop(self, scope: str) -> None:
        before = self._stopped_roles() if self._interruption else None
        roles = self._compose("stop", scope)
        if self._interruption and self._stopped_roles() == before:
            return  # the request was not sent
        self.checks.stopped |= roles
        self.checks.eventually(lambda: roles.isdisjoint(each.role for each in self.checks.servers()), "stop-finishes")

    def do_start(self, scope: str) -> None:
        before = self._stopped_roles() if self._interruption else None
        roles = self._compose("start", scope)
        if not self._interruption or self._stopped_roles() != before:
            self.checks.stopped -= roles

    def do_restart(self, scope: str) -> None:
        self._compose("restart", scope)

    def do_down(self) -> None:
        result = self._interruptible("down")
        if self._interruption and self.checks.revisions():
            return  # the request was not sent, so the site must still serve
        require(self._interruption or result.code == 0, "down-succeeds", result.output)
        self.checks.check_removed()

    def do_variable(self, mode: str, value: str) -> None:
        """Store a value. In the mode "apply", it must also reach a working site, and change nothing else."""
        if mode == "set":
            result = self.shoal("env", "set", f"STORED={value}")
            require(result.code == 0, "variable-is-stored", result.output)
            return

        revisions = self.checks.revisions()
        project = self.checks.verified.get(revisions[-1]["Number"]) if revisions else None
        is_exact = project and Counter(self.checks.servers()) == project.containers() and not self.checks.stopped
        result = self.shoal("env", "set", f"STORED={value}", "--apply")
        if is_exact:
            require(self._is_acceptable(result), "apply-succeeds", result.output)
            self._check_deployed(project, "apply-is-exact")
            environment = self.deployed()["web"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
            require(f"STORED={value}" in environment, "apply-is-exact", environment)

    def do_scale(self, count: str) -> None:
        if name := self.deployed_names().get("web"):
            self.shoal("compose", "scale", f"{name}={count}")

    def do_crash(self, role: str) -> None:
        self.checks.web_kills += role == "web"
        self._target.crash(self._stack, role)
        self._target.wait(2)

    def _live_volume(self) -> str | None:
        databases = (each for each in self.checks.servers() if each.role == "db" and not each.is_broken)
        return next((f"{self._stack}_{each.volume}" for each in databases), None)

    def do_move(self, number: str) -> None:
        node = self._target.nodes[int(number)]
        is_active = self._target.get(f"/nodes/{node}")["Spec"]["Availability"] == "active"
        if is_active and (volume := self._live_volume()):
            result = self._interruptible("volume", "move", volume, node)
            require(self._interruption or result.code == 0, "move-succeeds", result.output)

    def do_backup(self) -> None:
        if volume := self._live_volume():
            result = self.shoal("volume", "backup", volume, "--to", BACKUP_TARGET)
            require(result.code == 0, "backup-succeeds", result.output)
            self._backups[volume] = set(self.checks.rows.get(volume, ()))

    def do_restore(self) -> None:
        volume = self._live_volume()
        if volume not in self._backups:
            self.do_backup()
        if volume not in self._backups:
            return

        path = f"/shoal/v1/cluster/restores/{volume}"
        earlier = self._target.get(path)
        result = self._interruptible("volume", "restore", volume, "--from", BACKUP_TARGET, "--in-place")
        if self._interruption:
            self._target.wait(5)  # the request may be under way
        if self._target.get(path) == earlier:
            met_move = re.search("is moving|is now on node", result.output)
            require(self._interruption or met_move, "restore-is-accepted", result.output)
            return
        self.checks.eventually(lambda: self._target.get(path)["State"] == "restored", "restore-finishes", RECOVERY_TIME)
        self.checks.rows[volume] = dict.fromkeys(self._backups[volume], self._target.now())

    def do_heal(self) -> None:
        self.do_edit("fault", "none")
        self.do_up()
        output = self.shoal("plan", "--json").output
        plan, _ = json.JSONDecoder().raw_decode(output[output.index("{") :])
        changes = [step for step in plan["Steps"] if step["Action"] != "keep"]
        require(not changes, "plan-is-empty", changes)
