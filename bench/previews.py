"""Measures a preview's first deploy against an ordinary stack's and the next preview's, and what removing previews leaves behind.

Each deploy builds a new image, and has a named volume, an anonymous one and a config. In the cycles, it also mounts project paths,
which a local ordinary stack would only bind. The registry keeps a deleted blob's data for ten minutes after its push, so each of the
two disk measurements first waits for that. Runs of fewer than 100 cycles subtract those blobs instead.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path

from bench.build_clients import BuildClients, build_clients, comparison_ms
from bench.client import poll_until
from bench.daemons import IMAGE, BenchDaemon, run_shoald
from bench.figure import BenchResult, interleaved_medians
from common.previews import PREVIEWS_PATH
from worker.images.layout import ImageStorageLayout
from worker.images.registry.replicator import GRACE_PERIOD
from worker.images.retention import RetainedBlobs

ROUNDS = 9
CYCLES = 100
DEPENDENCY_SECONDS = 20
GROUP = "shop-pr"
_CONTENT_SIZE = 1 << 20
_REGISTRY_FLAGS = ("--registry", "localhost:5000")
_BOUNDED_LOGS = ("raft", "session")  # the store's log and the assignment journal, which are both compacted
_LIST_PATHS = (
    "/services",
    "/tasks",
    "/secrets",
    "/configs",
    "/containers/json?all=1",
    "/images/json?all=1",
    "/shoal/v1/cluster/stacks",
    "/shoal/v1/cluster/volumes",
    PREVIEWS_PATH,
)


def main(cycles: int = CYCLES) -> Iterator[BenchResult]:
    with build_clients() as run, run_shoald(*_REGISTRY_FLAGS) as (ours, _):
        yield _compare_first_deploys(run, ours.url)
    with build_clients() as run, run_shoald(*_REGISTRY_FLAGS) as (ours, _):
        yield _compare_pull_requests(run, ours.url)
    with build_clients() as run, run_shoald(*_REGISTRY_FLAGS) as (ours, daemon):
        yield from _measure_cycles(run, ours, daemon.root, cycles)


def _compare_first_deploys(run: BuildClients, url: str) -> BenchResult:
    _create_group(run, url)
    numbers = count(1)

    def deploy_preview() -> float:
        stack = f"{GROUP}-{next(numbers)}"
        elapsed = _deploy(run, url, stack)
        run.time_shoal(url, "preview", "rm", stack)
        return elapsed

    def deploy_ordinary() -> float:
        stack = f"plain{next(numbers)}"
        elapsed = _deploy(run, url, stack)
        run.time_shoal(url, "down", "-v", "-p", stack)
        return elapsed

    interleaved_medians(1, deploy_preview, deploy_ordinary)
    preview, ordinary = interleaved_medians(ROUNDS, deploy_preview, deploy_ordinary)
    return comparison_ms("preview_first_deploy_ms", preview, "ordinary stack", [ordinary])


def _compare_pull_requests(run: BuildClients, url: str) -> BenchResult:
    """Deploy two pull requests with default settings. They have the same dependencies, but different code."""
    _create_group(run, url)
    steps = ("COPY requirements /", f"RUN sleep {DEPENDENCY_SECONDS} && cp /requirements /installed", "COPY code /")
    (run.project_dir / "Dockerfile").write_text("\n".join(("FROM busybox", *steps)))
    (run.project_dir / "requirements").write_bytes(os.urandom(_CONTENT_SIZE))
    web = {"build": ".", "command": "httpd -f", "stop_signal": "SIGKILL"}
    (run.project_dir / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))

    def deploy(number: int) -> float:
        (run.project_dir / "code").write_text(f"change {number}")
        return run.time_shoal(url, "up", "-p", f"{GROUP}-{number}", "--wait")

    first = deploy(1)
    second = deploy(2)
    return comparison_ms("preview_second_pull_request_ms", second, "first pull request", [first])


def _measure_cycles(run: BuildClients, ours: BenchDaemon, root: Path, cycles: int) -> Iterator[BenchResult]:
    _create_group(run, ours.url)
    objects = _count_objects(ours)
    baseline = max(1, cycles // 10)
    kilobytes = {}
    for number in range(1, cycles + 1):
        stack = f"{GROUP}-{number}"
        _deploy(run, ours.url, stack, ["./static:/static:ro", "./uploads:/uploads"])
        run.time_shoal(ours.url, "preview", "rm", stack)
        if number in (baseline, cycles):
            _recreate_group(run, ours)
            if cycles >= CYCLES:
                _wait_for_registry(root)
            kilobytes[number] = _measure_disk(root) / 1000

    yield BenchResult(name="preview_objects_left", value=_count_objects(ours) - objects, unit="")
    yield BenchResult(
        name=f"preview_disk_{cycles}_cycles_kb",
        value=kilobytes[cycles],
        unit="kB",
        peer=f"{baseline} cycles",
        peer_value=kilobytes[baseline],
    )


def _create_group(run: BuildClients, url: str) -> None:
    run.time_shoal(url, "preview", "create", GROUP, "--domain", "preview.internal")


def _recreate_group(run: BuildClients, ours: BenchDaemon) -> None:
    """Delete the group's build cache, which outlasts its previews."""
    run.time_shoal(ours.url, "preview", "rm", GROUP)
    poll_until(lambda: not ours.client.get("/system/df")["BuildCache"], 60)
    _create_group(run, ours.url)


