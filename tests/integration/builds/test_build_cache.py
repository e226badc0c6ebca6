"""Tests the build cache (hits, misses, persistence, import from images, pruning) and concurrent builds."""

import io
import json
import os
import subprocess
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.harness.builds import BuildClient, Files
from tests.harness.daemon import Daemon
from tests.harness.wait import until


@pytest.fixture(scope="module")
def builds(shoald: Daemon) -> Iterator[BuildClient]:
    client = BuildClient(shoald)
    yield client
    client.close()


def test_cached_rebuild_produces_the_same_image(builds: BuildClient) -> None:
    text = "FROM busybox\nARG a\nCOPY f /f\nRUN cat /f && date > /d\nWORKDIR /w\nENV x=1\n"
    first, second = (builds.build(text, {"f": b"1"}) for _ in range(2))
    assert (first.cached, second.cached) == (0, 5)
    assert first.id == second.id
    assert builds.build(text, {"f": b"1"}, nocache=True).cached == 0


@pytest.mark.parametrize(
    ("files", "options", "hits"),
    [
        ({"f": b"1", "unused": b"2"}, {}, 4),
        ({"f": b"2"}, {}, 0),
        ({"f": b"1"}, {"modes": {"f": 0o700}}, 0),
        ({"f": b"1"}, {"buildargs": {"late": "1"}}, 3),
        ({"f": b"1"}, {"buildargs": {"http_proxy": "x"}}, 4),
        ({"f": b"1"}, {"network_mode": "none"}, 1),
    ],
)
def test_cache_key_depends_only_on_relevant_inputs(
    builds: BuildClient, files: Files, options: dict[str, object], hits: int
) -> None:
    text = "FROM busybox\nCOPY f /counts\nRUN cat /counts\nARG late\nRUN echo $late\n"
    builds.build(text, {"f": b"1"})
    assert builds.build(text, files, **options).cached == hits


def test_cache_key_ignores_order_of_labels_and_hosts(builds: BuildClient) -> None:
    """Go clients send them in random order."""
    text = "FROM busybox\nRUN cat /etc/hosts > /hosts\n"
    pairs = {"one": "198.51.100.1", "two": "198.51.100.2", "three": "198.51.100.3"}
    reordered = dict(reversed(pairs.items()))
    first, second = (builds.build(text, labels=mapping, extra_hosts=mapping) for mapping in (pairs, reordered))
    assert (first.id, second.cached) == (second.id, 2)


def test_cache_key_ignores_mtimes(builds: BuildClient, shoald: Daemon) -> None:
    path = shoald.directory / "times.tar"
    responses = []
    for mtime in (1, 2_000_000_000):
        with tarfile.open(path, "w") as tar:
            for name, data in (("Dockerfile", b"FROM busybox\nCOPY f /times\n"), ("f", b"x")):
                info = tarfile.TarInfo(name)
                info.size, info.mtime = len(data), mtime
                tar.addfile(info, io.BytesIO(data))
        responses.append(shoald.curl("/build", "-X", "POST", "--data-binary", f"@{path}"))
    assert [response.count("Using cache") for response in responses] == [0, 1]


def test_files_from_other_stages_are_keyed_by_content(builds: BuildClient) -> None:
    text = """FROM busybox AS a
COPY f /unrelated
RUN echo same > /out
FROM busybox
COPY --from=a /out /out
RUN --mount=from=a,source=/out,target=/in cat /in
"""
    builds.build(text, {"f": b"1"})
    assert builds.build(text, {"f": b"2"}).cached == 2


def test_cache_survives_daemon_restart_and_crash(builds: BuildClient, shoald: Daemon) -> None:
    text = "FROM busybox\nRUN echo long > /long\nRUN cat /long\nRUN false\n"
    builds.build_error(text)
    shoald.stop()
    shoald.start()
    assert sum("Using cache" in str(message) for message in builds.messages(text)) == 2
    shoald.kill()
    shoald.start()
    assert sum("Using cache" in str(message) for message in builds.messages(text)) == 2


