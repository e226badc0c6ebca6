"""Turns a seed into a list of steps. Steps are plain text, and any sublist is a valid sequence."""

from random import Random

from tests.simulation.sequences.domain_steps import CLAIMS, HOSTNAMES, TRUSTED_HEADERS
from tests.simulation.sequences.generate_names import generate_name_steps
from tests.simulation.sequences.generate_previews import PreviewGenerator
from tests.simulation.sequences.generate_roles import choose_attempt, generate_role_steps
from tests.simulation.sequences.generate_triggers import generate_trigger_steps
from tests.simulation.sequences.listing_steps import BAD_REPLIES, LISTS
from tests.simulation.sequences.monitor_steps import MONITORS
from tests.simulation.sequences.project import STACKS

EDITS = {  # each field's weight and values
    "release": (8, "next"),
    "env": (3, "next"),
    "dbenv": (2, "next"),
    "secret": (2, "next"),
    "config": (2, "next"),
    "web": (1, "web app"),
    "worker": (1, "worker jobs none"),
    "migrate": (1, "migrate setup none"),
    "db": (1, "db store"),
    "replicas": (2, "1 2 3"),
    "canary": (1, "no no yes"),
    "rollout": (0.7, "none delay safe pause"),
    "health": (0.7, "yes yes no"),
    "storage": (0.7, "none none database"),
    "copies": (1, "0 1 2"),
    "port": (1, "none 80 81"),
    "route": (1, "www app"),
    "volume": (1, "data data2"),
    "uploads": (1, "none web shared path path"),
    "network": (0.5, "default back"),
    "depends": (0.5, "yes yes no restart"),
}
STALE_CONFIRMATIONS = (
    "edit deploy",
    "edit variable",
    "apply deploy",
    "apply variable",
    "rollback deploy",
    "update deploy",
)
FAULTS = {
    "web-crash": 2,
    "web-unhealthy": 1,
    "web-hang": 1,
    "web-slow": 1,
    "migrate-crash": 3,
    "migrate-slow": 1,
    "worker-crash": 1,
    "db-crash": 1,
    "db-slow": 1,
}
ACTIONS = {
    "deploy": 5,
    "break": 5,
    "undo": 1,
    "up": 2,
    "rollback": 4,
    "stop": 1,
    "stop-start": 3,
    "restart": 2,
    "down": 1,
    "scale": 2,
    "approve": 1,
    "crash": 2,
    "reboot": 2,
    "drain": 3,
    "move": 2,
    "backup": 1,
    "restore": 2,
    "switch": 0.5,
    "wait": 1,
    "rollback-to": 1,
    "service-rollback": 3,
    "service-update": 2,
    "undo-update": 0.3,
    "emergency": 2,
    "spike": 1,
    "maintenance": 1.5,
    "stack-deploy": 0.3,
    "run": 0.5,
    "down-volumes": 0.4,
    "checkouts": 0.5,
    "uncommitted": 0.4,
    "rename-checkout": 0.3,
    "join-volumes": 0.5,
    "shutdown": 1.5,
    "partition": 1,
    "replace-node": 0.7,
    "prune": 1,
    "import": 0.3,
    "rotate": 0.6,
    "split-secret": 0.3,
    "rotate-reference": 0.4,
    "follow-shell-value": 0.3,
}
VIRTUAL_ACTIONS = (
    "maintenance",
    "partition",
    "replace-node",
    "prune",
    "import",
    "follow-shell-value",
)
NEWER_ACTIONS = (
    "split-secret",
    "follow-shell-value",
    "rotate-reference",
    "maintenance",
    "emergency",
    "spike",
    "checkouts",
    "uncommitted",
    "rename-checkout",
    "shutdown",
    "import",
)  # 0.3.0 lacks their features
MOVING_ACTIONS = ("drain", "move", "replace-node", "join-volumes")  # a worker with node-local data cannot follow them


def count_steps(steps: list[str]) -> int:
    """Count the steps that reach the cluster."""
    return sum(not step.startswith(("edit", "name-edit", "switch", "clone")) for step in steps)


def has_previews(seed: int) -> bool:
    return 7 <= seed % 29 < 17


