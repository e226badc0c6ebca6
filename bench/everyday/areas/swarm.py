"""Times the commands for services, stacks, secrets and configs, and the dashboard's requests, on a single node."""

from __future__ import annotations

from bench.everyday.areas.common import (
    INIT_SWARM,
    PUSH_IMAGE,
    SLEEPING_SERVICE,
    prints,
    repeat,
    running_tasks,
    wait_until,
)
from bench.everyday.areas.dashboard import dashboard_rows
from bench.everyday.checks import ANY, ID, Contains, Count, Lines
from bench.everyday.inputs import Input, access_log, json_file, random_bytes
from bench.everyday.seats import SERVICE_IMAGE
from bench.everyday.table import Area, Cycle, Group, Once, Row, Sizes, Step, compare, shoal_only

_SERVICES_PER_TASK = 10  # Docker needs a quarter of a second to start and remove a task


def area(sizes: Sizes) -> Area:
    services = sizes(200)
    objects = sizes(50)
    lines = sizes(200_000)
    return Area(
        "swarm",
        [
            INIT_SWARM,
            PUSH_IMAGE,
            *_stack(1),
            *_stack(services),
            *_service(),
            *_stored_objects("secret", objects),
            *_stored_objects("config", objects),
            compare("node ls", "node ls", Contains("Ready +Active +Leader")),
            compare("node inspect", "node inspect self", Contains('"Leader": true')),
            Step("docker node ls -q > node"),
            compare("node update", "node update --label-add zone=a @node", ID),
            compare("swarm join-token", "swarm join-token -q worker", Contains("^SWMTKN")),
            compare("swarm ca", "swarm ca", Contains("BEGIN CERTIFICATE")),
            compare("swarm update", "swarm update --task-history-limit 4", Contains("Swarm updated")),
            Step("docker swarm update --autolock"),
            compare("swarm unlock-key", "swarm unlock-key -q", Contains("^SWMKEY")),
            Once(
                compare(
                    "swarm leave", "swarm leave --force", Contains("left the swarm"), shoal="swarm leave --force --yes"
                ),
                compare("swarm init", "swarm init --advertise-addr $ADDRESS", Contains("Swarm initialized")),
            ),
            _long_log(lines),
        ],
        {
            "value": random_bytes(1000),
            "log": access_log(lines),
            **{f"{count}.yaml": _stack_file(count) for count in (1, services)},
        },
    )


def _stack_file(count: int) -> Input:
    services = {
        f"s{number}": {
            "image": SERVICE_IMAGE,
            "command": ["sh", "-c", "seq 100; exec sleep 100000"],
            "stop_signal": "SIGKILL",
            # A virtual IP needs IPVS on Docker.
            "deploy": {"replicas": int(number % _SERVICES_PER_TASK == 0), "endpoint_mode": "dnsrr"},
        }
        for number in range(count)
    }
    return json_file({"version": "3.8", "services": services})


def _stack(count: int) -> list[Row | Step | Group]:
    tasks = len(range(0, count, _SERVICES_PER_TASK))
    stack = f"app{count}"
    deploy = f"stack deploy --detach -c $IN/{count}.yaml {stack}"
    tail = "service logs --tail 10" if count > 1 else "service logs --tail 10: 1"
    return [
        Once(
            compare(f"stack deploy: {count}", deploy, ANY, verify=prints("docker service ls -q | wc -l", count)),
            Step(f"{running_tasks(tasks)}; docker service ls -q > services"),
        ),
        compare(f"stack config: {count}", f"stack config -c $IN/{count}.yaml", Count("stop_signal", count)),
        compare(f"stack ls: {count}", "stack ls", Contains(f"^{stack} +{count}")),
        compare(f"stack services: {count}", f"stack services {stack}", Lines(count + 1)),
        compare(f"stack ps: {count}", f"stack ps {stack}", Count("Running +Running", tasks)),
        compare(f"node ps: {count}", "node ps", Count("Running +Running", tasks)),
        compare(f"service ls: {count}", "service ls", Lines(count + 1)),
        compare(f"service inspect: {count}", "service inspect @services", Count('^        "Spec"', count)),
        compare(f"service ps: {count}", f"service ps {stack}_s0", Count("Running +Running", 1)),
        compare(tail, f"service logs --tail 10 {stack}_s0", Lines(10), docker_limit=5),
        shoal_only(f"status of a stack: {count}", f"status {stack}", Contains("s0")),
        shoal_only(f"who-uses: {count}", f"who-uses {stack}_default", Contains(f"{stack}_s0")),
        shoal_only(f"image check: {count}", "image check", Contains("No outdated image")),
        *dashboard_rows(stack, count, tasks),
        compare(f"stack deploy, unchanged: {count}", deploy, ANY, verify=running_tasks(tasks)),
        Once(compare(f"stack rm: {count}", f"stack rm {stack}", ANY, verify=prints("docker service ls -q | wc -l", 0))),
        Step(running_tasks(0)),
    ]


def _service() -> list[Group]:
    """Docker's client would wait 5 seconds after each change, so the commands detach."""

    def has_spec(field: str, value: object) -> str:
        return prints(f"docker service inspect -f '{{{{.Spec.{field}}}}}' web", value)

    user = "TaskTemplate.ContainerSpec.User"
    return [
        Cycle(
            compare("service create -d", f"service create -d --name web -u 0 {SLEEPING_SERVICE}", ID),
            Step(running_tasks(1)),
            compare("service scale -d", "service scale -d web=0", ANY, verify=has_spec("Mode.Replicated.Replicas", 0)),
            Step(running_tasks(0)),
            compare("service update -d", "service update -d -u 1 web", Contains("web"), verify=has_spec(user, 1)),
            compare("service rollback -d", "service rollback -d web", Contains("web"), verify=has_spec(user, 0)),
            compare("service rm", "service rm web", Contains("web")),
        )
    ]


def _long_log(lines: int) -> Once:
    """This comes last, because Docker can hang in it."""
    service = "--name logger --mount type=bind,source=$IN,target=/in --stop-signal KILL $IMAGE"
    return Once(
        Step(f"docker service create -d {service} sh -c 'cat /in/log; exec sleep 100000'; {running_tasks(1)}"),
        Step(wait_until("docker logs --tail 1 $(docker ps -q)", "$(tail -n 1 $IN/log)")),
        compare(f"service logs: {lines:,} lines", "service logs logger", Lines(lines), docker_limit=10),
    )


def _stored_objects(kind: str, count: int) -> list[Row | Step | Group]:
    return [
        Cycle(
            compare(f"{kind} create", f"{kind} create one $IN/value", ID),
            compare(f"{kind} inspect", f"{kind} inspect one", Contains('"Name": "one"')),
            compare(f"{kind} ls", f"{kind} ls", Lines(2)),
            compare(f"{kind} rm", f"{kind} rm one", Lines(1)),
        ),
        Step(f"{repeat(count, f'docker {kind} create item-% $IN/value')} > items"),
        compare(f"{kind} ls: {count}", f"{kind} ls", Lines(count + 1)),
        compare(f"{kind} inspect: {count}", f"{kind} inspect @items", Count('"Name": "item-', count)),
        Once(compare(f"{kind} rm: {count}", f"{kind} rm @items", Lines(count))),
    ]