def test_damaged_record_is_a_cache_miss(builds: BuildClient, shoald: Daemon) -> None:
    text = "FROM busybox\nRUN echo torn > /torn\nRUN cat /torn\n"
    builds.build_error(text + "RUN false\n")
    shoald.stop()
    rows = {
        path: json.loads(path.read_bytes()) for path in (shoald.root / "build" / "snapshots").glob("*/snapshot.json")
    }
    path = next(path for path, row in rows.items() if "echo torn" in row["description"])
    path.unlink()
    shoald.start()
    built = builds.build(text)
    assert built.cached == 0
    assert builds.run(built, "cat /torn") == "torn\n"


def test_cache_from_an_image(builds: BuildClient, shoald: Daemon) -> None:
    text = "FROM busybox\nENV a=1\nCOPY f /from\nRUN date > /from-date\nRUN cat /from\n"
    before = builds.run(builds.build(text, {"f": b"1"}, tag="cached:1"), "cat /from-date")
    archive = shoald.directory / "cached.tar"
    shoald.docker("save", "-o", str(archive), "cached:1")
    shoald.docker("rmi", "cached:1")
    shoald.curl("/build/prune?all=1", "-X", "POST")
    assert builds.cache() == []
    shoald.docker("load", "-i", str(archive))
    rebuilt = builds.build(text, {"f": b"1"}, cache_from=["cached:1", "nowhere.invalid/none:1"])
    assert rebuilt.cached == 4
    # only the named source is used
    assert builds.build(text, {"f": b"1"}, cache_from=["nowhere.invalid/none:1"]).cached == 0
    assert builds.run(rebuilt, "cat /from-date") == before
    assert builds.build(text, {"f": b"2"}, cache_from=["cached:1"]).cached == 1  # ENV


def test_pruning(builds: BuildClient, shoald: Daemon) -> None:
    kept = builds.build("FROM busybox\nRUN echo image > /image\n", tag="kept:1")
    big = "RUN dd if=/dev/zero of=/big bs=1M count=3 2>/dev/null"
    builds.build_error(f"FROM busybox\n{big}\nRUN --mount=type=cache,target=/c echo x > /c/x\nRUN false\n")
    until(lambda: any(row["Size"] >= 3 << 20 for row in builds.cache()), "the cache reports its sizes")
    shared = {row["ID"] for row in builds.cache() if row["Shared"]}
    old = "/build/prune?filters=" + quote('{"until": ["24h"]}')
    assert json.loads(shoald.curl(old, "-X", "POST")) == {"CachesDeleted": None, "SpaceReclaimed": 0}
    response = json.loads(shoald.curl("/build/prune", "-X", "POST"))
    assert response["SpaceReclaimed"] >= 3 << 20
    assert {row["ID"] for row in builds.cache()} == shared
    assert builds.build("FROM busybox\nRUN echo image > /image\n").cached == 1
    builds.build_error("FROM busybox\nRUN echo y > /y\nRUN false\n")
    assert "Deleted Caches:" in shoald.shoal("system", "prune", "-f").stdout
    assert {row["Shared"] for row in builds.cache()} == {True}
    shoald.curl("/build/prune?all=1", "-X", "POST")
    assert builds.cache() == []
    assert builds.run(kept, "cat /image") == "image\n"
    assert list((shoald.root / "build" / "snapshots").iterdir()) == []


def test_cached_layers_survive_their_image(builds: BuildClient, shoald: Daemon) -> None:
    text = "FROM busybox\nRUN date +%s%N > /stays\n"
    first = builds.build(text)
    before = builds.run(first, "cat /stays")
    builds.client.images.remove(first.id)
    rebuilt = builds.build(text)
    assert rebuilt.cached == 1
    assert builds.run(rebuilt, "cat /stays") == before


