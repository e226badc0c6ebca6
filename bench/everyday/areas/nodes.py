"""Times the logs of services and stacks, tasks on another node, and the commands that manage nodes.

The second daemon shares the first one's network namespace, so they talk over TLS without a link's latency. Docker has no peer for
most rows, whose floor is the same operation on a container of the first node.
"""

from __future__ import annotations

from bench.everyday.areas.common import (
    INIT_SWARM,
    PUSH_IMAGE,
    SLEEPING_SERVICE,
    prints,
    running_tasks,
    sink,
    wait_until,
)
from bench.everyday.checks import ANY, ID, Bytes, Check, Contains, Lines
from bench.everyday.inputs import MB, RARE_WORD, RARE_WORD_INTERVAL, access_log, json_file, random_bytes
from bench.everyday.seats import SERVICE_IMAGE
from bench.everyday.table import (
    BARE_REQUEST,
    Area,
    Column,
    Floor,
    Group,
    Once,
    Row,
    Sizes,
    Step,
    both_clients,
    shoal_only,
    shoal_step,
)

_SECOND_ADDRESSES = "--listen-addr 0.0.0.0:2378 --advertise-addr $ADDRESS:2378"
_JOIN = f"-H $SECOND swarm join {_SECOND_ADDRESSES} --token @token $ADDRESS:2377"
_NODE_ID = "info -f '{{.Swarm.NodeID}}'"
_ROLES = {"near": "manager", "far": "worker"}


