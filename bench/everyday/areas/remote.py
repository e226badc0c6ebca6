"""Times commands through a context with mutual TLS, over loopback. Shoal's context is an admin user's."""

from __future__ import annotations

import subprocess
from pathlib import Path
from random import Random

from bench.everyday.areas.common import INIT_SWARM, SLEEP, prints, sink
from bench.everyday.checks import ANY, Bytes, Check, Contains, Lines
from bench.everyday.inputs import MB, access_log, random_bytes
from bench.everyday.table import SHOAL_COLUMNS, Area, Column, Cycle, Row, Sizes, Step, compare, shoal_only, shoal_step

_DOCKERD_FLAGS = (
    "--host=tcp://127.0.0.1:2376",
    "--tlsverify",
    "--tlscacert=$IN/tls/cert.pem",
    "--tlscert=$IN/tls/cert.pem",
    "--tlskey=$IN/tls/key.pem",
)
_DOCKER_ENDPOINT = "host=tcp://127.0.0.1:2376,ca=$IN/tls/cert.pem,cert=$IN/tls/cert.pem,key=$IN/tls/key.pem"
_CREATE_USER = (
    "shoal cluster api enable; shoal user create admin --role admin; $CLIENT context import remote admin.dockercontext"
)


def area(sizes: Sizes) -> Area:
    lines = sizes(100_000)
    megabytes = sizes(100)
    return Area(
        "remote",
        [
            Step(f"docker context create remote --docker {_DOCKER_ENDPOINT}", [Column.DOCKER]),
            Step(INIT_SWARM.script, SHOAL_COLUMNS),
            Step(_CREATE_USER, SHOAL_COLUMNS),
            Step(f"docker run -d --name box -v $IN:/in:ro {SLEEP}"),
            Step("docker run -d --name logger -v $IN:/in:ro busybox cat /in/log; docker wait logger"),
            _over_tls("version", "version", Contains("Server")),
            _over_tls("ps", "ps", Lines(2)),
            _over_tls("exec true", "exec box true", Lines(0)),
            _over_tls("run --rm", "run --rm busybox echo done", Contains("^done$")),
            _over_tls(f"logs: {lines:,} lines", "logs logger", Lines(lines)),
            *_streams("small", "1 kB", 1000),
            *_streams("large", f"{megabytes} MB", megabytes * MB),
            Cycle(
                shoal_only("context import", "context import other admin.dockercontext", Contains("other")),
                shoal_step("shoal context rm other"),
            ),
        ],
        {
            "tls": _write_certificate,
            "log": access_log(lines),
            "small": random_bytes(1000),
            "large": random_bytes(megabytes * MB),
        },
        dockerd_flags=_DOCKERD_FLAGS,
    )


def _write_certificate(path: Path, _: Random) -> None:
    """Write one self-signed certificate that serves as Docker's CA, server and client."""
    path.mkdir()
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem"
    names = "-subj /CN=bench -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*command.split(), *names.split()], cwd=path, check=True, capture_output=True)


def _over_tls(name: str, arguments: str, check: Check, *, stdin: str = "", verify: str = "") -> Row:
    return compare(f"{name}, over TLS", f"--context remote {arguments}", check, stdin=stdin, verify=verify)


def _streams(file: str, size: str, count: int) -> list[Row]:
    reader, received = sink(count)
    is_copied = prints(f"docker exec box stat -c %s /tmp/{file}", count)
    return [
        _over_tls(f"exec: {size} out", f"exec box dd if=/in/{file} bs=131072", Bytes(count)),
        _over_tls(f"exec -i: {size} in", f"exec -i box {reader}", received, stdin=f"$IN/{file}"),
        _over_tls(f"cp in: {size}", f"cp $IN/{file} box:/tmp", ANY, verify=is_copied),
        _over_tls(f"cp out: {size}", f"cp box:/in/{file} -", Bytes(count, 20_000)),
    ]