def test_independent_stages_run_concurrently(builds: BuildClient) -> None:
    """Each stage waits for the other's marker file in a cache mount."""
    wait = "for i in $(seq 900); do [ -e /c/{other} ] && exit 0; sleep 0.1; done; exit 1"
    run = "RUN --mount=type=cache,id=side,target=/c touch /c/{me} && touch /{me} && " + wait
    text = "\n".join([
        "FROM busybox AS a", run.format(me="a", other="b"),
        "FROM busybox AS b", run.format(me="b", other="a"),
        "FROM busybox", "COPY --from=a /a /", "COPY --from=b /b /",
    ])  # fmt: skip
    built = builds.build(text)
    numbers = [
        int(line.split("/")[0].removeprefix("Step ")) for line in built.text.splitlines() if line.startswith("Step ")
    ]
    assert numbers == list(range(1, 8))


def test_failing_stage_cancels_the_others(builds: BuildClient) -> None:
    text = "FROM busybox AS a\nRUN sleep 1000\nFROM busybox\nRUN exit 4\nCOPY --from=a /x /x\n"
    assert builds.build_error(text)["code"] == 4


def test_step_shared_by_concurrent_builds_runs_once(builds: BuildClient) -> None:
    text = "FROM busybox\nRUN --mount=type=cache,id=once,target=/c echo x >> /c/n && sleep 1 && cp /c/n /n\n"
    with ThreadPoolExecutor(5) as pool:
        results = list(pool.map(lambda n: builds.build(text, labels={"n": str(n)}), range(5)))
    assert sum(result.cached for result in results) == 4
    assert {builds.run(result, "wc -l < /n") for result in results} == {"1\n"}


def test_targets_of_one_dockerfile_build_concurrently(builds: BuildClient) -> None:
    """As with compose and bake, one target finishes and moves its layers while another still builds on them."""
    text = "FROM busybox AS a\nARG n\nRUN mkdir /o && touch /o/$n\nFROM busybox AS b\nCOPY --from=a /o /o\nRUN ls /o\n"
    with ThreadPoolExecutor(3) as pool:
        for n in range(12):
            args = {"n": str(n)}
            jobs = [pool.submit(builds.build, text, buildargs=args, target=target) for target in ("a", "b", "b")]
            assert all(job.result().id for job in jobs)


def test_locked_and_private_cache_mounts_are_exclusive(builds: BuildClient) -> None:
    text = "FROM busybox\nARG n\nRUN --mount=type=cache,id={0},sharing={0},target=/c mkdir /c/busy && sleep 0.3 && rmdir /c/busy\n"
    with ThreadPoolExecutor(6) as pool:
        jobs = [(sharing, str(n)) for sharing in ("locked", "private") for n in range(3)]
        list(pool.map(lambda job: builds.build(text.format(job[0]), buildargs={"n": job[1]}), jobs))


def test_docker_cli_builds_with_classic_builder(builds: BuildClient, shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM busybox\nCOPY . /c\nRUN ls -A /c\n")
    (tmp_path / "in").write_text("x")
    (tmp_path / "out").write_text("x")
    (tmp_path / ".dockerignore").write_text("out\nDockerfile\n")
    id_file = tmp_path.parent / "id"
    command = [
        "docker",
        "-H",
        shoald.url,
        "build",
        "-t",
        "cli:1",
        "--iidfile",
        str(id_file),
        "--label",
        "a=b",
        str(tmp_path),
    ]
    environment = {**os.environ, "DOCKER_BUILDKIT": "0"}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=True, timeout=60)
    assert ".dockerignore\nin\n" in result.stdout
    assert "Successfully tagged cli:1" in result.stdout
    assert id_file.read_text() == builds.client.api.inspect_image("cli:1")["Id"]
    failed = subprocess.run(
        ["docker", "-H", shoald.url, "build", "-"], env=environment, capture_output=True, text=True, timeout=60,
        input="FROM busybox\nRUN exit 9\n", check=False,
    )  # fmt: skip
    assert (failed.returncode, failed.stderr.count("returned a non-zero code: 9")) == (9, 1)
