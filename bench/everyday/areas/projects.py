"""Times Shoal's own commands for projects: variables, history, routes, jobs, previews and deploys from Git."""

from __future__ import annotations

from bench.everyday.areas.common import (
    INIT_SWARM,
    PUSH_IMAGE,
    SLEEPING_SERVICE,
    label,
    prints,
    running_tasks,
    serve_files,
    wait_until,
)
from bench.everyday.checks import ANY, Contains, Count
from bench.everyday.inputs import Input, json_file
from bench.everyday.seats import SERVICE_IMAGE
from bench.everyday.table import Area, Cycle, Group, Once, Row, Sizes, Step, shoal_only

_GIT = "git -C repository -c user.name=bench -c user.email=bench@localhost"
_COMMIT = f"{_GIT} add -A; {_GIT} commit -qm change; {_GIT} update-server-info"
_NO_MONITOR = {"update_config": {"monitor": "100ms"}}  # the default adds 5 seconds to each deploy
_SERVER = {"command": "httpd -f -p 80 -h /etc", "stop_signal": "SIGKILL", "deploy": _NO_MONITOR}
# Previews and commits are not allowed to pull from loopback, so they build their image.
_DOCKERFILE = "FROM scratch\\nCOPY httpd /bin/\\n"
_HOSTNAME = "shoal.example.com"


def area(sizes: Sizes) -> Area:
    count = sizes(10)
    return Area(
        "projects",
        [
            INIT_SWARM,
            PUSH_IMAGE,
            *_project(count),
            *_project(10 * count),
            *_jobs(),
            *_canary(),
            Step("git init -q -b main repository; cp $IN/built.yaml repository/compose.yaml"),
            Step(f"cp /bin/busybox repository/httpd; printf '{_DOCKERFILE}' > repository/Dockerfile; {_COMMIT}"),
            *_previews(),
            *_followed_repository(),
        ],
        {
            **{f"{size}.yaml": _routed_project(size) for size in (count, 10 * count)},
            "built.yaml": json_file({"services": {"web": {**_SERVER, "build": "."}}}),
        },
    )


def _routed_project(count: int) -> Input:
    """Return a service with this many routes and variables."""
    service = {
        **_SERVER,
        "image": SERVICE_IMAGE,
        "environment": {f"V{number}": f"${{V{number}}}" for number in range(1, count + 1)},
        "x-shoal": {"web": [f"site-{number}.localhost:80" for number in range(count)]},
    }
    return json_file({"services": {"web": service}})


def _project(count: int) -> list[Row | Step | Group]:
    variables = label(count, "variable")
    routes = label(count, "route")
    status_code = "curl -sko /dev/null -w '%{http_code}' https://site-0.localhost"

    def has_value(value: str) -> str:
        return f"docker service inspect -f '{{{{.Spec.TaskTemplate.ContainerSpec.Env}}}}' shop_web | grep -w V1={value}"

    return [
        Once(
            Step(f"cp $IN/{count}.yaml compose.yaml; seq -f V%g=old {count} > variables"),
            shoal_only(f"env import: {variables}", "env import variables", ANY),
            shoal_only(f"up --wait: {routes}", "up --wait", ANY, verify=has_value("old")),
            Step(wait_until(f"{status_code}/passwd", 200)),
        ),
        shoal_only(f"env ls: {variables}", "env ls", Count(r"^V\d", count)),
        Cycle(
            shoal_only(f"env set: {variables}", "env set OTHER=value", ANY, verify="shoal env ls | grep OTHER"),
            shoal_only(f"env unset: {variables}", "env unset OTHER", ANY, verify="! shoal env ls | grep OTHER"),
        ),
        shoal_only(f"web ls: {routes}", "web ls", Count(r"site-\d+\.localhost", count)),
        shoal_only(f"web requests: {routes}", "web requests", Contains(".")),
        shoal_only(f"web trust --print: {routes}", "web trust --print", Contains("BEGIN CERTIFICATE")),
        shoal_only(f"web update: {routes}", "web update --email bench@example.com", ANY),
        shoal_only(
            f"port-forward, until it listens: {routes}",
            "port-forward shop_web 9000:80",
            Contains(":9000"),
            is_endless=True,
        ),
        Cycle(
            shoal_only(
                f"service maintenance on: {routes}",
                "service maintenance on shop_web",
                ANY,
                verify=wait_until(status_code, 503),
            ),
            Step("shoal service maintenance off shop_web"),
        ),
        Once(
            Step("shoal env set V1=new"),
            shoal_only(f"env apply: {variables}", "env apply", ANY, verify=has_value("new")),
            Step("sed -i s,/etc,/bin, compose.yaml; shoal up --wait"),
            shoal_only(f"stack history: {routes}", "stack history", Contains(r"^2 ")),
            shoal_only(f"stack diff: {routes}", "stack diff shop 1", Contains("web")),
            shoal_only(f"rollback: {routes}", "rollback --yes", ANY, verify=wait_until(f"{status_code}/passwd", 200)),
            shoal_only(f"compose scale: {routes}", "compose scale web=2", ANY, verify=running_tasks(2)),
            shoal_only(f"down: {routes}", "down", ANY, verify=prints("docker service ls -q | wc -l", 0)),
        ),
    ]


