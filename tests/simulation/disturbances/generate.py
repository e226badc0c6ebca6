"""Generates a sequence from a seed. Its first step describes the cluster, and its last one is a deploy."""

from collections.abc import Sequence
from random import Random

from tests.simulation.disturbances.steps import EXACT

MAX_STALL = 12  # seconds
SHAPES = ((1, 1), (2, 1), (3, 1), (3, 3), (4, 3))  # servers and managers
START_TIMES = (0, 25)  # seconds until a task of the site is healthy
EXACT_TIMING_RATIO = 0.1  # of the sequences; the others poll once per second, which is twice as fast
EXACT_CUT_RATIO = 0.5  # of the other sequences' cuts, whose outcome depends on fractions of a second
WEIGHTS = {
    "stall-daemon": 4,
    "stall-manager": 3,
    "stall-disk": 4,
    "stop-managers": 3,
    "lose-address": 4,
    "cut": 4,
    "cut-link": 2,
    "cut-replica-and-kill": 1,
    "split": 6,
    "kill": 4,
    "reboot": 3,
    "reboot-offline": 1,
    "reboot-and-kill": 1,
    "low-disk": 1,
    "fail-registry": 1,
    "deploy": 1,
    "deploy-during": 4,
}
MIN_SERVERS = {
    "lose-address": 2,
    "cut": 2,
    "deploy-during": 2,
    "reboot-offline": 2,
    "reboot-and-kill": 2,
    "cut-link": 3,
    "cut-replica-and-kill": 3,
    "split": 4,
}
SHORT_OUTAGES = (0.5, 1, 1.5, 2.5, 4, 6, 8, 12, 20)  # seconds
LONG_OUTAGES = (40, 50, 58, 70, 70, 130)  # seconds; around the lease and the failover timeout
LONG_OUTAGE_RATIO = 0.2
LONG_CUTS = (25, 35, 40, 50, 58, 60)  # seconds
LONG_CUT_RATIO = 0.4
PARTIAL_CUTS = (
    2.5,
    8,
    20,
    40,
    70,
    70,
    100,
    250,
)  # seconds; 70 outlasts the replacement of a replica, and 250 the bound on its lag
LONG_DAEMON_STALLS = (16, 20, 35)  # seconds; the node goes down, but its lease lasts
LONG_DAEMON_STALL_RATIO = 0.25
LONG_DISK_STALLS = (20, 35, 55, 55, 80, 130)  # seconds, of a manager's disk
LONG_DISK_STALL_RATIO = 0.3
DEATHS = (8, 15, 30, 70, 90, 90, 90, 90, 90, 400)  # seconds; 90 outlasts the deadlines, and 400 the five-minute waits
REBOOT_TIMES = (3, 10, 30, 30, 70, 130)  # seconds for which a host is off
REBOOT_PAUSES = (0.5, 2, 5, 15)  # seconds from a boot to the next shutdown or power failure
OVERLAPPED_FAILURES = ("cut", "cut", "kill", "stall-daemon")
DEPLOY_DELAYS = (0, 2, 7, 20, 45)  # seconds into a failure; a migration has ended after 45
RECONNECTION_GAPS = (0, 0.5, 2, 4)  # seconds


def generate_steps(seed: int, length: int) -> list[str]:
    random = Random(seed)
    server_count, manager_count = SHAPES[seed % len(SHAPES)]
    hosts = [f"node{number}" for number in range(1, server_count + 1)]
    options = {
        "servers": server_count,
        "managers": manager_count,
        "style": random.choice(("up", "up", "swarm")),
        "sites": random.randint(1, server_count),
        "start": random.choice(START_TIMES),
        "store": random.choice(hosts),
        "volumes": random.randint(1, 2),
        "job": random.choice(hosts),
        "poll": 0 if random.random() < EXACT_TIMING_RATIO else 1,
        "seed": seed,
    }
    cluster = " ".join(["cluster", *(f"{name}={value}" for name, value in options.items())])

    names = [name for name in WEIGHTS if server_count >= MIN_SERVERS.get(name, 1)]
    steps = []
    for name in random.choices(names, [WEIGHTS[name] for name in names], k=length - 1):
        words = [name, *_choose_arguments(random, name, hosts, hosts[:manager_count])]
        if name in ("lose-address", "cut") and random.random() < EXACT_CUT_RATIO:
            words.append(EXACT)
        steps.append(" ".join(map(str, words)))
    return [cluster, *steps, "deploy"]


def _choose_arguments(random: Random, name: str, hosts: Sequence[str], managers: Sequence[str]) -> list[object]:
    host = random.choice(hosts)
    stall = random.choice((MAX_STALL, random.randint(1, 2 * MAX_STALL) / 2))
    outage = random.choice(LONG_OUTAGES if random.random() < LONG_OUTAGE_RATIO else SHORT_OUTAGES)
    order = random.sample(hosts, len(hosts))
    gap = random.choice(RECONNECTION_GAPS)
    match name:
        case "stall-disk" if random.random() < LONG_DISK_STALL_RATIO:
            return [random.choice(managers), random.choice(LONG_DISK_STALLS)]
        case "stall-daemon" if random.random() < LONG_DAEMON_STALL_RATIO:
            return [host, random.choice(LONG_DAEMON_STALLS)]
        case "stall-daemon" | "stall-disk":
            return [host, stall]
        case "stall-manager":
            return [random.choice(managers), stall]
        case "stop-managers":
            return [_choose_some(random, managers), outage, ",".join(order), gap]
        case "lose-address" | "cut":
            host = random.choice((*hosts, managers[0]))
            if name == "cut":
                outage = random.choice(LONG_CUTS if random.random() < LONG_CUT_RATIO else SHORT_OUTAGES)
            return [host, outage, ",".join(other for other in order if other != host), gap]
        case "cut-link":
            return [*order[:2], random.choice(PARTIAL_CUTS)]
        case "cut-replica-and-kill":
            return [random.choice(PARTIAL_CUTS), random.choice(DEATHS)]
        case "split":
            return [f"{random.choice(managers)},{hosts[-1]}", random.choice(PARTIAL_CUTS)]
        case "kill":
            workers = [each for each in order if each not in managers]
            victims = random.choice(([host], [host], order[:2], workers or order[:1], order))
            return [",".join(victims), random.choice(DEATHS), gap]
        case "reboot":
            rebooted = random.choice(([host], order))
            return [",".join(rebooted), random.choice(REBOOT_TIMES), random.choice(REBOOT_PAUSES)]
        case "reboot-offline":
            return [random.choice((host, managers[0])), random.choice(REBOOT_TIMES), random.choice(SHORT_OUTAGES)]
        case "reboot-and-kill":
            reboot = [managers[0], random.choice(REBOOT_TIMES), random.choice(REBOOT_PAUSES)]
            return [*reboot, random.choice(hosts[1:]), random.choice(DEATHS)]
        case "deploy-during":
            failure = random.choice(OVERLAPPED_FAILURES)
            return [host, random.choice(DEPLOY_DELAYS), failure, *_choose_arguments(random, failure, hosts, managers)]
        case "low-disk":
            return [_choose_some(random, hosts)]
        case "fail-registry":
            return [random.choice(("denies", "forgets")), host, random.choice(("share", "share", "withhold"))]
    return []


def _choose_some(random: Random, hosts: Sequence[str]) -> str:
    return ",".join(sorted(random.sample(hosts, random.randint(1, len(hosts)))))
