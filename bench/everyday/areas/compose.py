"""Times the commands of a compose project with one service and with many."""

from __future__ import annotations

from bench.everyday.areas.common import PUSH_IMAGE, prints, wait_until
from bench.everyday.checks import ANY, ID, Bytes, Contains, Count, Lines
from bench.everyday.inputs import MB, Input, json_file
from bench.everyday.seats import SERVICE_IMAGE
from bench.everyday.table import Area, Cycle, Group, Once, Row, Sizes, Step, compare, shoal_only, shoal_step

_LOG_LINES = 100  # for each service
_SERVICE = {
    "image": SERVICE_IMAGE,
    "command": ["sh", "-c", f"seq {_LOG_LINES}; exec httpd -f -p 80"],
    "stop_signal": "SIGKILL",
}
_RUNNING = "docker ps -q -f status=running | wc -l"


def area(sizes: Sizes) -> Area:
    services = sizes(20)
    return Area(
        "compose",
        [
            PUSH_IMAGE,
            compare("compose version", "compose version", Contains(r"\d\.\d")),
            *_project(1, _single_service_rows()),
            *_project(services, []),
            shoal_step("cp $IN/job.yaml compose.yaml; shoal compose up -d"),
            # Docker's Compose waits only for containers that still run.
            shoal_only("compose wait", "compose wait job", ANY),
        ],
        {
            "job.yaml": json_file({"services": {"job": {"image": SERVICE_IMAGE, "command": ["true"]}}}),
            **{f"{count}.yaml": _compose_file(count) for count in (1, services)},
        },
    )


def _compose_file(count: int) -> Input:
    services: dict[str, object] = {f"s{number}": _SERVICE for number in range(1, count + 1)}
    services["s1"] = {**_SERVICE, "ports": ["8080:80"], "volumes": ["data:/data"]}
    return json_file({"services": services, "volumes": {"data": {}}})


def _project(count: int, more_rows: list[Row | Group]) -> list[Row | Step | Group]:
    all_run = wait_until(_RUNNING, count)
    return [
        Once(
            Step(f"cp $IN/{count}.yaml compose.yaml"),
            compare(f"compose up -d: {count}", "compose up -d", ANY, verify=prints(_RUNNING, count)),
        ),
        compare(f"compose config: {count}", "compose config", Count("stop_signal", count)),
        compare(f"compose ps: {count}", "compose ps", Lines(count + 1)),
        compare(f"compose logs: {count}", "compose logs", Lines(count * _LOG_LINES)),
        compare(f"compose exec -T s1 true: {count}", "compose exec -T s1 true", Lines(0)),
        compare(f"compose up -d, unchanged: {count}", "compose up -d", ANY, verify=prints(_RUNNING, count)),
        compare(f"compose run --rm -T s1 true: {count}", "compose run --rm -T s1 true", Lines(0)),
        compare(f"compose top: {count}", "compose top", Count("httpd -f", count)),
        compare(f"compose images: {count}", "compose images", Count("busybox", count)),
        compare(f"compose ls: {count}", "compose ls", Contains("^shop ")),
        compare(f"compose pull: {count}", "compose pull", Contains("(?i)pulled|up to date")),
        shoal_only(f"status: {count}", "status", Contains(f"s{count} ")),
        shoal_only(f"plan: {count}", "plan", Contains("(?i)no changes|up to date|unchanged")),
        Cycle(
            compare(f"compose pause: {count}", "compose pause", ANY, verify=prints(_RUNNING, 0)),
            compare(f"compose unpause: {count}", "compose unpause", ANY, verify=prints(_RUNNING, count)),
        ),
        *more_rows,
        compare(f"compose restart: one of {count}", "compose restart s1", ANY, verify=all_run),
        compare(f"compose stop, start: {count}", "compose stop && compose start", ANY, verify=all_run),
        Once(compare(f"compose down: {count}", "compose down", ANY, verify=prints("docker ps -q | wc -l", 0))),
    ]


def _single_service_rows() -> list[Row | Group]:
    return [
        compare("compose port", "compose port s1 80", Contains(":8080")),
        compare("compose stats", "compose stats --no-stream", Lines(2)),
        compare("compose cp", "compose cp s1:/bin/busybox copy", ANY, verify="cmp copy /bin/busybox"),
        # Docker's Compose 2.26 lacks these commands, and cannot end `events`.
        shoal_only("compose volumes", "compose volumes", Contains("shop_data")),
        shoal_only("compose export", "compose export s1", Bytes(MB, 5 * MB)),
        shoal_only("compose commit", "compose commit s1 snapshot", ID),
        shoal_only("compose events", "compose events --since 1h --until 0s", Contains("start")),
        Cycle(
            compare("compose kill", "compose kill", ANY, verify=wait_until(_RUNNING, 0)),
            compare("compose rm", "compose rm -f", ANY, verify=prints("docker ps -aq | wc -l", 0)),
            compare("compose create", "compose create", ANY, verify=prints(_RUNNING, 0)),
            compare("compose start", "compose start", ANY, verify=prints(_RUNNING, 1)),
        ),
    ]
