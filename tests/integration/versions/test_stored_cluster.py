"""The current code opens a two-node cluster that each release stored, and every feature's data is intact and usable.

tests/data/make_cluster.py wrote the fixture. The daemons' clocks are set to just after that moment, so certificates, tokens,
schedules and retention behave the same on any date. Each test changes only objects that no other test reads.
"""

import http.client
import json
import socket
import ssl
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest
from cryptography import x509

from common.identity.file import NodeIdentityFile
from common.protocol import cluster_backup
from examples.lab.host import SOCKET, Host
from examples.lab.layout import LabError
from manager.log_backend import raft_log_encryption_keys
from manager.store import codec
from manager.store.raft.core import RaftEntryKind, RaftMemberConfig
from manager.store.raft.storage import RaftStorage
from manager.store.raft.waiters import strip_proposal_header
from tests.data import make_cluster
from tests.data.make_cluster import CLUSTER_API, ROOT, UPSTREAM, UpstreamServer
from tests.harness.images import busybox_archive
from tests.harness.lab import call_host_api, service_containers
from tests.harness.machine import run, run_in_netns
from tests.harness.release import VersionedLab
from tests.harness.services import SLEEP
from tests.harness.skips import skip_inapplicable
from tests.harness.stored_clusters import RELEASES, Recording, boot_hosts, read_recording, read_task_file

pytestmark = pytest.mark.slow

RECORD_KINDS = {
    *("Cluster", "Node", "Service", "Task", "Network", "Volume", "Secret", "Config"),
    *("Stack", "User", "Receiver", "WebCertificate", "VolumeHome", "BackupTarget", "RegistryAccount"),
    *("RegistryTag", "RegistryManifest", "RegistryBlob", "RegistryContent"),
}

# Response fields that describe the present, which a restart changes, by the start of the request's path.
VOLATILE_FIELDS = {
    "": {"Version", "UpdatedAt"},
    "/containers/restarting": {"Pid", "StartedAt", "FinishedAt", "EndpointID"},
    "/networks": {"Containers", "Peers", "Status"},
    "/nodes": {"Description", "Message"},  # each node reports them again, from the machine that runs the test
    # The autoscaler clears its error once the node reports usage, and the canary loop rewrites its status message.
    "/services": {"AskedAt", "Scaling", "Message"},
    f"{CLUSTER_API}/balance": {"UnderWay"},
    f"{CLUSTER_API}/stacks/blog": {"Trouble", "Description"},  # the explanation of the role is not stored
    f"{CLUSTER_API}/volumes": {"Size", "Taken"},
}


@pytest.fixture(scope="module", params=RELEASES)
def recording(request: pytest.FixtureRequest) -> Recording:
    return read_recording(request.param)


def has_service(recording: Recording, name: str) -> bool:
    return any(service["Spec"]["Name"] == name for service in recording.recorded["responses"]["manager1"]["/services"])


def find_differences(stored: Any, current: Any, path: str = "", ignored: frozenset[str] = frozenset()) -> list[str]:
    """List what `current` has lost or changed. It may have additional fields."""
    if isinstance(stored, dict) and isinstance(current, dict):
        pairs = [(key, value, current.get(key)) for key, value in stored.items() if key not in ignored]
    elif isinstance(stored, list) and isinstance(current, list) and len(stored) == len(current):
        pairs = [(index, *pair) for index, pair in enumerate(zip(stored, current, strict=True))]
    else:
        return [] if stored == current else [f"{path}: {stored!r} became {current!r}"]
    return [line for key, old, new in pairs for line in find_differences(old, new, f"{path}.{key}", ignored)]


