"""Times a container's logs, and the streams of `run`, `exec` and `attach`."""

from __future__ import annotations

from bench.everyday.areas.common import SLEEP, prints, sink
from bench.everyday.checks import Bytes, Contains, Lines
from bench.everyday.inputs import MB, RARE_WORD, RARE_WORD_INTERVAL, access_log, random_bytes
from bench.everyday.table import Area, Cycle, Floor, Once, Row, Sizes, Step, compare, shoal_only

_MOUNT = "-v $IN:/in:ro"


def area(sizes: Sizes) -> Area:
    lines = sizes(500_000)
    megabytes = sizes(500)
    return Area(
        "streams",
        [
            *_logs(lines),
            Step(f"docker run -d --name box {_MOUNT} {SLEEP}"),
            *_streams("small", "1 kB", 1000),
            *_streams("large", f"{megabytes} MB", megabytes * MB),
        ],
        {"log": access_log(lines), "small": random_bytes(1000), "large": random_bytes(megabytes * MB)},
    )


def _logs(lines: int) -> list[Row | Cycle | Once]:
    size = f"{lines:,} lines"
    matches = Lines(len(range(0, lines, RARE_WORD_INTERVAL)))
    return [
        compare(f"run: {size} to the terminal", f"run --rm {_MOUNT} busybox cat /in/log", Lines(lines)),
        Once(
            compare(
                f"run -d: {size} to the log",
                f"run -d --name logger {_MOUNT} busybox cat /in/log && wait logger",
                Contains("^0$"),
                verify=prints("docker logs --tail 1 logger | md5sum", "$(tail -n 1 $IN/log | md5sum)"),
            )
        ),
        compare(f"logs: {size}", "logs logger", Lines(lines)),
        compare(f"logs -t: {size}", "logs -t logger", Lines(lines)),
        compare("logs --tail 100", "logs --tail 100 logger", Lines(min(lines, 100))),
        compare("logs --since, matching nothing", "logs --since 2100-01-01T00:00:00Z logger", Lines(0)),
        shoal_only(
            f"logs --grep: {size}",
            f"logs --grep {RARE_WORD} logger",
            matches,
            floor=Floor("grep", f"grep {RARE_WORD} $IN/log", matches),
        ),
    ]


def _streams(file: str, size: str, count: int) -> list[Row | Cycle]:
    source = f"dd if=/in/{file} bs=131072"
    reader, received = sink(count)
    return [
        compare(f"exec: {size} out", f"exec box {source}", Bytes(count)),
        compare(f"exec -i: {size} in", f"exec -i box {reader}", received, stdin=f"$IN/{file}"),
        compare(f"run -i: {size} in", f"run --rm -i busybox {reader}", received, stdin=f"$IN/{file}"),
        compare(
            f"run: {size} out, without a log", f"run --rm --log-driver none {_MOUNT} busybox {source}", Bytes(count)
        ),
        Cycle(
            Step(f"docker create --name sink -i busybox {reader}; docker start sink"),
            compare(f"attach: {size} in", "attach sink", received, stdin=f"$IN/{file}"),
            Step("docker rm -f sink"),
        ),
    ]
