"""Times the commands that list or change many containers, images, volumes and networks."""

from __future__ import annotations

from bench.everyday.areas.common import SLEEP, prints, repeat
from bench.everyday.checks import Contains, Count, Lines
from bench.everyday.table import Area, Once, Sizes, Step, compare

_FULL_ID = "^[0-9a-f]{64}$"
_API = "curl -sf --unix-socket $SOCKET"


def area(sizes: Sizes) -> Area:
    containers = sizes(120) + sizes(30)
    objects = sizes(300)
    stopped = sizes(30)
    networks = sizes(10)
    return Area(
        "lists",
        [
            Step(repeat(containers, f"docker run -d --name box-% {SLEEP}")),
            Step(f"seq -f box-%g {containers} > all; seq -f box-%g {stopped} > some"),
            Step(f"{_API} -X POST 'localhost/images/busybox/tag?repo=image-[1-{objects}]'"),
            Step(repeat(objects, f"""{_API} --json '{{"Name": "volume-%"}}' localhost/volumes/create""")),
            Step(repeat(networks, "docker network create net-%")),
            compare(f"ps: {containers}", "ps", Lines(containers + 1)),
            compare(f"ps --format json: {containers}", "ps --format json", Lines(containers)),
            compare(f"inspect: {containers}", "inspect @all", Count('"Running": true', containers)),
            compare(f"stats --no-stream: {containers}", "stats --no-stream", Lines(containers + 1)),
            compare(f"info: {containers}", "info", Contains(f"Running: {containers}$")),
            compare(f"images: {objects}", "images", Count("^image-", objects)),
            compare(f"volume ls: {objects}", "volume ls", Count(" volume-", objects)),
            compare(f"network ls: {networks}", "network ls", Count(" net-", networks)),
            compare(f"network inspect: {containers}", "network inspect bridge", Count('"Name": "box-', containers)),
            compare("system df -v", "system df -v", Count("^volume-", objects)),
            compare("events --since", "events --since 1h --until 0s", Count("network create .*name=net-", networks)),
            Once(
                compare(f"pause, unpause: {stopped}", "pause @some && unpause @some", Lines(stopped)),
                compare(f"stop: {stopped}", "stop @some", Lines(stopped), verify=_runs(containers - stopped)),
                compare(f"wait: {stopped}", "wait @some", Count("^137$", stopped)),
                compare(f"start: {stopped}", "start @some", Lines(stopped), verify=_runs(containers)),
                compare(f"kill: {stopped}", "kill @some", Lines(stopped), verify=_runs(containers - stopped)),
                compare(f"container prune: {stopped}", "container prune -f", Count(_FULL_ID, stopped)),
                Step("docker ps -q > rest"),
                compare(f"rm -f: {containers - stopped}", "rm -f @rest", Lines(containers - stopped), verify=_runs(0)),
                compare(f"volume prune: {objects}", "volume prune -af", Count("^volume-", objects)),
                compare(f"network prune: {networks}", "network prune -f", Count("^net-", networks)),
                compare(f"image prune: {objects}", "image prune -af", Count("(?i)^untagged: image-", objects)),
            ),
        ],
    )


def _runs(count: int) -> str:
    return prints("docker ps -q | wc -l", count)