def assert_matches_recording(recording: Recording, host: str, path: str, current: Any) -> None:
    ignored = frozenset().union(*(fields for prefix, fields in VOLATILE_FIELDS.items() if path.startswith(prefix)))
    stored = recording.recorded["responses"][host][path]
    if isinstance(stored, dict) and "Strict" in stored:  # whatever 0.8.0 stored
        stored = {**stored, "Strict": True}
    if path in ("/services", "/secrets", "/configs", "/nodes"):  # in no particular order
        stored, current = ({item["ID"]: item for item in items} for items in (stored, current))
    elif path == f"{CLUSTER_API}/volumes":  # the removals that were pending may be done
        stored, current = ({item["Name"]: item for item in items if item["Home"]} for items in (stored, current))
    differences = find_differences(stored, current, path, ignored)
    assert not differences, "\n".join(differences)


def read_backup_snapshot(recording: Recording) -> bytes:
    return cluster_backup.unpack_backup(
        cluster_backup.decrypt_backup((recording.directory / "backup").read_bytes(), make_cluster.PASSPHRASE.encode())
    ).state


@pytest.fixture(params=["log", "snapshot", "backup"])
def source(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def records(recording: Recording, source: str, tmp_path: Path) -> list[tuple[str, Any, Any]]:
    """The kind of each stored record, its stored MessagePack value, and the object that the current code decodes."""
    with tarfile.open(recording.directory / "manager1.tar.xz") as files:
        for member in files:
            if member.isfile() and member.name.startswith(("./raft/", "./swarm/")):
                (tmp_path / member.name).parent.mkdir(parents=True, exist_ok=True)
                (tmp_path / member.name).write_bytes(files.extractfile(member).read())
    with closing(
        RaftStorage(tmp_path / "raft", raft_log_encryption_keys(NodeIdentityFile(tmp_path).load()))
    ) as storage:
        storage.lock_directory()
        stored = storage.load(RaftMemberConfig())
    if source == "log":
        return [
            (kind, value, edit.object)
            for data in (
                strip_proposal_header(entry.data) for entry in stored.entries if entry.kind == RaftEntryKind.DATA
            )
            for (kind, _, _, value), edit in zip(
                msgspec.msgpack.decode(data)[1], codec.decode_transaction(data).edits, strict=True
            )
            if value is not None
        ]
    snapshot = stored.snapshot.data if source == "snapshot" else read_backup_snapshot(recording)
    pairs = zip(msgspec.msgpack.decode(snapshot)[1], codec.decode_snapshot(snapshot).objects, strict=True)
    return [(kind, value, decoded) for (kind, value), (decoded, _) in pairs]


def test_fixture_has_every_record_kind_of_the_release(
    recording: Recording, source: str, records: list[tuple[str, Any, Any]]
) -> None:
    expected = RECORD_KINDS if recording.is_development_build else {*RECORD_KINDS, "SlotPin"}
    if has_service(recording, "wiki_web") and source != "log":
        expected = {*expected, "Variables"}
    assert {kind for kind, _, _ in records} == expected


def test_records_are_decoded_without_loss(records: list[tuple[str, Any, Any]]) -> None:
    for kind, value, decoded in records:
        assert find_differences(value, msgspec.msgpack.decode(msgspec.msgpack.encode(decoded)), kind) == []


def test_fixture_has_every_kind_of_file(recording: Recording) -> None:
    files = list_stored_files(recording)
    patterns = [
        *("format.json", "audit.log", "swarm/identity.json", "raft/birth", "raft/wal/*", "raft/snapshots/*", "usage/*"),
        *("images/blobs/sha256/*", "images/records/*", "images/tags.json", "images/parts/*", "images/leases/*"),
        *("layers/*/layer.json", "rootfs/*/rootfs.json", "containers/*/container.json", "containers/*/state.json"),
        *("build/snapshots/*/snapshot.json", "build/caches/*/cache.json", "registry/held/*", "web/*"),
        *("volumes/*/volume.json", "volumes/*/home.json", "volumes/*/lists/*", "volumes/.copies/*/copy.json"),
        *("backups/targets.json", "backups/begun.json", "backups/plans.json", "backups/repositories/*/snapshots/*"),
        *("networks/*.json", "networks/cluster/*.json", "session/assignments", "session/promises"),
    ]
    assert [pattern for pattern in patterns if not any(path.match(f"/{pattern}") for path in files)] == []


def list_stored_files(recording: Recording) -> list[Path]:
    paths = []
    for name in ("manager1", "worker1"):
        with tarfile.open(recording.directory / f"{name}.tar.xz") as files:
            paths += [Path("/", member.name) for member in files if member.isfile()]
    return paths


@dataclass
class StoredCluster:
    """The running fixture. `responses` holds the recorded requests' responses from before any test changed something."""

    lab: VersionedLab
    manager: Host
    worker: Host
    upstream: UpstreamServer
    responses: dict[tuple[str, str], Any]

    def wait_for(self, description: str, condition: Any) -> None:
        self.lab.cluster.until(condition, description, timeout=60)

    def fetch(self, url: str, *options: str) -> str:
        return self.lab.outside("curl", "-sSf", "--noproxy", "*", "--max-time", "5", *options, url)


def read_volume_file(host: Host, volume: str, name: str) -> str:
    return host.docker(
        "run", "--rm", "--network=none", "-v", f"{volume}:/v", "base", "/file_server", "cat", f"/v/{name}"
    )


@pytest.fixture(scope="module")
def stored(recording: Recording, tmp_path_factory: pytest.TempPathFactory) -> Iterator[StoredCluster]:
    directory = tmp_path_factory.mktemp("upstream")
    run("tar", "-xJf", str(recording.directory / "upstream.tar.xz"), "-C", str(directory))
    with (
        boot_hosts(recording, 1, "--hosts", f"unix://{SOCKET}", "--hosts", "tcp://0.0.0.0:2376") as lab,
        make_cluster.serve_upstream(lab, directory) as upstream,
    ):
        for host in lab.hosts:
            files = (recording.directory / f"{host.name}.tar.xz").read_bytes()
            subprocess.run(host.command(*make_cluster.TAR, "-C", ROOT, "-xJ"), input=files, check=True)
            host.start()
        lab.cluster.until_ready()
        for service, replicas in (
            ("api", 2),
            ("canary", 2),
            ("scaled", 1),
            ("shop_db", 1),
            ("shop_web", 1),
            ("late_web", 1),
        ):
            lab.cluster.until(
                lambda service=service, replicas=replicas: (
                    sum(len(service_containers(host, service)) for host in lab.hosts) == replicas
                ),
                f"the tasks of {service} start again",
            )
            lab.cluster.until_running(service, replicas)
        responses = {
            (host.name, path): call_host_api(host, path)
            for host in lab.hosts
            for path in recording.recorded["responses"][host.name]
        }
        yield StoredCluster(lab, *lab.hosts, upstream, responses)


def test_api_returns_what_the_release_returned(recording: Recording, stored: StoredCluster) -> None:
    assert stored.responses
    for (host, path), response in stored.responses.items():
        assert_matches_recording(recording, host, path, response)


def test_containers_keep_their_files_logs_and_exit_codes(stored: StoredCluster) -> None:
    host = stored.manager
    assert stored.fetch(f"http://{host.ip}:8088/written") == "in the writable layer"
    assert stored.fetch(f"http://{host.ip}:8088/data/seed") == "from the image\n"
    assert host.docker("logs", "restarting") == "serving\n" * 2
    assert host.docker("logs", "exited") == "serving\n"
    assert host.docker("wait", "exited") == "137\n"


def test_build_uses_the_cache_mount_and_the_steps_that_are_not_outdated(
    recording: Recording, stored: StoredCluster
) -> None:
    reader = 'FROM base\nRUN --mount=type=cache,target=/cache ["/file_server", "cat", "/cache/entry"]'
    assert "cached by the release" in make_cluster.build_image(stored.manager, "reader", reader)

    output = make_cluster.build_image(stored.manager, "rebuilt", make_cluster.DOCKERFILE)
    if recording.has_outdated_cache:
        assert "Using cache" not in output
    else:
        assert output.count("Using cache") >= 2  # COPY and RUN


def test_registry_serves_a_stored_image_to_another_node(recording: Recording, stored: StoredCluster) -> None:
    stored.worker.docker("pull", "localhost:5000/built:2")
    pulled = call_host_api(stored.worker, "/images/localhost:5000/built:2/json")
    assert pulled["Id"] == recording.recorded["responses"]["manager1"]["/images/committed/json"]["Id"]


def test_interrupted_pull_keeps_its_complete_layer(recording: Recording, stored: StoredCluster) -> None:
    (stored.upstream.directory / recording.recorded["interrupted_layers"][0].lstrip("/")).unlink()
    assert "Downloaded newer image" in make_cluster.pull_upstream_image(stored.manager, "interrupted")


def test_service_pulls_a_private_image_with_the_stored_credentials(stored: StoredCluster) -> None:
    create = ("service", "create", "--detach", "--no-resolve-image", "--constraint", "node.role==worker")
    stored.manager.docker(*create, "--name", "private", f"{UPSTREAM}/private:1")
    stored.lab.cluster.until_running("private", 1)
    assert read_task_file(stored.worker, "private", "/private") == "private"


def test_service_has_its_secret_config_and_published_port(stored: StoredCluster) -> None:
    for host in stored.lab.hosts:
        assert read_task_file(host, "api", "/run/secrets/password") == "hunter2"
        assert read_task_file(host, "api", "/settings") == "service=api"
        stored.wait_for(
            "ingress works", lambda host=host: stored.fetch(f"http://{host.ip}:8089/note") == "from the context\n"
        )


def test_canary_update_can_be_approved(stored: StoredCluster) -> None:
    def list_versions() -> list[str]:
        tasks = call_host_api(stored.manager, "/tasks", filters={"service": ["canary"], "desired-state": ["running"]})
        return sorted(variable for task in tasks for variable in task["Spec"]["ContainerSpec"]["Env"])

    assert list_versions() == ["VERSION=1", "VERSION=2"]
    stored.manager.shoal("service", "approve", "--detach", "canary")
    stored.wait_for("the update continues", lambda: list_versions() == ["VERSION=2"] * 2)


def test_stopped_service_stays_stopped_until_started(stored: StoredCluster) -> None:
    assert service_containers(stored.manager, "stopped") == []
    stored.manager.shoal("start", "stopped")
    stored.lab.cluster.until_running("stopped", 1)


def test_scheduled_job_keeps_its_history_and_runs_again(stored: StoredCluster) -> None:
    assert "from the image" in stored.manager.shoal("service", "logs", "--run", "1", "scheduled")
    assert "from the image" in stored.manager.shoal("service", "run", "scheduled")
    history = stored.manager.shoal("service", "history", "--format", "{{.Run}} {{.State}}", "scheduled")
    assert sorted(history.splitlines()) == ["1 complete", "2 complete"]


def test_stack_rolls_back_to_a_stored_revision(stored: StoredCluster) -> None:
    def read_contents() -> list[str]:
        files = ("/run/secrets/key", "/page")
        return [read_task_file(stored.manager, "late_web", path) for path in files]

    assert read_contents() == ["key 2", "page 2"]
    stored.manager.shoal("stack", "rollback", "--detach", "--to", "1", "late")
    stored.wait_for("the task has the first revision's files", lambda: read_contents() == ["key 1", "page 1"])


def test_project_keeps_its_data_through_a_rollback_and_a_deploy(
    recording: Recording, stored: StoredCluster, tmp_path: Path
) -> None:
    if recording.is_development_build:
        skip_inapplicable("the release had no project volumes")

    def assert_has_page_and_data(page: str) -> None:
        stored.wait_for(
            f"the task has {page}", lambda: read_task_file(stored.manager, "site_web", "/static/page") == page
        )
        paths = ("/media/logo", "/media/upload", "/settings.ini", "/pinned/row")
        contents = [read_task_file(stored.manager, "site_web", path) for path in paths]
        assert contents == ["logo", "uploaded", "settings, edited", "pinned"]

    assert_has_page_and_data("page 2")
    assert "site_web.1" in stored.manager.shoal("service", "pins")

    stored.manager.shoal("stack", "rollback", "--detach", "--to", "1", "site")
    assert_has_page_and_data("page 1")

    make_cluster.write_site_checkout(stored.manager, tmp_path, revision=3).up()
    assert_has_page_and_data("page 3")


def skip_without_service(recording: Recording, name: str) -> None:
    if not has_service(recording, name):
        skip_inapplicable(f"the release lacked the feature that {name} uses")


def test_stored_variables_reach_the_next_deploy(recording: Recording, stored: StoredCluster, tmp_path: Path) -> None:
    skip_without_service(recording, "wiki_web")
    project = make_cluster.write_wiki_checkout(stored.manager, tmp_path)
    project.shoal("env", "set", "TITLE=third")
    project.shoal("up", "--detach")
    container = call_host_api(stored.manager, "/services/wiki_web")["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert sorted(container["Env"]) == ["PASSWORD=stored-password", "TITLE=third"]


def test_backend_behind_a_proxy_can_be_updated(recording: Recording, stored: StoredCluster, tmp_path: Path) -> None:
    skip_without_service(recording, "forum_app")
    _, objects = msgspec.msgpack.decode(read_backup_snapshot(recording))[:2]
    (recorded,) = (value for kind, value in objects if kind == "Service" and value["Spec"]["Name"] == "forum_app")
    if recording.directory.name == "cluster-4744f510":  # only 0.4.0 stored this role
        assert recorded["Policy"]["Backend"]["Frontends"]

    stored.wait_for("the proxy runs", lambda: service_containers(stored.manager, "forum_proxy"))
    proxy = service_containers(stored.manager, "forum_proxy")
    file = tmp_path / "compose.yaml"
    file.write_text(make_cluster.FORUM_COMPOSE % {"revision": 3})
    stored.manager.shoal("up", "--wait", "-p", "forum", "-f", str(file))
    assert "REVISION=3" in read_task_file(stored.manager, "forum_app", "/proc/self/environ")
    assert service_containers(stored.manager, "forum_proxy") == proxy


def test_stored_spellings_keep_their_meaning_through_every_change(recording: Recording, stored: StoredCluster) -> None:
    skip_without_service(recording, "vault_keyed")

    def fetch_page(name: str, path: str, *options: str) -> str:
        url = f"https://{name}.localhost{path}"
        return stored.manager.run("curl", "-sSf", "--noproxy", "*", "--max-time", "5", "--insecure", *options, url)

    def assert_is_protected(variable: str) -> None:
        for name in ("labeled", "keyed"):
            stored.wait_for(
                f"{name} has {variable}",
                lambda name=name: variable in read_task_file(stored.manager, f"vault_{name}", "/proc/self/environ"),
            )
            stored.wait_for(
                "the route accepts the password",
                lambda name=name: fetch_page(name, "/data/seed", "--user", make_cluster.VAULT_LOGIN),
            )
            with pytest.raises(LabError, match="401"):
                fetch_page(name, "/data/seed")
            spec = call_host_api(stored.manager, f"/services/vault_{name}")["Spec"]
            [mount] = spec["TaskTemplate"]["ContainerSpec"]["Mounts"]
            assert mount["VolumeOptions"]["Labels"]["shoal.after"] == "never"

    assert_is_protected("REVISION=2")
    stored.manager.shoal("stack", "rollback", "--detach", "--to", "1", "vault")
    assert_is_protected("REVISION=1")
    stored.manager.shoal("env", "set", "-p", "vault", "TITLE=second", "--apply")
    assert_is_protected("TITLE=second")
    update = ("service", "update", "--detach", "--no-resolve-image", "--env-add", "UPDATED=yes")
    stored.manager.shoal(*update, "vault_keyed")
    stored.manager.docker(*update, "vault_labeled")
    assert_is_protected("UPDATED=yes")


def test_imported_stack_has_its_data(recording: Recording, stored: StoredCluster) -> None:
    skip_without_service(recording, "imported_web")
    url = f"http://{stored.manager.ip}:8095/data/row"
    stored.wait_for("the imported service responds", lambda: stored.fetch(url) == "imported")


def test_followed_stack_deploys_a_new_commit(stored: StoredCluster) -> None:
    checkout = stored.upstream.directory / "blog"
    (checkout / "deploy/compose.yaml").write_text(make_cluster.BLOG_COMPOSE % 2)
    git = ("git", "-C", str(checkout), "-c", "user.name=test", "-c", "user.email=test@example.com")
    run(*git, "commit", "--quiet", "--all", "--message", "change")
    run(*git, "update-server-info")
    stored.wait_for(
        "the commit is deployed",
        lambda: (
            call_host_api(stored.manager, "/services/blog_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
            == ["COMMIT=2"]
        ),
    )


def connect_tls(stored: StoredCluster, host: Host, port: int, server_name: str, client_pem: Path | None = None) -> Any:
    """Connect without verification, because this process has the real date."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if client_pem:
        context.load_cert_chain(client_pem)
    connection = http.client.HTTPConnection(server_name)
    plain = run_in_netns(make_cluster.bridge_namespace(stored.lab), socket.socket)
    connection.sock = context.wrap_socket(plain, server_hostname=server_name)
    connection.sock.settimeout(60)
    connection.sock.connect((host.ip, port))
    return closing(connection)


def test_web_route_is_served_with_the_stored_certificate(stored: StoredCluster) -> None:
    for host in stored.lab.hosts:
        options = ("--insecure", "--resolve", f"shop.example.com:443:{host.ip}")
        url = "https://shop.example.com/page"
        stored.wait_for("the route works", lambda options=options, url=url: stored.fetch(url, *options) == "page 2")
        with connect_tls(stored, host, 443, "shop.example.com") as connection:
            certificate = x509.load_der_x509_certificate(connection.sock.getpeercert(binary_form=True))
            connection.request("GET", "/page")
            assert connection.getresponse().headers["X-Shop"] == "stored"
        assert "Pebble" in certificate.issuer.rfc4514_string()  # no ACME server runs now, so it is the stored one


def test_local_ca_is_unchanged(recording: Recording, stored: StoredCluster) -> None:
    assert stored.manager.shoal("web", "trust", "--print") == recording.recorded["local_ca"]


def test_tokens_and_client_certificate_authenticate_with_their_roles(
    recording: Recording, stored: StoredCluster, tmp_path: Path
) -> None:
    def request_status(method: str, path: str, token: str = "", client_pem: Path | None = None) -> int:
        with connect_tls(stored, stored.manager, 2376, stored.manager.name, client_pem) as connection:
            connection.request(method, path, headers={"Authorization": f"Bearer {token}"} if token else {})
            return connection.getresponse().status

    assert request_status("GET", "/services/shop_web") == 401
    for token in recording.recorded["tokens"]:
        assert request_status("GET", "/services/shop_web", token) == 200
        assert request_status("GET", "/services/api", token) == 404  # outside the user's stacks
    client_pem = tmp_path / "client.pem"
    client_pem.write_text(recording.recorded["client_pem"])
    assert request_status("GET", "/services/api", client_pem=client_pem) == 200
    assert request_status("DELETE", "/services/api", client_pem=client_pem) == 403


def test_notification_reaches_the_stored_address(stored: StoredCluster) -> None:
    call_host_api(stored.manager, f"{CLUSTER_API}/receivers/ops/test", method="POST")
    assert "/hooks/secret-path" in stored.upstream.posted_paths


@pytest.mark.parametrize("section", ["Nodes", "Services"])
def test_usage_history_has_the_stored_intervals(recording: Recording, stored: StoredCluster, section: str) -> None:
    def index_points(usage: dict[str, Any]) -> dict[tuple[str, int], list[float]]:
        return {(item["ID"], point[0]): point for item in usage[section] for point in item.get("Points") or []}

    recorded, current = (
        index_points(recording.recorded["usage"]),
        index_points(call_host_api(stored.manager, f"{CLUSTER_API}/usage/history")),
    )
    assert recorded
    assert recorded.keys() <= current.keys()


def test_audit_trail_and_audit_log_are_continued(recording: Recording, stored: StoredCluster) -> None:
    trail = make_cluster.request_stream(
        stored.manager, "GET", f"{CLUSTER_API}/audit?since=1&until={recording.recorded['time']}"
    )
    assert recording.recorded["audit"]
    assert find_differences(recording.recorded["audit"], [json.loads(line) for line in trail.splitlines()]) == []
    stored.manager.docker("tag", "base", "audited")
    log = stored.manager.root / ROOT[1:] / "audit.log"
    stored.wait_for("the request is logged", lambda: "/images/base/tag" in log.read_text())
    entries = [json.loads(line) for line in log.read_text().splitlines()]
    [old, new] = [entry for entry in entries if entry["path"].startswith("/images/") and entry["path"].endswith("/tag")]
    assert old.keys() <= new.keys()


def test_replica_is_reused_when_the_volume_moves(stored: StoredCluster) -> None:
    assert read_task_file(stored.worker, "shop_db", "/data/row") == "written before the upgrade"
    replica = stored.manager.root / ROOT[1:] / "volumes/.copies/shop_data/data/row"
    inode = replica.stat().st_ino
    call_host_api(stored.manager, f"{CLUSTER_API}/volumes/shop_data/move", method="POST", body={"Node": "manager1"})
    stored.wait_for("the task runs on the manager", lambda: service_containers(stored.manager, "shop_db"))
    assert read_task_file(stored.manager, "shop_db", "/data/row") == "written before the upgrade"
    assert (stored.manager.root / ROOT[1:] / "volumes/shop_data/_data/row").stat().st_ino == inode


def test_volume_is_restored_from_the_cluster_target(stored: StoredCluster) -> None:
    restore = ("volume", "restore", "shop_data", "--from", "spare", "--to", "restored", "--on", "manager1")
    stored.wait_for("retention releases the repository", lambda: stored.manager.shoal(*restore) is not None)
    assert read_volume_file(stored.manager, "restored", "row") == "written before the upgrade"


def test_volume_is_restored_with_the_key_that_the_node_stored(stored: StoredCluster) -> None:
    stored.worker.shoal("volume", "restore", "notes", "--from", f"{ROOT}/local-repository", "--to", "restored-notes")
    assert read_volume_file(stored.worker, "restored-notes", "note") == "saved"


def test_pending_volume_removals_are_completed(recording: Recording, stored: StoredCluster) -> None:
    assert Path("/volumes/removed-1/volume.json") in list_stored_files(recording)
    stored.wait_for("the volumes are removed", lambda: "removed-" not in stored.worker.docker("volume", "ls"))


def test_backup_is_restored_on_a_new_node(recording: Recording) -> None:
    with boot_hosts(recording, 0) as lab:
        [host] = lab.hosts
        host.start()
        passphrase = lab.folder.path / "passphrase"
        passphrase.write_text(make_cluster.PASSPHRASE)
        options = ("--advertise-addr", host.ip, "--passphrase-file", str(passphrase))
        host.shoal("cluster", "restore", *options, str(recording.directory / "backup"))
        for path in recording.recorded["backup_requests"]:
            assert_matches_recording(recording, "manager1", path, call_host_api(host, path))
        lab.load(busybox_archive())
        reader = (
            "--name",
            "reader",
            "--secret",
            "password",
            "--constraint",
            f"node.id=={call_host_api(host, '/info')['Swarm']['NodeID']}",
        )
        host.docker("service", "create", "--detach", "--no-resolve-image", *reader, "busybox", *SLEEP)
        lab.cluster.until_running("reader", 1)
        assert host.docker("exec", *service_containers(host, "reader"), "cat", "/run/secrets/password") == "hunter2"
