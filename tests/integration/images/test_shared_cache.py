"""Tests peer-to-peer blob sharing on five hosts: each blob is fetched from upstream once, and pulls survive the loss of any component."""

import base64
import hashlib
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from examples.lab.layout import OUTSIDE, LabError
from tests.harness.file_search import files_containing
from tests.harness.images import busybox_layer, layer
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.lab import lab as make
from tests.harness.upstream import UPSTREAM, Upstream, upstream
from tests.harness.wait import until

pytestmark = pytest.mark.long

PRIVATE_REGISTRY = f"{OUTSIDE}:5001"
CREDENTIALS = ("me", "right")
MEGABYTE = 1_000_000


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(3, 2, "--insecure-registries", OUTSIDE) as cluster_lab:
        until(lambda: all(peer_addresses(cluster_lab.host("manager1"))), "all nodes have a peer address")
        yield cluster_lab


def peer_addresses(host: Host) -> list[str]:
    """Return each node's peer address as the managers know it, or "" if it has none."""
    return [node["Description"].get("Peers", "") for node in call_host_api(host, "/nodes")]


@pytest.fixture(scope="module")
def registry(lab: ClusterLab) -> Iterator[Upstream]:
    with upstream(lab) as server:
        yield server


@pytest.fixture(scope="module")
def private(lab: ClusterLab) -> Iterator[Upstream]:
    with upstream(lab, PRIVATE_REGISTRY, account=CREDENTIALS) as server:
        yield server


@pytest.fixture(scope="module")
def verified_blobs() -> set[tuple[int, ...]]:
    """Remember verified blob files by inode, size and timestamps, so that only new or modified ones are hashed."""
    return set()


@pytest.fixture(autouse=True)
def restore_and_verify_blobs(
    lab: ClusterLab, registry: Upstream, verified_blobs: set[tuple[int, ...]]
) -> Iterator[None]:
    """Restore the lab after each test, and verify that every stored blob matches its digest."""
    yield
    restore_hosts(lab)
    registry.reset_counters()
    for host in lab.hosts:
        for blob in blob_directory(host).iterdir():
            stat = blob.stat()
            if (
                file := (stat.st_dev, stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns)
            ) not in verified_blobs:
                assert hashlib.sha256(blob.read_bytes()).hexdigest() == blob.name
                verified_blobs.add(file)


def restore_hosts(lab: ClusterLab) -> None:
    lab.heal()
    for host in lab.hosts:
        host.start()
    lab.cluster.until_ready()


@pytest.fixture
def restore_sharing(lab: ClusterLab, registry: Upstream) -> Iterator[None]:
    """Wait afterwards until all hosts share blobs again: a node can be listed as ready before it has a new session."""
    yield
    restore_hosts(lab)

    def is_fetched_once() -> bool:
        registry.push("probe:1", [random_layer("f", 1000)])
        lab.each(lambda host: pull(host, "probe:1"))
        return set(registry.fetch_counts().values()) == {1}

    until(is_fetched_once, "all hosts share blobs again", timeout=60)


def blob_directory(host: Host) -> Path:
    return host.root / "var/lib/shoal/images/blobs/sha256"


def partial_bytes(host: Host) -> int:
    """Return the total size in bytes of the host's partial blob downloads."""
    size = 0
    for part in (host.root / "var/lib/shoal/images/parts").iterdir():
        with suppress(FileNotFoundError):  # the download just finished
            size += part.stat().st_size
    return size


def random_layer(name: str, size: int) -> bytes:
    return layer({name: os.urandom(size)})


def pull(host: Host, name: str, registry: str = UPSTREAM) -> None:
    host.docker("pull", "--quiet", f"{registry}/{name}")


def has_image(host: Host, name: str) -> bool:
    return bool(call_host_api(host, "/images/json", filters={"reference": [f"{UPSTREAM}/{name}"]}))


