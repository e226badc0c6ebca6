"""Runs joins, leaves and faults on a lab with two overlay networks, and checks the invariants after each step."""

import json
import random
import shutil
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import load_factor
from tests.chaos.clients import OutcomeUnknown, RequestNotSent, call_api, fetch_raw
from tests.harness.lab import ClusterLab, lab
from tests.harness.services import IMAGE, SLEEP
from tests.joins.inventory import NetworkMember, describe_plan_mismatch, list_members, service_vips
from tests.joins.plan import NETWORKS, Event, Plan
from tests.joins.probes import Probes

MAX_STALE_SECONDS = 2.0  # seconds that DNS may return stale records after a commit, on an idle machine
SETTLE_TIMEOUT = 30.0  # seconds for a change to take effect everywhere
PARTITION_DURATION_RANGE = (10, 60)  # seconds
FAULTS = ("daemon", "manager", "leader", "power", "partition")
MAX_REMOVED_NAMES = 40  # removed names that are still queried
ProgressLogger = Callable[[str], None]


def run_joins(
    seed: int, count: int, *, faults: Sequence[str] = FAULTS, every: int = 20, logs: Path | None = None, **size: int
) -> None:
    """Run `count` joins and leaves, and inject a fault after every `every` of them.

    `size` sets the lab's number of managers and workers. Raises AssertionError if an invariant is violated, after copying every
    host's log to `logs`.
    """
    started = time.monotonic()

    def log_progress(text: str) -> None:
        print(f"{time.monotonic() - started:7.2f} {text}", flush=True, file=sys.stderr)

    with lab(**({"managers": 3, "workers": 2} | size)) as made:
        try:
            _Run(made, seed, log_progress).run(count, faults, every)
        except BaseException as error:
            log_progress(f"seed {seed} failed: {error}")
            if logs is not None:
                logs.mkdir(parents=True, exist_ok=True)
                for host in made.hosts:
                    shutil.copy(host.log, logs / f"{host.name}.log")
                log_progress(f"logs: {logs}")
            raise


