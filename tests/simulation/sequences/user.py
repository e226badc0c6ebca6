"""Performs the steps that concern one stack, and checks each command's result. The step `NAME ARGUMENTS` is the method `do_NAME`."""

import json
import re
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from common.one_off import ONE_OFF_LABEL
from tests.simulation.sequences.checks import CLUSTER, RECOVERY_TIME, StackChecks, container_of, role_of
from tests.simulation.sequences.history import check_pushed_commit
from tests.simulation.sequences.intents import RESET_VALUES, Intents
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.preview_project import preview_in
from tests.simulation.sequences.project import DIRECT_UPDATE, PATH_VOLUME, ROLES, Project
from tests.simulation.sequences.scopes import CommandScope
from tests.simulation.sequences.target import BACKUP_TARGET, Disturbance, Result, Target

UNCOMMITTED_SECRET_STOP = "The uncommitted file key.txt would replace"


def _has_returned_to_swarm(revisions: list[dict]) -> bool:
    """Return whether a service was rolled back in the revision that follows a `stack deploy`."""
    if len(revisions) < 2 or revisions[-2].get("Note") != "stack deploy":
        return False
    return any(each.get("State") == "rolled back" for each in revisions[-1]["Progress"].values())


class StackUser:
    def __init__(self, target: Target, stack: str, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._stack = stack
        self.directory = directory
        self._log = log
        self._last_good = Project(stack)
        self._saved: Project | None = None
        self._interruption: Disturbance | None = None
        self._backups: dict[str, set[str]] = {}  # the rows of each volume's latest one
        self._intents = Intents()
        self._direct_counts: set[str] = set()  # the replica counts that the site was ever scaled to
        self._has_updated_directly = False
        self._pushed_secrets: set[str] = set()
        self._has_had_host_path = False  # commits then need the admin role, also to roll back
        self.file = Project(stack)
        self.checks = StackChecks(target, stack)
        (directory / "site").mkdir(parents=True)

    def save_files(self) -> None:
        if self._saved != self.file:
            for name, text in self.file.files().items():
                (self.directory / name).write_text(text)
            self._saved = self.file

    def shoal(
        self,
        *arguments: str,
        disturbance: Disturbance | None = None,
        directory: Path | None = None,
        may_stop: bool = False,
    ) -> Result:
        """Run the command, and pass a stop for a harm that the user intends. With `may_stop`, the caller checks any other."""
        self.save_files()
        self._intents.observe(self.deployed())
        harm = self._intents.find_harm(arguments, self.file)
        if harm and disturbance and "--yes" not in arguments and "sync" not in arguments:
            arguments += ("--yes",)  # a stop would spend the disturbance

        result = self._run(arguments, disturbance, directory)
        is_blocked = "sync" in arguments and result.code == 1
        if harm and harm in result.output and (result.is_stop or is_blocked):
            return self._pass_stop(arguments, directory, harm)
        if not may_stop and result.is_stop and self._replaces_pushed_secret(result):
            return self._pass_stop(arguments, directory, UNCOMMITTED_SECRET_STOP)
        require(may_stop or not result.is_stop, "harmless-command-does-not-stop", result.output)
        return result

    def _replaces_pushed_secret(self, result: Result) -> bool:
        """The user's own directory never commits its secret, so it must stop before it replaces that of a commit."""
        return UNCOMMITTED_SECRET_STOP in result.output and bool(self._pushed_secrets - {self.file.secret})

    def _pass_stop(self, arguments: tuple[str, ...], directory: Path | None, harm: str) -> Result:
        path = f"{CLUSTER}/stacks/{self._stack}/variables/values"
        stored = self._target.get(path)
        result = self._run((*arguments, "--yes"), None, directory)
        require(not result.is_stop, "yes-passes-the-stop", result.output)
        if harm == RESET_VALUES:
            require(self._target.get(path) != stored, "harmless-command-does-not-stop", result.output)
        return result

    def turn_strict_on(self) -> None:
        """A step that expects a stop cannot have a stored --yes."""
        if not self._target.get(f"{CLUSTER}/stacks/{self._stack}/strict")["Strict"]:
            self.shoal("stack", "strict", "on")

    def _run(self, arguments: tuple[str, ...], disturbance: Disturbance | None, directory: Path | None) -> Result:
        if arguments[0] == "up":
            self._expect_deploy()
        scope = self._scope_of(arguments)
        self.checks.kept_stopped -= {role for role in ROLES if scope.allows(role, "start")}
        result = self._target.run_command(directory or self.directory, arguments, disturbance)
        tail = result.output.strip().splitlines()[-8:] if result.code and "--json" not in arguments else []
        self._log("\n      | ".join([f"    shoal {' '.join(arguments)} -> {result.code}", *tail]))
        require(result.code is not None, "command-returns", result.output)
        require(not re.search("Traceback|internal error", result.output), "no-traceback", result.output)
        scope.check(self._target.take_state_changes())
        self._check_direct_changes(arguments, result)
        return result

    def _check_direct_changes(self, arguments: tuple[str, ...], result: Result) -> None:
        if "scale" in arguments or "--replicas" in arguments:
            self._direct_counts.add(self.web_replicas())
        self._has_updated_directly |= arguments[:2] in (("service", "update"), ("service", "rollback"))
        if not self._has_updated_directly:
            require("undoing direct changes" not in result.output, "undone-changes-are-real", result.output)

    def _scope_of(self, arguments: tuple[str, ...]) -> CommandScope:
        roles = {name: role for names in (self.file.names, self.deployed_names()) for role, name in names.items()}
        file_users = {role for role, service in self.deployed().items() if PATH_VOLUME in json.dumps(service)}
        restarted_with_db = {
            role
            for role, service in self.deployed().items()
            if any(dependency.get("Restart") for dependency in service["Spec"].get("DependsOn") or ())
        }
        skipped_jobs = self._list_skipped_jobs() if "--apply" in arguments else set()
        return CommandScope(self._stack, arguments, roles, file_users, restarted_with_db, skipped_jobs)

    def _list_skipped_jobs(self) -> set[str]:
        """Return the role of the migration if a partial deploy has left it behind."""
        key = self.deployed_names().get("migrate")
        return set() if key is None or key in self.checks.enabled_services() else {"migrate"}

    def _expect_deploy(self) -> None:
        """Give up the site only if a broken file leaves no version to return to, or has turned rollbacks off."""
        checks = self.checks
        if not checks.has_worked:
            return
        if self.file.is_good:
            checks.awaits_replacement |= self._removes_working_service()
        elif self._removes_working_service() or self._breaks_unguarded_site():
            checks.has_worked = False

    def _breaks_unguarded_site(self) -> bool:
        web = self.file.container("web")
        gets_unmigrated_files = bool(web.schema) and self.file.uploads == "path"
        return not self.file.is_guarded and (web.is_broken or gets_unmigrated_files)

    def _removes_working_service(self) -> bool:
        """Return whether the file replaces the site or the database with another service, which is not a rename that can be undone."""
        file = self.file
        identities = {"db": f'"{self._stack}_{file.volume}"', "web": file.hostnames[file.route]}
        for role, service in self.deployed().items():
            if role in identities and service["Spec"]["Name"] != f"{self._stack}_{file.names[role]}":
                lacks_rollback = role == "web" and (file.canary == "yes" or not file.is_guarded)
                if lacks_rollback or service.get("Stopped") or identities[role] not in json.dumps(service["Spec"]):
                    return True
        return False

    def _interruptible(self, *arguments: str) -> Result:
        return self.shoal(*arguments, disturbance=self._interruption)

    def deployed(self, query: str = "") -> dict[str, dict]:
        """Return the deployed service of each role."""
        services = (
            each for each in self.checks.objects("services", query) if ONE_OFF_LABEL not in each["Spec"]["Labels"]
        )
        return {role_of(service["Spec"]["TaskTemplate"]): service for service in services}

    def deployed_names(self) -> dict[str, str]:
        return {role: service["Spec"]["Name"].partition("_")[2] for role, service in self.deployed().items()}

    def do_edit(self, field: str, value: str) -> None:
        self.file = self._last_good if field == "undo" else self.file.edit(field, value)
        self._has_had_host_path |= self.file.storage in ("host", "readonly")

    def do_interrupt(self, signal: str, seconds: str, name: str, *arguments: str) -> None:
        """Send the signal "INT" or "KILL" to a command, or kill the "LEADER" during it."""
        self._interruption = Disturbance(float(seconds), self._target.kill_leader if signal == "LEADER" else signal)
        getattr(self, f"do_{name}")(*arguments)
        self._interruption = None

    def do_up(self, *flags: str) -> None:
        result = self._interruptible("up", "--wait", *flags)
        if result.code == 0 or not self._interruption:
            self.check_up(result)

    def do_recreate(self) -> None:
        self.do_up("--force-recreate")

    def check_up(self, result: Result) -> None:
        if not self.file.is_good:
            require(result.code, "bad-up-fails", result.output)
            self.checks.check_withdrawn()
            return
        if result.code and self._is_slow_first_start(result):
            return
        require(result.code == 0 or self._is_canary_of_broken_site(result), "good-up-succeeds", result.output)
        self._last_good = self.file
        self.check_deployed(self.file, "up-is-exact")

    def is_acceptable(self, result: Result) -> bool:
        return result.code == 0 or self._is_slow_first_start(result) or self._is_canary_of_broken_site(result)

    def _is_canary_of_broken_site(self, result: Result) -> bool:
        """Return whether the command reports that the replicas outside the canary, which never worked, still fail."""
        return not self.checks.has_worked and "tasks of the previous version cannot run" in result.output

    def _is_slow_first_start(self, result: Result) -> bool:
        """Return whether a slow task turned unhealthy outside an update. `docker compose up --wait` fails then too."""
        is_slow = any(each.fault == "slow" for each in self.checks.servers())
        return is_slow and "unhealthy" in result.output and not re.search("update rolled back|paused", result.output)

    def check_deployed(self, project: Project, invariant: str) -> None:
        if project.canary == "yes":
            self.do_approve()
        self.checks.check_deployed(project, invariant)

    def do_approve(self) -> None:
        web = self.deployed().get("web", {})
        if "waiting for approval" in web.get("UpdateStatus", {}).get("Message", ""):
            is_good = not container_of(web["Spec"]["TaskTemplate"]).is_broken
            result = self.shoal("service", "approve", web["Spec"]["Name"])
            if is_good and not self.checks.stopped:
                require(self.is_acceptable(result), "approve-succeeds", result.output)

    def do_detach(self) -> None:
        """Deploy with `up -d`, which waits for updates, but not for a new service to become healthy."""
        role = self.file.fault.partition("-")[0]
        is_bad_update = (
            not self.file.is_good
            and role != "migrate"
            and self.checks.is_settled()
            and self.deployed_names() == self.file.names
        )
        result = self.shoal("up", "-d")
        self._check_succeeds(result, "good-up-succeeds")
        if is_bad_update:
            require(result.code, "bad-detached-up-fails", result.output)

    def _check_succeeds(self, result: Result, invariant: str) -> None:
        if self.file.is_good:
            require(self.is_acceptable(result), invariant, result.output)

    def do_partial(self, role: str, dependencies: str) -> None:
        names = self.file.names
        is_renamed = any(names.get(each, name) != name for each, name in self.deployed_names().items())
        if role not in names or is_renamed:
            return  # as in Compose, the service would run under both names
        flags = ["--no-deps"] if dependencies == "no-deps" else []
        self.checks.migrates_separately |= role != "db"
        services = self._target.get("/services?status=true")
        states = {each["Health"]["State"] for each in services if not preview_in(each["Spec"]["Name"])}
        result = self.shoal("up", "--wait", *flags, names[role])
        if self.file.container(role).is_broken:
            require(result.code, "bad-partial-up-fails", result.output)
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
        self.check_up(results[0])

    def do_leader_kill(self, seconds: str) -> None:
        """Kill the leader during a deploy. The command is allowed to fail, but not to lie."""
        result = self.shoal("up", "--wait", disturbance=Disturbance(float(seconds), self._target.kill_leader))
        if result.code == 0:
            self.check_up(result)

    def push(self, disturbance: Disturbance | None = None) -> Result:
        """Push the files, follow the repository if necessary, and wait for the deploy."""
        if disturbance and self._intents.replaces_storage(self.file):
            self.push()  # --yes applies only to a commit that is already blocked
        return self.push_once(disturbance)

    def push_once(self, disturbance: Disturbance | None) -> Result:
        """Push exactly one commit. The caller has already deployed any change of storage."""
        self._expect_deploy()
        self._pushed_secrets.add(self.file.secret)
        url = self._target.push(self._stack, self.file.files())
        if "Follow" not in (self._target.get(f"{CLUSTER}/stacks/{self._stack}") or {}):
            result = self.follow(url)
            require(result.code == 0, "follow-is-accepted", result.output)
        return self.shoal("stack", "sync", disturbance=disturbance)

    def follow(self, url: str) -> Result:
        role = ("--admin",) if self._has_had_host_path else ()
        return self.shoal("stack", "follow", "--every", "24h", *role, url)

    def _check_push(self, result: Result) -> None:
        if not self._stopped_roles():  # unlike `up`, a commit leaves them stopped
            self.check_up(result)
            check_pushed_commit(self._target, self.checks, self.file, result.code)

    def do_push(self) -> None:
        if self._stopped_roles() - {"migrate"}:
            self.do_start("all")  # the new tasks would wait for them
        self._check_push(self.push())

    def do_push_twice(self, seconds: str) -> None:
        """Push the next release while the first one is built or deployed."""

        def push_again() -> None:
            self.file = self.file.edit("release", "next").edit("fault", "none")
            self.do_push()

        self.push(Disturbance(float(seconds), push_again))

    def do_push_leader_kill(self, seconds: str) -> None:
        """Kill the leader during a build. The next leader must deploy the commit without another command."""
        if self._stopped_roles() - {"migrate"}:
            self.do_start("all")
        result = self.push(Disturbance(float(seconds), self._target.kill_leader))
        path = f"{CLUSTER}/stacks/{self._stack}/builds"
        self.checks.eventually(lambda: self._target.get(path)["Builds"][-1]["Status"] == "deployed", "build-resumes")
        if result.code == 0:
            self._check_push(result)

    def do_rollback(self) -> None:
        fields = ("Project", "Contents", "ServiceContents")
        contents = {each["Number"]: [*map(each.get, fields)] for each in self.checks.revisions()}
        current = contents[max(contents)] if contents else None
        candidates = [number for number in self.checks.verified if contents.get(number) not in (None, current)]
        migrations = self._migration_tasks()
        was_updated_directly = DIRECT_UPDATE in json.dumps([each["Spec"] for each in self.deployed().values()])
        undoes_apply = bool(contents and self.checks.revisions()[-1].get("Variables"))
        replicas = self.web_replicas()
        running = self._running_project()
        result = self._interruptible("rollback")
        if not contents:
            return
        added = self.checks.revisions()[-1]
        if not self._has_whole_site(added):
            self.checks.has_worked = False  # the user has returned to a first deploy of only some services
        if self._interruption or not candidates:
            return

        if added["Number"] not in contents and added["Note"].startswith("commit "):
            require("The pending build of commit" in result.output, "rollback-is-accepted", result.output)
            return
        if was_updated_directly and added["Number"] in contents:
            require(self.is_acceptable(result), "rollback-succeeds", result.output)
            return  # see `do_undo_update`
        if added["Number"] in contents and "Stored variables keep their current values" in result.output:
            return  # the target differs only in a value that was stored after a failed deploy, and may be a rotated credential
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
            require(self.is_acceptable(result), "rollback-succeeds", result.output)
            target = self.checks.verified[number]
            if undoes_apply and self.web_replicas() == replicas != target.replicas:
                # Like `env apply`, its undo keeps a scaled count, which the new revision does not contain.
                self.check_deployed(target.edit("replicas", replicas), "rollback-is-exact")
                self.checks.verified[added["Number"]] = target
            else:
                self.check_deployed(self._expect_restored(target, running, replicas), "rollback-is-exact")
                self.checks.verified[added["Number"]] = target

    def _running_project(self) -> Project | None:
        """Return the current revision's project, if it was seen working and no service has left it."""
        revisions = self.checks.revisions()
        if not revisions or revisions[-1]["Status"] != "succeeded":
            return None
        return self.checks.verified.get(revisions[-1]["Number"])

    def _expect_restored(self, target: Project, running: Project | None, replicas: str) -> Project:
        """Return what a rollback to `target` must run. It keeps a count of `replicas` that was raised above both declared ones."""
        is_kept = replicas in self._direct_counts and int(replicas or 0) > int(target.declared_replicas)
        if running and running.web == target.web:
            is_kept &= int(replicas or 0) > int(running.declared_replicas)
        else:  # the model knows neither the declaration in effect, nor whether a rename is recognized
            is_kept &= self.web_replicas() == replicas
        return target.edit("replicas", replicas if is_kept else target.declared_replicas)

    def web_replicas(self) -> str:
        web = self.deployed().get("web")
        return str(web["Spec"]["Mode"]["Replicated"]["Replicas"]) if web else ""

    def _has_whole_site(self, revision: dict) -> bool:
        """Return whether the revision has the site, its database and a route, which may belong to the proxy."""
        project = json.dumps(revision["Project"])
        has_route = any(hostname in project for hostname in self.file.hostnames.values())
        return has_route and "|web|" in project and "|db|" in project

    def do_rollback_to(self, index: str) -> None:
        """Return to one of the revisions that were seen working."""
        numbers = [each["Number"] for each in self.checks.revisions() if each["Number"] in self.checks.verified]
        if numbers:
            number = numbers[int(index) % len(numbers)]
            target = self.checks.verified[number]
            running = self._running_project()
            replicas = self.web_replicas()
            result = self.shoal("rollback", "--to", str(number))
            require(self.is_acceptable(result), "rollback-succeeds", result.output)
            self.check_deployed(self._expect_restored(target, running, replicas), "rollback-to-is-exact")
            self.checks.verified[self.checks.revisions()[-1]["Number"]] = target

    def _migration_tasks(self) -> set[str]:
        return {task["ID"] for task in self.checks.objects("tasks") if role_of(task["Spec"]) == "migrate"}

    def _compose(self, command: str, scope: str) -> set[str]:
        """Run a compose command on one role or on "all", and return the roles that it concerns."""
        deployed = self.deployed("&status=true")
        roles = set(ROLES) if scope == "all" else {scope}
        if roles.isdisjoint(deployed):
            return roles
        names = [] if scope == "all" else [deployed[scope]["Spec"]["Name"].partition("_")[2]]
        can_start = self.checks.has_worked and not any(
            container_of(each["Spec"]["TaskTemplate"]).is_broken for each in deployed.values()
        )
        can_start &= not any(each.get("Stopped") for role, each in deployed.items() if role not in roles)
        can_start &= not any(
            each["Health"]["Why"].startswith("task: non-zero exit") for role, each in deployed.items() if role in roles
        )

        result = self._interruptible("compose", command, *names)
        if self._interruption:
            return roles
        if command == "stop":
            require(result.code == 0, "stop-succeeds", result.output)
        elif can_start:
            require(self.is_acceptable(result), "start-succeeds", result.output)
        return roles

    def _stopped_roles(self) -> set[str]:
        return {role for role, service in self.deployed().items() if service.get("Stopped")}

    def do_stop(self, scope: str) -> None:
        before = self._stopped_roles() if self._interruption else None
        roles = self._compose("stop", scope)
        if self._interruption and self._stopped_roles() == before:
            return  # the request was not sent
        self.checks.stopped |= roles
        self.checks.kept_stopped |= roles
        self.checks.eventually(lambda: roles.isdisjoint(each.role for each in self.checks.servers()), "stop-finishes")

    def do_start(self, scope: str) -> None:
        before = self._stopped_roles()
        roles = self._compose("start", scope)
        started = before - self._stopped_roles()
        self.checks.stopped -= started & {"db"}  # as a dependency
        if not self._interruption or started & roles:
            self.checks.stopped -= roles
        if scope == "web" and "migrate" in self.checks.stopped and self._awaits_stopped_dependency():
            self._interruption = None
            self.do_start("migrate")  # as the error advises

    def _awaits_stopped_dependency(self) -> bool:
        """Return whether an unfinished update of the site waits. Only a stable version starts without its migration."""
        web = self.deployed("&status=true").get("web", {})
        return web.get("UpdateStatus", {}).get("State") == "updating" and web["Health"]["DependencyStopped"]

    def do_restart(self, scope: str) -> None:
        self._compose("restart", scope)

    def do_down_volumes(self) -> None:
        database = self.deployed().get("db")  # an outgoing task can have an earlier revision's volume, which is kept
        volume = database and f"{self._stack}_{container_of(database['Spec']['TaskTemplate']).volume}"
        defined = {f"{self._stack}_{name}" for name in self.file.names.values()}
        orphans = [each["Spec"] for each in self.checks.objects("services") if each["Spec"]["Name"] not in defined]
        declared = {f"{self._stack}_{self.file.container(role).volume}" for role in self.file.names}
        deletable = {name for name in declared if f'"Source": "{name}"' not in json.dumps(orphans)}

        result = self.shoal("down", "--volumes")
        require(result.code == 0, "down-succeeds", result.output)
        self.checks.check_removed()
        self._target.wait(20)

        deleted = set(re.findall(r"^volume (\S+) .*removed", result.output, re.MULTILINE))
        require(deleted <= declared, "data-is-kept", result.output)
        if volume in deletable:
            deleted.add(volume)
        for name in deleted & self.checks.rows.keys():
            self.checks.deleted_rows.update(self.checks.rows.pop(name))
        self._backups.clear()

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
        is_exact = is_exact and not self._is_scaled(project)
        result = self.shoal("env", "set", f"STORED={value}", "--apply")
        if result.code and "was deployed by `stack deploy`" in result.output and _has_returned_to_swarm(revisions):
            return  # such a definition has no variables to evaluate
        if is_exact:
            require(self.is_acceptable(result), "apply-succeeds", result.output)
            self.check_deployed(project, "apply-is-exact")
            environment = self.deployed()["web"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
            require(f"STORED={value}" in environment, "apply-is-exact", environment)

    def _is_scaled(self, project: Project) -> bool:
        """Running containers cannot tell, because a task that moves briefly has two."""
        web = self.deployed().get("web")
        return web is not None and web["Spec"]["Mode"]["Replicated"]["Replicas"] != int(project.replicas)

    def do_scale(self, count: str) -> None:
        if name := self.deployed_names().get("web"):
            was_settled = self.checks.is_settled()
            result = self.shoal("compose", "scale", f"{name}={count}")
            if was_settled:
                require(self.is_acceptable(result), "scale-succeeds", result.output)

    def do_crash(self, role: str) -> None:
        if role == "web":
            self.checks.record_web_kill()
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
        is_accepted = self._target.get(path) != earlier
        met_move = re.search("is moving|is now on node", result.output)
        require(is_accepted or self._interruption or met_move, "restore-is-accepted", result.output)
        if not is_accepted:
            return
        self.checks.eventually(lambda: self._target.get(path)["State"] == "restored", "restore-finishes", RECOVERY_TIME)
        self.checks.rows[volume] = dict.fromkeys(self._backups[volume], self._target.now())

    def plan(self) -> dict:
        output = self.shoal("plan", "--json").output
        start = re.search(r"^\{", output, re.MULTILINE)  # warnings can precede it
        require(start, "plan-is-printed", output)
        return json.JSONDecoder().raw_decode(output[start.start() :])[0]

    def do_heal(self) -> None:
        self.do_edit("fault", "none")
        self.do_up()
        changes = [step for step in self.plan()["Steps"] if step["Action"] != "keep"]
        require(not changes, "plan-is-empty", changes)