def test_concurrent_pulls_fetch_each_blob_from_upstream_once(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("all:1", [random_layer(f"f{n}", 2 * MEGABYTE) for n in range(5)])
    lab.each(lambda host: pull(host, "all:1"))
    fetched = registry.fetch_counts()
    assert len(fetched) == 6, "five layers and the config"
    assert set(fetched.values()) == {1}
    assert len({host.docker("image", "inspect", "--format", "{{.Id}}", f"{UPSTREAM}/all:1") for host in lab.hosts}) == 1
    registry.push("more:1", [random_layer("g", MEGABYTE)])
    pull(lab.host("worker1"), "more:1")
    registry.reset_counters()
    pull(lab.host("worker2"), "more:1")
    assert not registry.fetch_counts(), "all blobs come from a peer"


def test_concurrent_pulls_succeed_after_all_hosts_remove_image(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("again:1", [random_layer(f"f{n}", MEGABYTE // 4) for n in range(5)])
    lab.each(lambda host: pull(host, "again:1"))
    lab.each(lambda host: host.docker("rmi", f"{UPSTREAM}/again:1"))
    lab.each(lambda host: pull(host, "again:1"))
    assert all(has_image(host, "again:1") for host in lab.hosts)


@pytest.mark.usefixtures("restore_sharing")
def test_the_chains_second_host_dies_in_the_middle(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("killed:1", [random_layer("f", 12 * MEGABYTE)])
    lab.slow("all", "all", 6_000_000)
    first, second = lab.host("worker1"), lab.host("worker2")
    chain = [first, second, *lab.managers]
    pulls = []
    for host in chain:
        pulls.append(start_background_pull(host, "killed:1"))
        until(lambda host=host: partial_bytes(host) or has_image(host, "killed:1"), "the download has started")  # type: ignore[misc]
    until(lambda: partial_bytes(second) > MEGABYTE, "the second host has a partial blob")
    assert partial_bytes(second) < 12 * MEGABYTE
    second.kill()
    lab.slow("all", "all", 24_000_000)
    for host in (first, *lab.managers):
        until(lambda host=host: has_image(host, "killed:1"), f"{host.name} has the image", timeout=60)  # type: ignore[misc]
    assert set(registry.fetch_counts().values()) == {1}
    for process in pulls:
        process.wait(10)
    second.start()
    lab.cluster.until_ready()
    until(lambda: not pull_error(second, "killed:1"), "a new pull succeeds")
    assert set(registry.fetch_counts().values()) == {1}, "the partial download and the peers provide all data"


@pytest.mark.usefixtures("restore_sharing")
def test_the_leader_dies_while_all_hosts_pull(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("leaderless:1", [random_layer(f"f{n}", 3 * MEGABYTE) for n in range(6)])
    leader = lab.cluster.leader()  # this query can time out once the downloads saturate the links
    lab.slow("all", "all", 24_000_000)
    with ThreadPoolExecutor(len(lab.hosts)) as pool:
        pulls = [pool.submit(pull, host, "leaderless:1") for host in lab.hosts]
        until(lambda: sum(map(partial_bytes, lab.hosts)) > 6 * MEGABYTE, "the downloads are in progress")
        leader.kill_daemon("manager")
        for future in pulls:
            future.result()
    fetch_counts = registry.fetch_counts().values()
    assert max(fetch_counts) <= len(lab.hosts), "no host fetches a blob twice"
    assert sum(fetch_counts) < len(fetch_counts) * len(lab.hosts), (
        "only hosts that found no leader in time fetch a blob again"
    )


@pytest.mark.usefixtures("restore_sharing")
def test_a_daemon_killed_in_the_middle_goes_on_where_it_was(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("again:1", [random_layer("f", 12 * MEGABYTE)])
    lab.slow("all", "all", 24_000_000)
    pull(lab.host("manager1"), "again:1")
    host = lab.host("worker1")
    process = start_background_pull(host, "again:1")
    until(lambda: partial_bytes(host) > MEGABYTE, "the host has a partial blob")
    host.kill_daemon()
    process.wait(10)
    host.start()
    lab.heal()
    until(lambda: not pull_error(host, "again:1"), "a new pull succeeds")
    assert partial_bytes(host) == 0


def test_pull_by_digest_uses_peers_when_upstream_is_down(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("cut:1", [random_layer("f", MEGABYTE)])
    digest = registry.digest("cut:1")
    pull(lab.host("worker1"), "cut:1")
    registry.stop()
    try:
        until(lambda: not pull_error(lab.host("worker2"), f"cut@{digest}"), "the image is pulled from a peer")
        with pytest.raises(LabError, match="is unreachable"):
            pull(lab.host("worker2"), "cut:1")
    finally:
        registry.start()


@pytest.mark.usefixtures("restore_sharing")
def test_another_leader_hears_anew_who_holds_what(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("led:1", [random_layer("f", MEGABYTE)])
    pull(lab.host("worker1"), "led:1")
    registry.reset_counters()
    old_leader = lab.cluster.leader()
    old_leader.kill_daemon("manager")
    lab.cluster.until(lambda: lab.cluster.leader() != old_leader, "another manager is the leader")
    blob = blob_directory(lab.host("worker1")) / registry.digest("led:1").removeprefix("sha256:")
    assert blob.exists()

    def can_pull_from_peer() -> bool:
        """Return whether a node can pull the image from a peer while the upstream is stopped."""
        registry.stop()
        try:
            return not pull_error(lab.host("worker2"), f"led@sha256:{blob.name}")
        finally:
            registry.start()

    until(can_pull_from_peer, "the new leader has the blob inventory")


def test_private_blobs_are_shared_only_after_upstream_authorization(
    lab: ClusterLab, private: Upstream, tmp_path: Path
) -> None:
    private.push("secret:1", [random_layer("f", MEGABYTE)])
    digest = private.digest("secret:1")
    first, other = lab.host("worker1"), lab.host("worker2")
    log_in(first, tmp_path)
    first.docker("--config", str(tmp_path), "pull", "--quiet", f"{PRIVATE_REGISTRY}/secret:1")
    private.reset_counters()
    for name in ("secret:1", f"secret@{digest}"):
        with pytest.raises(LabError, match="pull access denied"):
            pull(other, name, PRIVATE_REGISTRY)
    assert not list(part_files(other))
    other.docker("--config", str(tmp_path), "pull", "--quiet", f"{PRIVATE_REGISTRY}/secret:1")
    assert not private.fetch_counts(), "the registry only authorizes the pull, and the data comes from a peer"


def test_service_runs_private_image_with_forwarded_credentials(
    lab: ClusterLab, private: Upstream, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    private.push("app:1", [busybox_layer(), random_layer("one", 1000)])
    first, cluster = private.digest("app:1"), lab.cluster
    manager = lab.host("manager1")
    log_in(manager, tmp_path)
    create = ["service", "create", "--detach", "--name", "app", "--replicas", "2", "--constraint", "node.role==worker"]
    create += ["--stop-grace-period", "100ms", "--update-parallelism", "0"]
    manager.docker(
        "--config", str(tmp_path), *create, "--with-registry-auth", f"{PRIVATE_REGISTRY}/app:1", "sleep", "100000"
    )
    cluster.until_running("app", 2)
    private.push("app:1", [busybox_layer(), random_layer("two", 1000)])
    assert private.digest("app:1") != first
    manager.docker("service", "update", "--detach", "--constraint-rm", "node.role==worker", "--replicas", "5", "app")
    cluster.until_running("app", 5)
    images = manager.docker("service", "ps", "--format", "{{.Image}}", "--no-trunc", "app").split()
    assert {image.partition("@")[2] for image in images} == {first}
    assert "ccount" not in manager.docker("service", "inspect", "app")
    header = base64.b64encode(f"{CREDENTIALS[0]}:{CREDENTIALS[1]}".encode())
    for host in lab.hosts:
        root = host.root / "var/lib/shoal"
        assert not files_containing(root, header, f'"{CREDENTIALS[1]}"'.encode(), without=("layers", "rootfs"))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    manager.shoal(
        "service", "update", "--with-registry-auth", "--image", f"{PRIVATE_REGISTRY}/app:1", "--detach", "app"
    )
    cluster.until(
        lambda: set(running_images(manager)) == {private.digest("app:1")}, "all tasks run the tag's current digest"
    )
    manager.docker("service", "rm", "app")


@pytest.mark.usefixtures("restore_sharing")
def test_without_managers_a_node_pulls_from_the_upstream(lab: ClusterLab, registry: Upstream) -> None:
    registry.push("lonely:1", [random_layer("f", MEGABYTE)])
    pull(lab.host("worker1"), "lonely:1")
    registry.reset_counters()
    lab.cut("managers", "workers")
    pull(lab.host("worker2"), "lonely:1")
    assert set(registry.fetch_counts().values()) == {1}


def running_images(host: Host) -> list[str]:
    rows = host.docker(
        "service", "ps", "--format", "{{.Image}}", "--no-trunc", "--filter", "desired-state=running", "app"
    )
    return [image.partition("@")[2] for image in rows.split()]


def log_in(host: Host, config_dir: Path) -> None:
    host.docker(
        "--config",
        str(config_dir),
        "login",
        "--username",
        CREDENTIALS[0],
        "--password-stdin",
        PRIVATE_REGISTRY,
        stdin=CREDENTIALS[1],
    )


def part_files(host: Host) -> Iterator[Path]:
    return (host.root / "var/lib/shoal/images/parts").iterdir()


def pull_error(host: Host, name: str) -> str:
    try:
        pull(host, name)
    except LabError as error:
        return str(error)
    return ""


def start_background_pull(host: Host, name: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        ["docker", "-H", host.url, "pull", "--quiet", f"{UPSTREAM}/{name}"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