class _Run:
    def __init__(self, made: ClusterLab, seed: int, say: ProgressLogger) -> None:
        self._made, self._say = made, say
        self._random = random.Random(seed)
        self._plan = Plan(seed, [host.name for host in made.hosts])
        self._probes = Probes()
        self._gone: dict[tuple[str, str], None] = {}  # removed (network, name) pairs, newest last
        self._fresh: list[float] = []
        self._asked = self._visited = 0

    def run(self, count: int, faults: Sequence[str], every: int) -> None:
        subnets = {"mesh": ("10.201.0.0/26", "fd77:1::/64"), "side": ("10.202.0.0/26",)}
        for name in NETWORKS:
            flags = [flag for subnet in subnets[name] for flag in ("--subnet", subnet)]
            ipv6 = ["--ipv6"] if len(subnets[name]) > 1 else []
            self._made.cluster.ask(
                "network", "create", "-d", "overlay", "--attachable", "--internal", *ipv6, *flags, name
            )
        try:
            for number in range(1, count + 1):
                self._step(number)
                if faults and number % every == 0:
                    self._fault(self._random.choice(faults))
        finally:
            self._probes.close()
            self._sum_up()

    def _sum_up(self) -> None:
        longest, middle = max(self._fresh, default=0), statistics.median(self._fresh or [0])
        self._say(
            f"{len(self._fresh)} joins and leaves: DNS converged in {middle:.2f} s (median), {longest:.2f} s "
            f"(maximum); {self._asked} DNS queries, {self._visited} echoes"
        )

    def _step(self, number: int) -> None:
        event = self._plan.next()
        self._say(f"{number}: {event}")
        self._do(event)
        self._until_fresh(event)
        self._settle()
        self._check()
        self._doctor()

    # -- joins and leaves

    def _do(self, event: Event) -> None:
        match event.what:
            case "join":
                self._join(event)
            case "leave":
                member = self._guest(event.name)
                self._forget((network, event.name) for network in member.addresses)
                self._probes.drop([member.id])
                self._ask(self._made.host(member.host), "DELETE", f"/containers/{member.id}?force=1")
            case "connect" | "disconnect":
                member = self._guest(event.name)
                [network] = event.networks
                if event.what == "disconnect":
                    self._forget([(network, event.name)])
                else:
                    self._remember([(network, event.name)])
                body = {"Container": member.id}
                self._ask(self._made.host(member.host), "POST", f"/networks/{network}/{event.what}", body)
            case "create":
                self._ask(self._manager(), "POST", "/services/create", _service_spec(event))
            case "scale":
                self._update(event.name, lambda spec: spec["Mode"]["Replicated"].update(Replicas=event.replicas))
            case "networks":
                left = set(NETWORKS) - set(event.networks)
                self._forget((network, name) for network in left for name in (event.name, f"tasks.{event.name}"))
                self._remember((n, name) for n in event.networks for name in (event.name, f"tasks.{event.name}"))
                wanted = [{"Target": network} for network in event.networks]
                self._update(event.name, lambda spec: spec["TaskTemplate"].update(Networks=wanted))
            case "remove":
                self._forget((network, name) for network in NETWORKS for name in (event.name, f"tasks.{event.name}"))
                self._ask(self._manager(), "DELETE", f"/services/{event.name}")

    def _join(self, event: Event) -> None:
        host = self._made.host(event.host)
        body = {
            "Image": IMAGE,
            "Cmd": [*SLEEP],
            "StopSignal": "KILL",
            "HostConfig": {"NetworkMode": event.networks[0]},
            "NetworkingConfig": {"EndpointsConfig": {network: {} for network in event.networks}},
        }
        self._remember((network, event.name) for network in event.networks)
        created = self._ask(host, "POST", f"/containers/create?name={event.name}", body)
        self._ask(host, "POST", f"/containers/{created['Id']}/start")

    def _update(self, name: str, change: Callable[[dict[str, Any]], object]) -> None:
        """Apply `change` to the service's spec, and retry on version conflicts with concurrent writers."""
        for _ in range(50):
            manager = self._manager()
            found = self._ask(manager, "GET", f"/services/{name}")
            change(found["Spec"])
            path = f"/services/{found['ID']}/update?version={found['Version']['Index']}"
            status, answer = call_api(manager, "POST", path, found["Spec"], timeout=30)
            if status == 200:
                return
            assert "out of sequence" in str(answer), answer
        raise AssertionError(f"failed to update service {name}")

    def _guest(self, name: str) -> NetworkMember:
        return next(member for member in list_members(self._running()) if member.name == name)

    def _remember(self, names: Iterable[tuple[str, str]]) -> None:
        for name in names:
            self._gone.pop(name, None)

    def _forget(self, names: Iterable[tuple[str, str]]) -> None:
        for name in [*names]:
            self._remember([name])
            self._gone[name] = None
        for old in [*self._gone][:-MAX_REMOVED_NAMES]:
            del self._gone[old]

    # -- invariants

    def _until_fresh(self, event: Event) -> None:
        """Wait until DNS returns no stale records.

        The limit applies to the time at which a query was sent, because queries from exited containers always run into the
        timeout.
        """
        began = time.monotonic()
        limit = MAX_STALE_SECONDS * load_factor()
        asked, last = 0.0, list[str]()
        while wrong := self._stale():
            assert asked < limit, f"stale DNS records {asked:.1f} s after {event}: {wrong[:5]}"
            asked, last = time.monotonic() - began, wrong
        if asked > MAX_STALE_SECONDS:
            self._say(f"stale for {asked:.1f} s: {last[:5]}")
        self._fresh.append(asked)

    def _stale(self) -> list[str]:
        asked = [
            (member.id, f"{name}.{network}")
            for network, name in self._gone
            for member in self._probes.members
            if network in member.addresses
        ]
        found = [f"{name} resolves to {told}" for (_, name), told in self._probes.ask(asked).items() if told]
        return found + self._stale_tasks()

    def _stale_tasks(self) -> list[str]:
        """Describe the DNS responses that contain addresses of tasks that should not be running."""
        allowed = self._tasks()
        names = [
            (member.id, service, network)
            for service in self._plan.services
            for member in self._probes.members
            for network in member.addresses
        ]
        told = self._probes.ask([(id, f"tasks.{service}.{network}") for id, service, network in names])
        return [
            f"tasks.{service}.{network} resolves to {answer} instead of {sorted(allowed.get((service, network), ()))}"
            for id, service, network in names
            if set(answer := told.get((id, f"tasks.{service}.{network}")) or ())
            - allowed.get((service, network), set())
        ]

    def _tasks(self) -> dict[tuple[str, str], set[str]]:
        """Return the addresses of the tasks whose desired state is running, by (service, network)."""
        manager = self._manager()
        names = {service["ID"]: service["Spec"]["Name"] for service in self._ask(manager, "GET", "/services")}
        found: dict[tuple[str, str], set[str]] = {}
        for task in self._ask(manager, "GET", "/tasks"):
            for attachment in task.get("NetworksAttachments") or ():
                if task["DesiredState"] == "running" and task["ServiceID"] in names:
                    key = names[task["ServiceID"]], attachment["Network"]["Spec"]["Name"]
                    found.setdefault(key, set()).update(a.partition("/")[0] for a in attachment["Addresses"])
        return found

    def _settle(self, down: Sequence[str] = ()) -> None:
        """Wait until the running containers match the plan."""
        last = ""

        def is_settled() -> bool:
            nonlocal last
            try:
                found = list_members(self._running(down))
            except (RequestNotSent, OutcomeUnknown, AssertionError) as error:
                last = str(error)
                return False
            last = describe_plan_mismatch(found, self._plan, down)
            if not last:
                self._probes.follow(found)
            return not last

        try:
            self._made.cluster.until(is_settled, "the running containers match the plan", timeout=SETTLE_TIMEOUT)
        except LabError:
            raise AssertionError(last) from None

    def _check(
        self, sides: Callable[[NetworkMember], object] = lambda member: None, patience: float = SETTLE_TIMEOUT
    ) -> None:
        """Wait until all containers reach each other by address and by name. With `sides`, echoes are sent only within each side."""
        deadline = time.monotonic() + patience * load_factor()
        while wrong := self._wrong(sides):
            assert time.monotonic() < deadline, f"{len(wrong)} checks failed: {wrong[:6]}"

    def _wrong(self, sides: Callable[[NetworkMember], object]) -> list[str]:
        found, services = self._probes.members, service_vips(self._manager())
        wrong: list[str] = []
        for network in NETWORKS:
            here = [member for member in found if network in member.addresses]
            expected = {member.name: sorted(a for a in member.addresses[network] if ":" not in a) for member in here}
            for service, (_, networks) in self._plan.services.items():
                if network in networks:
                    tasks = [member for member in here if member.service == service]
                    expected[service] = [services[service][network]]
                    expected[f"tasks.{service}"] = sorted(a for m in tasks for a in expected[m.name])
            wrong += self._wrong_names(network, here, expected) + self._wrong_visits(network, here, sides)
        return wrong

    def _wrong_names(self, network: str, here: Sequence[NetworkMember], expected: dict[str, list[str]]) -> list[str]:
        asked = [(member.id, f"{name}.{network}") for member in here for name in expected]
        told = self._probes.ask(asked)
        self._asked += len(asked)
        names = {member.id: member.name for member in here}
        return [
            f"{names[id]} resolves {name} to {told.get((id, name), 'no response')} instead of {want}"
            for id, name in asked
            if told.get((id, name)) != (want := expected[name.removesuffix(f".{network}")])
        ]

    def _wrong_visits(
        self, network: str, here: Sequence[NetworkMember], sides: Callable[[NetworkMember], object]
    ) -> list[str]:
        wanted = {
            (one.id, address): other.name
            for one in here
            for other in here
            if sides(one) == sides(other)
            for address in other.addresses[network]
        }
        found = self._probes.visit([*wanted])
        self._visited += len(wanted)
        names = {member.id: f"{member.name} on {member.host}" for member in here}
        return [
            f"{names[id]} reaches {found.get((id, address), 'nothing')} at {address} instead of {name}"
            for (id, address), name in wanted.items()
            if found.get((id, address)) != name
        ]

    def _doctor(self, down: Sequence[str] = ()) -> None:
        """Assert that the doctor finds no drift on any node. Retries while a restarted daemon is still reconnecting to a manager."""
        deadline = time.monotonic() + SETTLE_TIMEOUT * load_factor()
        while missing := self._unseen(down) - set(down):
            assert time.monotonic() < deadline, f"the doctor cannot reach {sorted(missing)}"

    def _unseen(self, down: Sequence[str]) -> set[str]:
        """Run the doctor, assert that it finds no drift, and return the nodes that it could not reach."""
        host = self._random.choice(self._running(down))
        status, text = fetch_raw(host, "POST", "/shoal/v1/doctor", {}, timeout=60)
        found = json.loads(text)
        assert status == 200, found
        assert not found["differences"], [f"{d['node']}: {d['text']}" for d in found["differences"]]
        return {one["node"] for one in found["unreachable"]}

    # -- faults

    def _fault(self, kind: str) -> None:
        host = self._made.cluster.leader() if kind == "leader" else self._random.choice(self._made.hosts)
        if kind == "manager":
            host = self._random.choice(self._made.managers)
        self._say(f"fault: {kind} on {host.name}")
        match kind:
            case "daemon":
                host.kill_daemon()
                self._check()
                host.start()
            case "manager" | "leader":
                host.kill_daemon("manager")
                self._check()
            case "power":
                self._cut_power(host)
            case "partition":
                self._partition(host)
        self._made.cluster.until_ready(timeout=60)
        self._settle()
        self._check()
        self._doctor()

    def _cut_power(self, host: Host) -> None:
        """Power-cycle a host. Its attached containers are lost, and its tasks are rescheduled."""
        self._probes.drop([member.id for member in self._probes.members if member.host == host.name])
        host.kill()
        lost = self._plan.lose(host.name)
        self._settle([host.name])
        self._check()
        self._doctor([host.name])
        host.start()
        for name in lost:
            self._forget((network, name) for network in NETWORKS)
            self._ask(host, "DELETE", f"/containers/{name}?force=1")

    def _partition(self, host: Host) -> None:
        """Isolate a host and check that each side stays connected internally. The isolated node relies on its last known state."""
        seconds = self._random.uniform(*PARTITION_DURATION_RANGE)
        self._made.cut(host.name)
        try:
            ended = time.monotonic() + seconds
            while time.monotonic() < ended:
                self._wrong_only_across(host)
        finally:
            self._made.heal(host.name)
        self._say(f"healed after {seconds:.0f} s")

    def _wrong_only_across(self, host: Host) -> None:
        for network in NETWORKS:
            here = [member for member in self._probes.members if network in member.addresses and not member.service]
            wrong = self._wrong_visits(network, here, lambda member: member.host == host.name)
            assert not wrong, wrong[:6]
        time.sleep(0.5)

    # -- hosts

    def _running(self, down: Sequence[str] = ()) -> list[Host]:
        return [host for host in self._made.hosts if host.name not in down]

    def _manager(self) -> Host:
        """Return a random host whose manager is running."""
        answering = [host for host in self._made.managers if host.state() == "running" and host.manager is not None]
        return self._random.choice(answering)

    def _ask(self, host: Host, method: str, path: str, body: Any = None) -> Any:
        """Call the API and return the response body. Retries while the cluster is unavailable, such as during a leader election."""
        deadline = time.monotonic() + SETTLE_TIMEOUT * load_factor()
        while True:
            try:
                status, answer = call_api(host, method, path, body, timeout=30)
                if status < 400:
                    return answer
                problem = str(answer)
            except (RequestNotSent, OutcomeUnknown) as error:
                status, problem = 503, str(error)
            problem = f"{method} {path} on {host.name}: {problem}"
            assert status == 503, problem
            assert time.monotonic() < deadline, problem
            time.sleep(0.1)


def _service_spec(event: Event) -> dict[str, Any]:
    container = {"Image": IMAGE, "Command": [*SLEEP], "StopSignal": "KILL", "StopGracePeriod": 1_000_000_000}
    return {
        "Name": event.name,
        "TaskTemplate": {
            "ContainerSpec": container,
            "Networks": [{"Target": network} for network in event.networks],
            "RestartPolicy": {"Delay": 0},
        },
        "Mode": {"Replicated": {"Replicas": event.replicas}},
        "UpdateConfig": {"Parallelism": 0, "Monitor": 1_000_000},
    }