def generate_steps(seed: int, length: int, *, is_virtual: bool = True) -> list[str]:
    if is_virtual and seed % 19 in (13, 16):
        return generate_data_steps(seed, length)
    if is_virtual and seed % 37 == 20:
        return generate_job_steps(seed, length)
    if is_virtual and seed % 41 == 21:
        return generate_sidecar_steps(seed, length)
    if is_virtual and seed % 43 in (22, 23):
        return generate_name_steps(seed, length)
    if is_virtual and seed % 47 == 24:
        return generate_domain_steps(seed, length)
    if is_virtual and seed % 59 >= 51:
        return generate_role_steps(seed, length)
    if is_virtual and seed % 53 in (25, 26):
        return generate_trigger_steps(seed, length)
    if is_virtual and seed % 53 == 27:
        return generate_monitor_steps(seed, length)
    return _Generator(seed, is_virtual).generate(length)


def generate_data_steps(seed: int, length: int) -> list[str]:
    """Return steps of data_steps.py, whose anonymous volumes cannot follow a drain."""
    random = Random(seed)
    steps = ["data-up"]
    if seed % 5 == 0:  # chance alone would almost never lead to an ambiguous reuse
        steps += ["rename-path", "rename-path", "drop-move", "data-rollback 1", "reuse-path"]
    while len(steps) < length:
        storage = random.choice(("volume", "volume", "plain", "none"))
        mode = random.choice(("unused", "unused", "written", "broken"))
        weights = {
            "data-up": 1,
            "rename-path": 2,
            "drop-move": 1,
            "reuse-path": 1,
            f"new-path {random.choice(('uploads', 'src'))} {mode}": 2,
            f"set-storage {random.choice(('store', 'cache'))} {storage}": 3,
            f"data-rollback {random.randrange(10)}": 4,
            f"data-down {storage}": 1,
            "second-stack": 0.5,
            "stopped-store": 0.3,
            f"scheduled-release {'migrate' if storage == 'plain' else 'server'}": 0.3,
            f"lose-node {'plain' if storage == 'plain' else 'scheduled'}": 0.5,
            "lose-node swarm": 0.2,
            f"second-project {random.choice(('stop', 'restart', 'rm -fsv', 'down -v'))}": 0.7,
            f"finished-job {random.choice(('inactive', 'orphan'))} {random.choice(('start', 'restart'))}": 0.7,
            f"unselected-removal {random.choice(('down', 'rm -fs'))}": 0.7,
            f"shutdown {random.randrange(3)} 25": 0.5,
        }
        steps += random.choices([*weights], [*weights.values()])
    if seed % 2:
        upgrade = f"image-upgrade {random.choice(('db', 'worker'))} {random.choice(('up', 'rollback', 'same'))}"
        steps.insert(random.randint(1, len(steps)), upgrade)
    return steps


def generate_job_steps(seed: int, length: int) -> list[str]:
    """Return steps of job_steps.py."""
    random = Random(seed)
    steps: list[str] = []
    while len(steps) < length:
        weights = {
            f"job-up {random.choice(('default', 'default', 'profile', 'second', 'shared', 'restore', 'importer'))}": 4,
            f"job-cancel {random.choice(('stop', 'kill'))}": 1,
            f"job-compose {random.choice(('files', 'name'))} {random.choice(('stop', 'start', 'restart'))}": 4,
            f"job-second {random.choice(('stop', 'kill', 'down'))}": 1,
            "job-create": 1,
            "job-apply": 1,
            "job-rollback": 1,
            "job-update-dependency": 1,
            "job-edit": 1,
        }
        steps += random.choices([*weights], [*weights.values()])
    return steps


def generate_sidecar_steps(seed: int, length: int) -> list[str]:
    """Return steps of sidecar_steps.py, and those that move or interrupt its group."""
    random = Random(seed)
    steps = ["sidecar-up all"]
    while len(steps) < length:
        member = random.choice(("vpn", "app", "debug"))
        node = random.randrange(3)
        weights = {
            f"sidecar-up {random.choice((member, 'all'))}": 3,
            f"sidecar-break {member}": 1,
            f"sidecar-volume {random.choice((member, 'none'))}": 2,
            f"sidecar-avoid {node}": 1,
            f"sidecar-crash {member}": 1,
            f"drain {node}": 3,
            f"{random.choice(('reboot', 'shutdown', 'partition'))} {node} {random.choice((5, 25, 120))}": 4,
        }
        steps += random.choices([*weights], [*weights.values()])
    return steps