def area(sizes: Sizes) -> Area:
    lines = sizes(200_000)
    megabytes = sizes(100)
    return Area(
        "nodes",
        [
            PUSH_IMAGE,
            INIT_SWARM,
            Step("docker swarm join-token -q worker > token"),
            Once(both_clients("swarm join", _JOIN, Contains("joined a swarm"), floor=BARE_REQUEST)),
            Step(f"docker -H $SECOND {_NODE_ID} > second"),
            Step("for stack in near far; do docker stack deploy --detach -c $IN/$stack.yaml $stack; done"),
            Step(running_tasks(2)),
            Step(
                "for stack in near far; do echo ${stack}_app.1.$(docker service ps -q --no-trunc ${stack}_app) > $stack; done"
            ),
            Step(wait_until("docker logs --tail 1 $(cat near)", "$(tail -n 1 $IN/log)")),
            Step(wait_until("docker logs --tail 1 $(cat far)", "$(tail -n 1 $IN/log)")),
            *_logs("near", f"{lines:,} lines", lines),
            *_logs("far", f"{lines:,} lines, another node", lines),
            *_task_on_another_node(lines),
            *_streams_on_another_node("small", "1 kB", 1000),
            *_streams_on_another_node("large", f"{megabytes} MB", megabytes * MB),
            *_volume_move("tenth", megabytes // 10 or 1),
            *_volume_move("large", megabytes),
            *_node_commands(),
        ],
        {
            "log": access_log(lines),
            "small": random_bytes(1000),
            "tenth": random_bytes((megabytes // 10 or 1) * MB),
            "large": random_bytes(megabytes * MB),
            **{f"{stack}.yaml": json_file(_stack(role)) for stack, role in _ROLES.items()},
        },
        has_second_node=True,
    )


def _stack(role: str) -> object:
    service = {
        "image": SERVICE_IMAGE,
        "command": ["sh", "-c", "cat /in/log; exec sleep 100000"],
        "stop_signal": "SIGKILL",
        "volumes": ["${IN}:/in:ro"],
        "networks": ["host"],
        "deploy": {"placement": {"constraints": [f"node.role=={role}"]}},
    }
    return {"services": {"app": service}, "networks": {"host": {"external": True}}}


def _logs(stack: str, size: str, lines: int) -> list[Row]:
    """Compare each client with its own `logs` of a local container that has the same lines."""
    check = Lines(lines)
    by_docker = Floor("docker logs", "docker logs @near", check)
    by_shoal = Floor("shoal logs", "shoal logs @near", check)
    matches = Lines(len(range(0, lines, RARE_WORD_INTERVAL)))
    grep = Floor("grep", f"grep {RARE_WORD} $IN/log", matches)
    service_logs = f"service logs {stack}_app"
    return [
        Row(f"docker service logs: {size}", {Column.DAEMON: f"docker {service_logs}"}, check, by_docker),
        shoal_only(f"shoal service logs: {size}", service_logs, check, floor=by_shoal),
        shoal_only(f"stack logs: {size}", f"stack logs {stack}", check, floor=by_shoal),
        shoal_only(f"stack logs --grep: {size}", f"stack logs --grep {RARE_WORD} {stack}", matches, floor=grep),
    ]


def _on_another_node(name: str, arguments: str, check: Check, *, stdin: str = "", verify: str = "") -> Row:
    """Return a row for a command in which TASK stands for the task's container."""
    floor = Floor("own node", f"docker {arguments.replace('TASK', '@near')}", check)
    return both_clients(
        f"{name}, another node", arguments.replace("TASK", "@far"), check, floor=floor, stdin=stdin, verify=verify
    )


def _task_on_another_node(lines: int) -> list[Row]:
    return [
        _on_another_node("exec true", "exec TASK true", Lines(0)),
        _on_another_node("inspect", "inspect TASK", Contains('"Running": true')),
        _on_another_node("logs --tail 10", "logs --tail 10 TASK", Lines(10)),
        _on_another_node(f"logs: {lines:,} lines", "logs TASK", Lines(lines)),
        shoal_only("ps --cluster", "ps --cluster", Lines(3)),
    ]


def _streams_on_another_node(file: str, size: str, count: int) -> list[Row]:
    reader, received = sink(count)
    is_copied = f"docker exec $(cat far) stat -c %s /tmp/{file}"
    return [
        _on_another_node(f"exec: {size} out", f"exec TASK dd if=/in/{file} bs=131072", Bytes(count)),
        _on_another_node(f"exec -i: {size} in", f"exec -i TASK {reader}", received, stdin=f"$IN/{file}"),
        _on_another_node(f"cp in: {size}", f"cp $IN/{file} TASK:/tmp", ANY, verify=prints(is_copied, count)),
        _on_another_node(f"cp out: {size}", f"cp TASK:/in/{file} -", Bytes(count, 20_000)),
    ]


def _volume_move(file: str, megabytes: int) -> list[Group]:
    fill = f"docker run --rm --network none -v $IN:/in:ro -v {file}:/data busybox cp /in/{file} /data"
    moved = "$(docker -H $SECOND volume inspect -f '{{.Mountpoint}}' " + f"{file})/{file}"
    mount = f"--mount source={file},target=/data"
    return [
        Once(
            shoal_step(fill),
            shoal_step(f"docker service create -d --name {file} {mount} {SLEEPING_SERVICE}"),
            shoal_step(running_tasks(3)),
            shoal_only(
                f"volume move: {megabytes} MB",
                f"volume move {file} @second",
                ANY,
                floor=Floor("cp", f"cp $IN/{file} copy", ANY),
                verify=f"cmp $IN/{file} {moved}",
            ),
            shoal_step(f"docker service rm {file}; {running_tasks(2)}"),
        )
    ]


def _node_commands() -> list[Row | Step | Group]:
    def has_managers(count: int) -> str:
        return wait_until("docker node ls | grep -cE 'Leader|Reachable'", count)

    return [
        shoal_only("node stats", "node stats", Lines(3)),
        shoal_only("node rebalance", "node rebalance", Contains("(?i)balanced|no task")),
        shoal_only("service pins", "service pins", Contains("PINNED BY")),
        shoal_only("network rotate-keys", "network rotate-keys", ANY),
        shoal_only("swarm rotate-key", "swarm rotate-key", ANY),
        Step(f"docker stack rm near far; {running_tasks(0)}"),
        shoal_only("node ok-to-stop", "node ok-to-stop @second", Contains("safe to stop")),
        Once(
            both_clients(
                "node promote", "node promote @second", Contains("promoted"), floor=BARE_REQUEST, verify=has_managers(2)
            ),
            both_clients(
                "node demote", "node demote @second", Contains("demoted"), floor=BARE_REQUEST, verify=has_managers(1)
            ),
            shoal_only("node rm", "node rm --force --yes @second", ID, verify=prints("docker node ls -q | wc -l", 1)),
        ),
    ]
