"""Times the short commands on a daemon with one container, and the commands that need no daemon."""

from __future__ import annotations

from bench.everyday.areas.common import SLEEP, has_state, prints
from bench.everyday.checks import ANY, ID, Contains, Count, Lines
from bench.everyday.table import PYTHON_IMPORTS, Area, Cycle, Row, Sizes, Step, compare, shoal_only


def area(_: Sizes) -> Area:
    start = "docker run -d --name one -p 8080:80 --stop-signal KILL busybox sh -c 'echo ready; exec sleep 100000'"
    return Area(
        "containers",
        [
            Step(f"{start}; docker volume create data"),
            compare("version", "version", Contains("Server")),
            compare("ps", "ps", Lines(2)),
            compare("images", "images", Count("^busybox", 1)),
            compare("inspect one", "inspect one", Contains('"Running": true')),
            compare("container inspect one", "container inspect one", Contains('"Running": true')),
            compare("logs one", "logs one", Count("^ready$", 1)),
            compare("exec one true", "exec one true", Lines(0)),
            compare("top one", "top one", Contains("sleep 100000")),
            compare("port one", "port one", Contains(":8080")),
            compare("stats --no-stream", "stats --no-stream", Lines(2)),
            compare("info", "info", Contains("Running: 1")),
            compare("system df", "system df", Contains("^Containers +1 ")),
            compare("volume ls", "volume ls", Count(" data", 1)),
            compare("volume inspect", "volume inspect data", Contains('"Mountpoint"')),
            compare("network ls", "network ls", Contains(" bridge ")),
            compare("network inspect", "network inspect bridge", Contains('"Name": "one"')),
            compare("pause, unpause", "pause one && unpause one", Contains("one"), verify=has_state("one", "running")),
            compare("restart", "restart one", Contains("one"), verify=has_state("one", "running")),
            compare("run --rm", "run --rm busybox echo done", Count("^done$", 1)),
            compare(
                "network create, connect, rm",
                "network create net && network connect net one && network disconnect net one && network rm net",
                Contains("net"),
            ),
            _lifecycle(),
            Cycle(
                compare("volume create", "volume create new", Contains("new")),
                compare("volume rm", "volume rm new", Contains("new")),
            ),
            _prune(),
            _contexts(),
            *_client_start(),
        ],
    )


def _lifecycle() -> Cycle:
    pids_limit = prints("docker inspect -f '{{.HostConfig.PidsLimit}}' two", 100)
    return Cycle(
        compare("create", f"create --name new {SLEEP}", ID),
        compare("rename", "rename new two", ANY),
        compare("start", "start two", Contains("two"), verify=has_state("two", "running")),
        compare("update", "update --pids-limit 100 two", Contains("two"), verify=pids_limit),
        compare("stop", "stop two", Contains("two"), verify=has_state("two", "exited")),
        compare("wait", "wait two", Count("^137$", 1)),
        Step("docker start two"),
        compare("kill", "kill two", Contains("two"), verify=has_state("two", "exited")),
        compare("rm", "rm two", Contains("two"), verify=prints("docker ps -aq | wc -l", 1)),
    )


def _prune() -> Cycle:
    return Cycle(
        Step("docker create -v /data busybox; docker network create unused"),
        compare("container prune", "container prune -f", Count("^[0-9a-f]{64}$", 1)),
        compare("volume prune", "volume prune -f", Count("^[0-9a-f]{64}$", 1)),
        compare("network prune", "network prune -f", Count("^unused$", 1)),
        Step("docker create busybox"),
        compare("system prune", "system prune -f", Count("^[0-9a-f]{64}$", 1)),
    )


def _contexts() -> Cycle:
    return Cycle(
        compare("context create", "context create other --docker host=$DOCKER_HOST", Contains("other")),
        compare("context update", "context update other --description changed", Contains("other")),
        compare("context inspect", "context inspect other", Contains("changed")),
        compare("context ls", "context ls", Contains("^other")),
        compare("context use", "context use default", Contains("default")),
        compare("context show", "context show", Lines(1)),
        compare("context rm", "context rm other", Contains("other")),
    )


def _client_start() -> list[Row]:
    commands = {
        "version": Contains("Server"),
        "ps": Contains(" one$"),
        "images": Contains("^busybox"),
        "inspect one": Contains('"Running": true'),
        "logs one": Contains("ready"),
        "volume ls": Contains(" data"),
        "service ls": Contains("REPLICAS"),
        "help": Contains("Usage"),
        "completion bash": Contains("complete"),
    }
    return [
        shoal_only(f"{command}, against Python's start", command, check, floor=PYTHON_IMPORTS)
        for command, check in commands.items()
    ]