def _deploy(run: BuildClients, url: str, stack: str, mounts: Sequence[str] = ()) -> float:
    """Deploy the project with new content, and return the milliseconds that it took."""
    for name in ("app", "static", "uploads"):
        (run.project_dir / name).mkdir(exist_ok=True)
        (run.project_dir / name / "content").write_bytes(os.urandom(_CONTENT_SIZE))
    dockerfile = "FROM busybox\nCOPY content /\nRUN --mount=type=cache,target=/cache cp /content /cache\n"
    (run.project_dir / "app" / "Dockerfile").write_text(dockerfile)

    # The default monitor period of 5 seconds would hide any difference between the deploys.
    defaults = {
        "deploy": {"update_config": {"monitor": "100ms"}},
        "command": ["sh", "-c", "date | tee /data/started; exec sleep 3600"],
        "stop_signal": "SIGKILL",
    }
    services = {
        "web": {**defaults, "build": "app", "volumes": ["/data", *mounts], "configs": ["site"]},
        "db": {**defaults, "image": IMAGE, "pull_policy": "never", "volumes": ["data:/data"]},
    }
    project = {"services": services, "volumes": {"data": {}}, "configs": {"site": {"content": stack}}}
    (run.project_dir / "compose.yaml").write_text(json.dumps(project))
    return run.time_shoal(url, "up", "-p", stack, "--wait")


def _count_objects(ours: BenchDaemon) -> int:
    usage = ours.client.get("/system/df")
    networks = ours.client.get("/networks", driver=["overlay"])  # the node keeps its gateway bridge
    repositories = ours.client.get("/shoal/v1/registry/usage")["repositories"]
    lists = [*map(ours.client.get, _LIST_PATHS), networks, repositories, usage["Volumes"], usage["BuildCache"]]
    return sum(len(objects or ()) for objects in lists)


def _wait_for_registry(root: Path) -> None:
    poll_until(lambda: not os.listdir(root / "registry" / "held"), 2 * GRACE_PERIOD)
    time.sleep(5)  # the blobs are deleted after their markers


def _measure_disk(root: Path) -> int:
    """Return the bytes of the daemon's files, except for bounded logs and the blobs that the registry has yet to release."""
    retained = set(map(ImageStorageLayout(root).blob_path, RetainedBlobs(root)))
    paths = (path for path in root.rglob("*") if path.relative_to(root).parts[0] not in _BOUNDED_LOGS)
    stats = (path.lstat() for path in paths if path not in retained)
    return sum({stat.st_ino: stat.st_blocks * 512 for stat in stats}.values())