def generate_monitor_steps(seed: int, length: int) -> list[str]:
    """Return steps of monitor_steps.py, and those that move or interrupt its monitors."""
    random = Random(seed)
    steps = ["monitor-up all"]
    while len(steps) < length:
        monitor = random.choice([*MONITORS])
        node = random.randrange(3)
        weights = {
            f"monitor-up {random.choice((monitor, 'all'))}": 3,
            f"monitor-{random.choice(('break', 'add', 'crash'))} {monitor}": 3,
            "monitor-stop-start": 1,
            f"drain {node}": 3,
            f"{random.choice(('reboot', 'shutdown', 'partition'))} {node} {random.choice((5, 25, 120))}": 4,
        }
        steps += random.choices([*weights], [*weights.values()])
    return steps


def generate_domain_steps(seed: int, length: int) -> list[str]:
    """Return steps of domain_steps.py and listing_steps.py."""
    random = Random(seed)
    steps = [f"domain-enable {random.choice(HOSTNAMES)}"] if seed % 2 else []  # a claim often prevents it later
    while len(steps) < length - 1:
        weights = {
            f"domain-claim {random.choice([*CLAIMS])}": 5,
            f"domain-enable {random.choice(HOSTNAMES)}": 3,
            "domain-disable": 1.5,
            f"listing-up {random.choice(('on', 'on', 'on', 'off'))}": 3,
            f"listing-reply {random.choice([*LISTS, 'claimed', *BAD_REPLIES])}": 5,
            f"listing-{random.choice(('rollback', 'leader', 'down'))}": 1.5,
            f"domain-trust {random.choice([*TRUSTED_HEADERS])}": 1.5,
            f"domain-rollback {random.choice(('stack', 'service'))}": 3,
        }
        steps += random.choices([*weights], [*weights.values()])
    return [*steps, "domain-disable"]