def _jobs() -> list[Row | Step]:
    return [
        Step("shoal service create -d --name job --schedule '0 0 1 1 *' $IMAGE echo done"),
        shoal_only("service run", "service run job", Count("^done$", 1)),
        Step("shoal service run job"),
        shoal_only("service history", "service history job", Contains("(?i)succeeded|complete")),
    ]


def _canary() -> list[Group]:
    flags = "--replicas 2 --update-canary 1 --update-monitor 100ms"
    update_state = "docker service inspect -f '{{.UpdateStatus.State}}' canary"
    image = "docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' canary"
    return [
        Once(
            Step(
                f"shoal service create -d --name canary {flags} {SLEEPING_SERVICE}; {running_tasks(2)}; {image} > image"
            ),
            Step("docker create --name base busybox; docker commit base $IMAGE; docker push $IMAGE"),
            shoal_only("service upgrade -d", "service upgrade -d canary", ANY, verify=f"! {image} | cmp - image"),
            Step(wait_until(update_state, "paused")),
            shoal_only(
                "service approve -d", "service approve -d canary", ANY, verify=wait_until(update_state, "completed")
            ),
            Step("docker service rm canary"),
        )
    ]


def _previews() -> list[Group]:
    return [
        Once(
            shoal_only("preview create", "preview create pr --domain preview.localhost", ANY),
            Step("shoal up -d -f repository/compose.yaml -p pr-1"),
            shoal_only("preview ls", "preview ls", Contains("pr-1")),
            shoal_only("preview rm", "preview rm pr-1", Contains("pr-1")),
        )
    ]


def _followed_repository() -> list[Row | Step | Group]:
    has_command = "docker service inspect followed_web | grep -w /bin"
    return [
        Step(serve_files("repository", 8000)),
        Once(
            shoal_only("stack follow", "stack follow --yes -p followed http://localhost:8000/.git", ANY),
            Step(f"shoal stack sync followed; sed -i s,/etc,/bin, repository/compose.yaml; {_COMMIT}"),
            shoal_only("stack sync", "stack sync followed", ANY, verify=has_command),
        ),
        shoal_only("stack builds", "stack builds followed", Contains("change")),
        shoal_only("stack strict", "stack strict followed", Contains("on|strict")),
        # This is no ACME server, so the hostname gets no certificate, and no public CA is contacted.
        Step("shoal web update --acme https://localhost:8000/directory"),
        Once(shoal_only("cluster dashboard enable", f"cluster dashboard enable {_HOSTNAME}", Contains(_HOSTNAME))),
        shoal_only("cluster dashboard status", "cluster dashboard status", Contains(_HOSTNAME)),
        Cycle(
            shoal_only("stack webhook create", "stack webhook create followed", Contains(_HOSTNAME)),
            shoal_only("stack webhook show", "stack webhook show followed", Contains(_HOSTNAME)),
            shoal_only("stack webhook rotate", "stack webhook rotate followed", Contains(r"\w{20}")),
            shoal_only("stack webhook rm", "stack webhook rm followed", ANY),
        ),
        Once(
            shoal_only("cluster dashboard replace-key", "cluster dashboard replace-key", ANY),
            shoal_only("cluster dashboard disable", "cluster dashboard disable", ANY),
        ),
    ]