class _Generator:
    def __init__(self, seed: int, is_virtual: bool) -> None:
        self._has_local_data = seed % 10 == 6
        self._reads_host_path = seed % 17 in (12, 15)
        self._fields = [field for field in EDITS if field != "storage" or not self._has_local_data]
        self._is_virtual = is_virtual
        self._builds = is_virtual and seed % 7 == 3
        self._has_proxy = is_virtual and seed % 6 == 5
        self._stops_slowly = is_virtual and seed % 11 == 4
        self._imports = is_virtual and seed % 11 in (1, 6)
        self._upgrades = is_virtual and seed % 11 in (2, 9)
        self._has_local_files = seed % 29 in (20, 25)  # chance alone leaves some long runs without them
        self._uses_editor = is_virtual and seed % 13 in (8, 11)
        self._uploads = is_virtual and seed % 31 >= 22
        self._watches = is_virtual and seed % 13 in (4, 9)
        self._overlaps = is_virtual and (self._builds or seed % 23 < 6)
        self._previews = PreviewGenerator(seed) if is_virtual and has_previews(seed) else None
        self._stores_variables = seed % 10 in (7, 8)
        self._random = Random(seed)
        self._upload_random = Random(f"upload {seed}")  # separate, so that uploads leave the other steps as they are
        self._strict_random = Random(f"strict {seed}") if seed % 7 in (1, 4) else None
        self._viewer_random = Random(f"viewer {seed}") if is_virtual and seed % 61 >= 45 else None
        self._follows = seed % 10 >= 8  # these seeds also deploy from a followed repository

    def generate(self, length: int) -> list[str]:
        # Each seed favors some actions and omits others, so that rare pairs meet sooner.
        weights = {action: weight * self._choose(0, 1, 1, 3) for action, weight in ACTIONS.items()}
        weights["deploy"] = ACTIONS["deploy"]
        weights |= dict.fromkeys(self._list_omitted_actions(), 0)

        steps = [self._edit(field) for field in self._fields if self._choose(True, False)]
        steps.append(f"edit job {self._choose('no', 'no', 'no', 'yes')}")  # a service's mode cannot change later
        if self._follows and self._is_virtual:
            steps.append("clone")
        if self._has_local_data:
            steps.append(f"edit storage {self._choose('host', 'anonymous')}")
        elif self._reads_host_path:
            steps.append("edit storage readonly")
        if self._stops_slowly:
            steps += ["edit slow_stops yes", "edit worker worker", "edit uploads none"]  # a writer gets no overlap
        if self._has_proxy:
            steps.append("edit proxy proxy")
        if self._builds:
            steps.append("edit build yes")
        if self._imports:
            steps += [*self._import(), "edit fault none"]
        if self._upgrades:
            steps += ["install-older", "up"]
            self._extend(steps, weights | dict.fromkeys(NEWER_ACTIONS, 0), self._random.randrange(length // 2 + 1))
            steps.append("upgrade")
        else:
            steps.append("up")
        if self._stops_slowly:
            steps += ["edit release next", "up"]  # chance alone rarely replaces a task that is busy
        self._extend(steps, weights, length - 2, self._previews)
        if self._has_local_files:
            steps.append("checkouts local colleague 1")
        if self._uploads:
            self._insert_uploads(steps)
        if self._strict_random:
            self._insert_lenient_period(steps, self._strict_random)
        if self._viewer_random:
            self._insert_attempts(steps, self._viewer_random)
        if self._builds:
            command = self._choose("run", "publish", "create", "no-build", "up")
            steps.append(self._choose(f"foreign-build {command}", f"staging-build {command}", "abandoned-build"))
        if self._uses_editor:
            steps.append(f"dashboard-edit {self._choose(1, 2, 3)}")
            steps.append(f"stale-confirmation {self._choose(*STALE_CONFIRMATIONS)}")
        if self._watches:
            steps.append(f"watch {self._choose('nothing', 'scale', 'constrain')}")
        if self._builds:
            steps.append("arm-manager-up")
        if self._overlaps:
            steps.append(f"overlap {self._choose('commit', 'edit')}")
        if self._follows and self._is_virtual:
            client = self._choose("cli", "page")
            steps += self._random.sample([f"change-branch {client} next", f"rotate-token {client}"], 2)
            steps.append("webhook")
            steps.append("cancel-build 1")
        if self._previews:
            steps.append("preview-expire")
        return [*steps, "heal", "down"]

    def _insert_attempts(self, steps: list[str], random: Random) -> None:
        first = steps.index("upgrade" if self._upgrades else "up") + 1
        for _ in range(3):
            steps.insert(random.randint(first, len(steps)), choose_attempt(random, STACKS))

    def _insert_uploads(self, steps: list[str]) -> None:
        random = self._upload_random
        first = steps.index("upgrade" if self._upgrades else "up") + 1
        for _ in range(2):
            mode = random.choice(("save", "apply", "apply", "invalid"))
            encoding = random.choice(("utf-8", "utf-8-sig", "utf-16"))
            steps.insert(random.randint(first, len(steps)), f"upload-env {mode} {encoding} {random.randrange(1000)}")

    def _insert_lenient_period(self, steps: list[str], random: Random) -> None:
        start = steps.index("upgrade") + 1 if self._upgrades else steps.index("up")
        steps.insert(start, "strict off")
        steps.insert(random.randint(start + 2, len(steps) + 1), "strict on")

    def _list_omitted_actions(self) -> list[str]:
        """An import pins a read-only host path like node-local data, so a sequence with one either imports or moves."""
        omitted = [] if self._is_virtual else [*VIRTUAL_ACTIONS]
        if self._has_local_data or (self._reads_host_path and self._imports):
            omitted += MOVING_ACTIONS
        elif self._reads_host_path:
            omitted.append("import")
        return omitted

    def _extend(
        self, steps: list[str], weights: dict[str, float], length: int, previews: PreviewGenerator | None = None
    ) -> None:
        while count_steps(steps) < length:
            if previews:
                steps += previews.generate()
            steps += self._action(self._choose_weighted(weights))
            if self._stores_variables and self._choose(True, False):
                steps.append(f"variable {self._choose('set', 'apply', 'apply')} {len(steps)}")

    def _action(self, action: str) -> list[str]:
        scope = self._choose("all", self._role())
        server = self._choose("web", "web", "worker")
        node = self._choose(0, 1, 2)
        steps = {
            "deploy": ["edit fault none", *self._edits(), self._up()],
            "break": [*self._edits(), f"edit fault {self._choose_weighted(FAULTS)}", self._up()],
            "undo": ["edit undo all", self._up()],
            "up": [self._up()],
            "rollback": [self._maybe_interrupt("rollback")],
            "restore": [self._maybe_interrupt("restore")],
            "stop": [self._maybe_interrupt(f"stop {scope}")],
            "stop-start": [f"stop {scope}", self._maybe_interrupt(f"start {scope}")],
            "restart": [f"restart {scope}"],
            "down": [self._maybe_interrupt("down"), self._up()],
            "scale": [f"scale {self._choose(1, 2, 3)}"],
            "crash": [self._crash_step(self._role(), is_clean=node == 2)],
            "reboot": [f"reboot {node} {self._choose(1, 1, 25, 80)}"],
            "shutdown": [f"{self._shutdown_step(node)} {node} {self._choose(1, 25, 80)}"],
            "partition": [f"partition {node} {self._choose(5, 25, 80)}"],
            "replace-node": [f"replace-node {self._choose(1, 2)}"],
            "rollback-to": [f"rollback-to {self._random.randrange(10)}"],
            "service-rollback": [f"service-rollback {server}"],
            "service-update": [f"service-update {server} {self._choose('env', 'force', 'crash')}"],
            "undo-update": [f"undo-update {server}"],
            "emergency": [f"emergency {self._choose('scale', 'update')} {self._choose('apply', 'run', 'restart')}"],
            "spike": [f"spike {self._choose('release', 'rollback', 'fail', 'meanwhile')}"],
            "maintenance": [f"maintenance {self._choose('on', 'on', 'off')}"],
            "stack-deploy": ["edit fault none", "edit migrate none", "stack-deploy"],
            "down-volumes": ["down-volumes", self._up()],
            "rotate": [f"rotate {self._choose('canary', 'failure', 'success')} {self._random.randrange(1000)}"],
            "rotate-reference": [
                f"rotate-reference {self._choose('apply', 'up', 'down')} {self._random.randrange(1000)}"
            ],
            "follow-shell-value": [f"follow-shell-value {self._random.randrange(1000)}"],
            "import": ["down-volumes", *self._import(), self._up()],
            "join-volumes": ["edit storage none", "edit uploads shared", "heal", "edit storage database", "planned-up"],
            "uncommitted": [f"uncommitted {self._choose('env', 'secret', 'config')}"],
            "rename-checkout": [f"rename-checkout {self._choose('host', 'directory')}"],
            "checkouts": [self._checkouts()],
            "drain": [f"drain {node}"],
            "move": [self._maybe_interrupt(f"move {node}")],
            "switch": ["switch", self._up()],
            "wait": [f"wait {self._choose(5, 35)}"],
        }
        return steps.get(action, [action])

    def _import(self) -> list[str]:
        faults = FAULTS | {"migrate-slow": 0}  # it exceeds `ready_timeout`, which limits an import's outage
        fault = self._choose("none", self._choose_weighted(faults))
        signal = self._choose("none", "none", "INT", "KILL", "LEADER")
        return [f"edit fault {fault}", f"import {self._choose(0, 1, 2)} {signal} {self._choose(1, 4, 8, 20)}"]

    def _checkouts(self) -> str:
        laptop = self._choose("none", "local", "imported", "imported")
        other = self._choose("clone", "colleague", "followed")
        return f"checkouts {laptop} {other} {self._random.randrange(100, 1000)}"

    def _up(self) -> str:
        delay = self._choose(0.2, 1, 3, 5, 8, 12)
        variants = {
            "up": 3,
            "planned-up": 2,
            "detach": 2,
            "recreate": 0.5,
            f"partial {self._role()} {self._choose('deps', 'deps', 'no-deps')}": 1,
            self._interrupt("up"): 2,
            f"twice {delay}": 1,
            f"leader-kill {delay}": 1,
        }
        if self._follows:
            variants |= {"push": 8, f"push-twice {delay}": 2, f"push-leader-kill {delay}": 2}
        return self._choose_weighted(variants)

    def _edits(self) -> list[str]:
        weights = {field: EDITS[field][0] for field in self._fields}
        return [self._edit(self._choose_weighted(weights)) for _ in range(self._choose(1, 1, 2, 3))]

    def _edit(self, field: str) -> str:
        return f"edit {field} {self._choose(*EDITS[field][1].split())}"

    def _interrupt(self, step: str) -> str:
        return (
            f"interrupt {self._choose('INT', 'INT', 'KILL', 'KILL', 'LEADER')} {self._choose(0.2, 1, 2, 4, 8)} {step}"
        )

    def _maybe_interrupt(self, step: str) -> str:
        return self._choose(step, step, self._interrupt(step))

    def _crash_step(self, role: str, *, is_clean: bool) -> str:
        if is_clean and self._is_virtual and role != "migrate":
            return f"docker-stop {role}"
        return f"crash {role}"

    def _shutdown_step(self, node: object) -> str:
        return "shutdown-manager" if self._is_virtual and node == 0 else "shutdown"

    def _role(self) -> str:
        return self._choose("web", "web", "worker", "db", "migrate")

    def _choose(self, *options):
        return self._random.choice(options)

    def _choose_weighted(self, weights: dict[str, float]) -> str:
        return self._random.choices([*weights], [*weights.values()])[0]
