"""Writes the fixture `cluster-COMMIT/` with real daemons of a release: `python -m tests.data.make_cluster COMMIT`.

Run it as root, after `packaging/peer`, with gcc installed and `.venv/bin` on the PATH.
It takes about five minutes, the interval at which nodes report usage.
A released fixture is never regenerated. tests/integration/versions/test_stored_cluster.py opens it with the current code.

    manager1.tar.xz, worker1.tar.xz   the nodes' data directories after a power cut
    backup                            the output of `shoal cluster backup`, encrypted with PASSPHRASE
    upstream.tar.xz                   the git repository and the external registry that the cluster uses
    recorded.json                     the time of the power cut, users' credentials, and the release's API responses

All keys and passwords in the fixture were made for it, and all addresses are loopback or lab addresses.
"""

import base64
import gzip
import hashlib
import io
import json
import random
import signal
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from examples.lab.host import REPO, Host
from examples.lab.layout import OUTSIDE
from tests.harness.api import UnixHttpConnection
from tests.harness.git_repository import GitRepository
from tests.harness.images import archive, layer
from tests.harness.lab import call_host_api
from tests.harness.machine import run_in_netns
from tests.harness.pebble import EAB_CREDENTIALS, pebble
from tests.harness.plugins import PLUGINS
from tests.harness.release import VersionedLab, booted_lab
from tests.projects.project import Project, Target

DATA = Path(__file__).resolve().parent
ROOT = "/var/lib/shoal"
CLUSTER_API = "/shoal/v1/cluster"
UPSTREAM_PORT = 8000
UPSTREAM = f"{OUTSIDE}:{UPSTREAM_PORT}"
UPSTREAM_USER, UPSTREAM_PASSWORD = "robot", "upstream-password"
PASSPHRASE = "backup-passphrase"
DAEMON_FLAGS = ["--layer-format", "files", "--insecure-registries", UPSTREAM, "--audit-log", f"{ROOT}/audit.log"]
TAR = ["tar", "--xattrs", "--xattrs-include=*", "--numeric-owner"]

DOCKERFILE = """FROM base
COPY note /note
RUN --mount=type=cache,target=/cache ["/file_server", "append", "/cache/entry", "cached by the release"]
LABEL built=yes
"""

SHOP_COMPOSE = """
services:
  db:
    image: base
    restart: always
    volumes: ["data:/data"]
    healthcheck: {test: [CMD, /file_server, cat, /data/seed], interval: 1h, start_period: 5m, start_interval: 1s}
    deploy: {placement: {constraints: [node.labels.zone != none]}}
  web:
    image: base
    restart: always
    environment: {REVISION: "%(revision)d"}
    ports: ["8080:80"]
    secrets: [key]
    configs: [{source: page, target: /page}]
    depends_on: {db: {condition: service_healthy, restart: true}}
    post_start: [{command: [/file_server, append, /started, "yes"]}]
    x-shoal:
      on_change: SIGHUP
      web: [{address: "shop.example.com:80", also: [www.shop.example.com], headers: {X-Shop: stored}, max_body: 1m}]
volumes:
  data:
    x-shoal: {copies: 1, after: %(after)s, backup: {to: spare, every: 24h, keep: {last: 3, weekly: 2}}}
secrets:
  key: {file: ./key}
configs:
  page: {content: "page %(revision)d"}
"""

LATE_COMPOSE = """
services:
  web:
    image: base
    restart: always
    volumes: ["data:/data", /pinned]
    secrets: [key]
    configs: [page]
    deploy: {placement: {constraints: [node.role == manager]}}
    x-shoal: {web: "late.example.com:80"}
volumes: {data: {}}
secrets: {key: {file: ./key}}
configs: {page: {content: "page %(revision)d"}}
"""

SITE_COMPOSE = """
services:
  web:
    image: base
    restart: always
    command: ${COMMAND:-/file_server}
    volumes: ["./static:/static:ro", "./media:/media", "./settings.ini:/settings.ini", /pinned]
    deploy: {placement: {constraints: [node.role == manager]}}
"""

WIKI_COMPOSE = """
services:
  web:
    image: base
    restart: always
    env_file: [app.env]
    environment: {TITLE: "${TITLE}"}
    deploy: {placement: {constraints: [node.role == manager]}}
"""

FORUM_COMPOSE = """
services:
  proxy:
    image: base
    restart: always
    depends_on: [app]
    deploy: {placement: {constraints: [node.role == manager]}}
    x-shoal: {web: "forum.localhost:80"}
  app:
    image: base
    restart: always
    environment: {REVISION: "%(revision)d"}
    deploy: {placement: {constraints: [node.role == manager]}}
"""

VAULT_LOGIN = "guest:open-sesame"
VAULT_USER = "guest:$2y$04$yjanPaP6dmpXOrIU5A.zve0RYdik2i/SUXXbWeirkXAe30KOv8mgG"
# Specs and revisions store these keys and labels under the names that they have here.
VAULT_COMPOSE = """
services:
  labeled:
    image: base
    restart: always
    environment: {REVISION: "%(revision)d", TITLE: "${TITLE}"}
    volumes: ["labeled:/data"]
    deploy:
      labels: {shoal.web: "labeled.localhost:80", shoal.web.users: "%(user)s"}
      placement: {constraints: [node.role == manager]}
  keyed:
    image: base
    restart: always
    environment: {REVISION: "%(revision)d", TITLE: "${TITLE}"}
    volumes: ["keyed:/data"]
    deploy: {placement: {constraints: [node.role == manager]}}
    x-shoal: {one_by_one: true, web: [{address: "keyed.localhost:80", users: ["%(user)s"]}]}
volumes:
  labeled: {labels: {shoal.copies: "1", shoal.after: never}}
  keyed: {x-shoal: {copies: 1, after: never}}
"""

IMPORTED_COMPOSE = """
services:
  web: {image: "imported:1", restart: always, ports: ["8095:80"], volumes: ["data:/data"]}
volumes: {data: {}}
"""

BLOG_COMPOSE = "services: {web: {image: base, environment: {COMMIT: '%d'}, deploy: {replicas: 0}}}"

# The API requests whose responses are recorded, by host. A backup has everything that CLUSTER_REQUESTS return.
CLUSTER_REQUESTS = [
    "/swarm",
    "/services",
    "/secrets",
    "/configs",
    "/networks/backend",
    "/networks/encrypted",
    *(
        f"{CLUSTER_API}/{name}"
        for name in ("stacks/shop", "stacks/blog", "stacks/site", "users", "receivers", "accounts")
    ),
    *(f"{CLUSTER_API}/{name}" for name in ("web/settings", "balance")),
    "/shoal/v1/registry/tags?repository=built",
]
RECORDED_REQUESTS = {
    "manager1": [
        *CLUSTER_REQUESTS,
        "/nodes",
        "/networks/local",
        "/volumes/local",
        "/volumes/scratch",
        "/containers/restarting/json",
        "/containers/exited/json",
        "/images/committed/json",
        "/images/localhost:5000/built:1/json",
        "/images/localhost:5000/built:1/history",
        "/shoal/v1/volumes/targets",
        f"{CLUSTER_API}/web",
        f"{CLUSTER_API}/volumes",
    ],
    "worker1": ["/images/base/json", "/shoal/v1/volumes/targets"],
}


class UpstreamServer(ThreadingHTTPServer):
    """Stands in for a git host, a registry and a webhook. It serves a directory to clients that send UPSTREAM_PASSWORD."""

    def __init__(self, directory: Path) -> None:
        super().__init__((OUTSIDE, UPSTREAM_PORT), partial(_UpstreamHandler, directory=str(directory)))
        self.directory = directory
        self.posted_paths: list[str] = []
        self.truncated_path = ""  # responses for this path break off halfway


class _UpstreamHandler(SimpleHTTPRequestHandler):
    server: UpstreamServer

    def send_head(self) -> Any:
        credentials = base64.b64encode(f"{UPSTREAM_USER}:{UPSTREAM_PASSWORD}".encode()).decode()
        if self.headers.get("Authorization", "").partition(" ")[2] != credentials:
            self._send_empty(401)
            return None
        body = super().send_head()
        if body and self.path == self.server.truncated_path:
            with body:
                data = body.read()
            return io.BytesIO(data[: len(data) // 2])
        return body

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.posted_paths.append(self.path)
        self._send_empty(200)

    def _send_empty(self, status: int) -> None:
        self.send_response(status)
        self.send_header("WWW-Authenticate", 'Basic realm="upstream"')
        self.send_header("Content-Length", "0")
        self.end_headers()

    def guess_type(self, path: Any) -> str:
        return "application/vnd.oci.image.manifest.v1+json" if "/manifests/" in path else "application/octet-stream"

    def log_message(self, format: str, *arguments: Any) -> None:
        pass


def bridge_namespace(lab: VersionedLab) -> Path:
    return Path(f"/proc/{lab.rack.require_init().pid}/ns/net")


@contextmanager
def serve_upstream(lab: VersionedLab, directory: Path) -> Iterator[UpstreamServer]:
    with run_in_netns(bridge_namespace(lab), lambda: UpstreamServer(directory)) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def request_stream(host: Host, method: str, path: str, body: bytes = b"", **headers: str) -> str:
    """Return the whole body of a streaming endpoint. Such an endpoint reports errors in the body."""
    with closing(UnixHttpConnection(Path(host.url.removeprefix("unix://")), timeout=300)) as connection:
        connection.request(method, path, body, headers)
        return connection.getresponse().read().decode()


def build_image(host: Host, tag: str, dockerfile: str) -> str:
    context = layer({"Dockerfile": dockerfile.encode(), "note": b"from the context\n"})
    output = request_stream(host, "POST", f"/build?t={tag}", context)
    assert "errorDetail" not in output, output
    return output


def pull_upstream_image(host: Host, repository: str) -> str:
    credentials = json.dumps({"username": UPSTREAM_USER, "password": UPSTREAM_PASSWORD})
    headers = {"X-Registry-Auth": base64.urlsafe_b64encode(credentials.encode()).decode()}
    return request_stream(host, "POST", f"/images/create?fromImage={UPSTREAM}/{repository}&tag=1", **headers)


def _publish_image(upstream: Path, repository: str, layers: list[bytes], config: Mapping[str, Any]) -> list[str]:
    """Write REPOSITORY:1 as a registry serves it, and return the URL paths of its layers."""
    directory = upstream / "v2" / repository

    def add(kind: str, media_type: str, data: bytes) -> dict[str, Any]:
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        (directory / kind).mkdir(parents=True, exist_ok=True)
        (directory / kind / digest).write_bytes(data)
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": digest, "size": len(data)}

    with tarfile.open(fileobj=io.BytesIO(archive(layers, [], config))) as image:
        config_blob = add("blobs", "config.v1+json", image.extractfile("config.json").read())
    layer_blobs = [add("blobs", "layer.v1.tar+gzip", gzip.compress(data)) for data in layers]
    manifest = json.dumps({"schemaVersion": 2, "config": config_blob, "layers": layer_blobs}).encode()
    add("manifests", "manifest.v1+json", manifest)
    (directory / "manifests/1").write_bytes(manifest)
    return [f"/v2/{repository}/blobs/{blob['digest']}" for blob in layer_blobs]


def write_site_checkout(manager: Host, directory: Path, revision: int) -> Project:
    """Write the project `site` into a directory that the nodes cannot see."""
    project = Project(Target([manager], is_local=False), "site", directory / "site", directory)
    files = {"static/page": f"page {revision}", "media/logo": "logo", "settings.ini": "settings"}
    project.write({"compose.yaml": SITE_COMPOSE, **files})
    return project


def write_wiki_checkout(manager: Host, directory: Path) -> Project:
    project = Project(Target([manager], is_local=False), "wiki", directory / "wiki", directory)
    project.write({"compose.yaml": WIKI_COMPOSE})
    return project


class FixtureWriter:
    """Uses each feature that stores data, on a manager and a worker that run the release."""

    def __init__(self, lab: VersionedLab, upstream: UpstreamServer, scratch: Path, output: Path) -> None:
        self.lab, self.cluster, self.upstream, self.scratch, self.output = lab, lab.cluster, upstream, scratch, output
        self.manager, self.worker = lab.hosts
        self.recorded: dict[str, Any] = {"backup_requests": CLUSTER_REQUESTS}

    def shoal(self, command: str, *arguments: str, stdin: str | None = None) -> str:
        """Run the release's command line on the manager. `command` is split at spaces."""
        return self.manager.shoal(*command.split(), *arguments, stdin=stdin, timeout=300)

    def create_service(self, name: str, options: str, *arguments: str) -> None:
        self.shoal(f"service create --detach --no-resolve-image --name {name} {options}", *arguments)

    def write_host_file(self, name: str, text: str) -> str:
        (self.manager.root / "tmp" / name).write_text(text)
        return f"/tmp/{name}"

    def wait_for(self, description: str, condition: Any, timeout: float = 120) -> None:
        self.cluster.until(condition, description, timeout=timeout)

    def create_images(self) -> None:
        binary = self.scratch / "file_server"
        flags = ["-nostdlib", "-static", "-ffreestanding", "-Os", "-s", "-fno-stack-protector", "-Wl,--build-id=none"]
        subprocess.run(["gcc", *flags, "-o", binary, DATA / "file_server.c"], check=True)
        base = layer({"file_server": binary.read_bytes(), "data": None, "data/seed": b"from the image\n"})
        config = {"Cmd": ["/file_server"], "StopSignal": "SIGKILL"}
        (self.scratch / "base.tar").write_bytes(archive([base], ["base:latest"], config))
        self.lab.load(self.scratch / "base.tar")
        _publish_image(self.upstream.directory, "private", [base, layer({"private": b"private"})], config)
        layers = [layer({"complete": b"complete"}), layer({"partial": random.Random(0).randbytes(4096)})]
        self.recorded["interrupted_layers"] = _publish_image(self.upstream.directory, "interrupted", layers, config)

    def create_node_backup_target(self) -> None:
        """A backup to a directory creates a node-local target."""
        self.worker.docker("run", "--rm", "-v", "notes:/data", "base", "/file_server", "append", "/data/note", "saved")
        self.worker.shoal("volume", "backup", "notes", "--to", f"{ROOT}/local-repository")

    def form_cluster(self) -> None:
        self.cluster.form()
        self.shoal("swarm update --dispatcher-heartbeat 10m --task-history-limit 3 --cert-expiry 1000h --rebalance")
        self.shoal("node update --label-add zone=none manager1")  # keeps the replicated volume's primary on the worker
        self.shoal("node update --label-add zone=a worker1")
        self.shoal("network create -d overlay --attachable --subnet 10.20.0.0/24 --label tier=back backend")
        self.shoal("network create -d overlay --opt encrypted=true encrypted")
        self.shoal("volume target add spare nodes:manager1 --env RESTIC_COMPRESSION=max")

    def create_containers(self) -> None:
        build_image(self.manager, "localhost:5000/built:1", DOCKERFILE)
        self.shoal("push localhost:5000/built:1")
        self.shoal("registry update --copies 2 --patience 17m")
        self.shoal("network create --ipv6 --subnet 172.29.0.0/24 --label kind=local --opt mtu=1400 local")
        self.shoal("volume create --label kind=local local")
        self.shoal("volume create --opt type=tmpfs --opt device=tmpfs --opt o=size=1m scratch")
        self.shoal(
            "run -d --name restarting --restart always --network local --ip 172.29.0.9 --network-alias alias -p 8088:80 "
            "-v local:/data --mount type=volume,source=scratch,target=/scratch --tmpfs /tmp --hostname stored -e WORD=stored "
            "--label a=b --memory 64m --pids-limit 50 --cap-drop NET_RAW --ulimit nofile=512:1024 --dns 127.0.0.1 "
            "--add-host peer:10.77.0.101 --sysctl net.core.somaxconn=99 --stop-timeout 3 base"
        )
        self.shoal("exec restarting /file_server append /written", "in the writable layer")
        self.shoal("run -d --name exited --log-driver local --log-opt max-size=1m --health-cmd true -v /anonymous base")
        self.wait_for("the container logs a line", lambda: self.manager.docker("logs", "exited"))
        self.shoal("kill exited")
        self.shoal("commit --author author --message message exited committed")

    def create_services(self) -> None:
        self.shoal("secret create --label a=b password -", stdin="hunter2")
        self.shoal("config create --template-driver golang settings -", stdin="service={{.Service.Name}}")
        self.create_service(
            "api",
            "--replicas 2 --replicas-max-per-node 1 --placement-pref spread=node.labels.zone --publish 8089:80 "
            "--network backend --secret source=password,target=password,mode=0400 "
            "--config source=settings,target=/settings --limit-memory 64m --reserve-memory 8m --restart-delay 1s "
            "--update-parallelism 2 --rollback-order start-first --web api.localhost:80 --label a=b localhost:5000/built:1",
        )
        self.create_service("canary", "--replicas 2 --restart-delay 1s --update-monitor 1s -e VERSION=1 base")
        self.create_service("scaled", "--reserve-cpu 0.05 --autoscale min=1,max=3,cpu=70%,down-after=9m base")
        self.create_service("stopped", "--mode global --constraint node.role==manager base")
        job = ("--schedule", "0 3 1 7 *", "base", "/file_server", "cat", "/data/seed")
        self.create_service("scheduled", "--timezone Europe/Berlin --overlap forbid --start-deadline 1h", *job)
        self.shoal("service run scheduled")
        for service, replicas in (("api", 2), ("canary", 2), ("scaled", 1), ("stopped", 1)):
            self.cluster.until_running(service, replicas)
        self.shoal("stop stopped")
        canary = "--update-canary 1 --update-then approve --update-max-failure-ratio 1"  # the power cut fails its tasks
        self.shoal(f"service update --no-resolve-image {canary} --env-add VERSION=2 canary")

    def deploy_stack(self, name: str, template: str, revision: int, **values: str) -> None:
        self.write_host_file("key", f"key {revision}")
        file = self.write_host_file("compose.yaml", template % {"revision": revision, **values})
        self.shoal(f"up --wait -p {name} -f {file}")

    def shop_volume(self) -> dict[str, Any]:
        return next(
            volume for volume in call_host_api(self.manager, f"{CLUSTER_API}/volumes") if volume["Name"] == "shop_data"
        )

    def create_replicated_volume(self) -> None:
        self.deploy_stack("shop", SHOP_COMPOSE, 1, after="40s")
        self.shoal("exec shop_db /file_server append /data/row", "written before the upgrade")
        self.shoal("node update --label-add zone=b manager1")  # now the manager may hold the replica
        replica = self.manager.root / ROOT[1:] / "volumes/.copies/shop_data/data/row"
        self.wait_for("the row is replicated", replica.exists, timeout=300)
        self.wait_for("the scheduled backup completes", lambda: self.shop_volume().get("BackedUp"), timeout=300)
        self.wait_for("retention releases the repository", lambda: self.shoal("volume backup shop_data") is not None)
        self.manager.freeze("manager")  # without a manager, the replica's node renews the primary's lease
        self.wait_for("the lease is stored", (self.manager.root / ROOT[1:] / "session/promises").exists)
        self.manager.thaw()
        self.cluster.until_ready()
        self.deploy_stack("shop", SHOP_COMPOSE, 2, after="1h")

    def deploy_project_paths(self) -> None:
        """Deploy two good revisions and one that is rolled back. The application writes to the project's volumes."""
        for revision in (1, 2):
            project = write_site_checkout(self.manager, self.scratch, revision)
            project = replace(project, client_source=self.manager.release / "source")
            project.shoal("up", "--wait")
        self.shoal("exec site_web /file_server append /media/upload uploaded")
        self.shoal("exec site_web /file_server append /settings.ini", ", edited")
        self.shoal("exec site_web /file_server append /pinned/row pinned")

        project.write({".env": "COMMAND=/missing"})
        assert project.try_shoal("up", "--wait").returncode == 1

    def deploy_stored_variables(self) -> None:
        """Deploy a checkout that lacks its env file, and apply a new value."""
        project = write_wiki_checkout(self.manager, self.scratch)
        project = replace(project, client_source=self.manager.release / "source")
        project.write({"app.env": "PASSWORD=stored-password"})
        project.shoal("env", "import", "app.env")
        (project.directory / "app.env").unlink()
        project.shoal("env", "set", "TITLE=first")
        project.shoal("up", "--wait")
        project.shoal("env", "set", "TITLE=second", "--apply")

    def deploy_backend(self, revision: int) -> None:
        """Deploy an application behind a proxy. An update stores what the node has reported since the lookup."""
        self.deploy_stack("forum", FORUM_COMPOSE, revision)
        self.wait_for("the name resolves", lambda: self.shoal("exec forum_proxy /file_server lookup") is not None)

    def deploy_stored_spellings(self) -> None:
        self.shoal("env set -p vault TITLE=first")
        for revision in (1, 2):
            self.deploy_stack("vault", VAULT_COMPOSE, revision, user=VAULT_USER.replace("$", "$$"))

    def import_compose_project(self) -> None:
        def shell(script: str) -> str:
            path = f"PATH={REPO}/.venv/peer:{REPO}/.venv/bin:{PLUGINS}:/usr/local/bin:/usr/sbin:/usr/bin"
            return self.manager.run("env", "-i", path, "HOME=/tmp", "sh", "-ec", script, timeout=300)

        file = self.write_host_file("imported.yaml", IMPORTED_COMPOSE)
        (self.manager.root / "tmp/base.tar").write_bytes((self.scratch / "base.tar").read_bytes())
        options = "--data-root /tmp/docker --iptables=false --exec-opt native.cgroupdriver=cgroupfs"
        shell(f"setsid --fork dockerd {options} >/tmp/dockerd.log 2>&1 </dev/null")
        self.wait_for("dockerd responds", lambda: shell("docker load -i /tmp/base.tar"))
        shell(f"docker tag base imported:1; docker-compose -p imported -f {file} up -d")
        shell("docker exec imported-web-1 /file_server append /data/row imported")
        self.shoal(f"up --import --yes --wait -p imported -f {file}")
        shell("kill $(cat /run/docker.pid)")

    def follow_repository(self) -> None:
        repository = GitRepository(self.upstream.directory / "blog")
        repository.commit({"deploy/compose.yaml": BLOG_COMPOSE % 1})
        self.shoal("secret create git-token -", stdin=f"{UPSTREAM_USER}:{UPSTREAM_PASSWORD}")
        options = "--path deploy/compose.yaml --branch main --every 10s --secret git-token -p blog"
        self.shoal(f"stack follow {options} http://{UPSTREAM}/blog/.git")
        self.wait_for("the commit is deployed", lambda: call_host_api(self.manager, "/services/blog_web"))

    def create_credentials(self) -> None:
        token = self.shoal("user create ci --role deploy --stack shop --web *.shop.example.com --token")
        named_token = self.shoal("user tokens ci --add nightly --expires 720h")
        self.shoal(f"user create viewer --role view --host tcp://{self.manager.ip}:2376 -o /tmp/viewer")
        context = (self.manager.root / "tmp/viewer").read_bytes()
        self.recorded |= {"tokens": [token.strip(), named_token.strip()], "client_pem": _read_client_pem(context)}
        self.shoal(f"notify add ops http://{UPSTREAM}/hooks/secret-path --only services --stack shop --after 7m")
        mail = f"smtp://shoal@{OUTSIDE} --from shoal@example.com --to ops@example.com --only disk --password-file -"
        self.shoal(f"notify add mail {mail}", stdin="mail-password")
        self.log_in_to_upstream()

    def log_in_to_upstream(self) -> None:
        self.shoal(f"registry login --shared -u {UPSTREAM_USER} --password-stdin {UPSTREAM}", stdin=UPSTREAM_PASSWORD)

    def configure_acme(self, directory: str, roots: str) -> None:
        options = f"--acme {directory} --acme-roots {self.write_host_file('roots.pem', roots)} --email ops@example.com"
        self.shoal(
            f"web update {options} --trusted 10.77.0.0/30 --account {EAB_CREDENTIALS[0]} --account-key-file -",
            stdin=EAB_CREDENTIALS[1],
        )

    def wait_for_certificates(self) -> None:
        def has_certificates() -> bool:
            routes = call_host_api(self.manager, f"{CLUSTER_API}/web")
            return all(route["Until"] for route in routes if "example.com" in route["Address"])

        self.wait_for("all routes have certificates", has_certificates, timeout=300)

    def interrupt_pull(self) -> None:
        self.upstream.truncated_path = self.recorded["interrupted_layers"][1]
        assert "errorDetail" in pull_upstream_image(self.manager, "interrupted")

    def flush_usage(self) -> None:
        def has_service_usage() -> bool:
            return any(
                service.get("Points")
                for service in call_host_api(self.manager, f"{CLUSTER_API}/usage/history")["Services"]
            )

        self.wait_for("the nodes report their services' usage", has_service_usage, timeout=660)
        process = self.manager.manager
        process.send_signal(signal.SIGTERM)  # a manager writes its usage file when it exits
        self.wait_for("the manager exits", lambda: not process.is_alive())
        self.cluster.until_ready()
        self.recorded["usage"] = call_host_api(self.manager, f"{CLUSTER_API}/usage/history")

    def store_every_kind_in_snapshot_and_log(self) -> None:
        """Take a Raft snapshot, then write each record kind again. A `Volume` record is a removal that a node has yet to do."""
        for name in ("removed-1", "removed-2"):
            self.worker.docker("volume", "create", name)
        self.wait_for("the manager lists the volumes", lambda: "removed-2" in self.shoal("volume ls --cluster"))
        self.record_responses(self.worker)
        self.worker.stop()
        call_host_api(self.manager, f"{CLUSTER_API}/volumes/removed-1", method="DELETE")
        snapshots = self.manager.root / ROOT[1:] / "raft/snapshots"
        before = set(snapshots.iterdir())
        self.shoal("swarm update --snapshot-interval 10")
        self.shoal("swarm update --task-history-limit 4")
        self.wait_for("a snapshot is taken", lambda: set(snapshots.iterdir()) - before)
        self.shoal("swarm update --snapshot-interval 9000")
        call_host_api(self.manager, f"{CLUSTER_API}/volumes/removed-2", method="DELETE")
        self.shoal("node update --label-add disk=ssd manager1")
        self.shoal("user update ci --stack shop --stack blog --web *.shop.example.com")
        self.shoal(f"notify add chat http://{UPSTREAM}/hooks/chat --as slack --only disk")
        self.log_in_to_upstream()
        self.shoal(f"volume target add directory {ROOT}/cluster-repository")
        self.shoal("tag committed localhost:5000/built:2")
        self.shoal("push localhost:5000/built:2")
        for revision in (1, 2):
            self.deploy_stack("late", LATE_COMPOSE, revision)
        self.shoal("exec late_web /file_server append /pinned/row pinned")
        self.wait_for("the task is pinned", lambda: "late_web.1" in self.shoal("service pins"))
        self.wait_for_certificates()

    def record_responses(self, host: Host) -> None:
        responses = {path: call_host_api(host, path) for path in RECORDED_REQUESTS[host.name]}
        self.recorded.setdefault("responses", {})[host.name] = responses

    def save(self) -> None:
        self.output.mkdir(exist_ok=True)
        self.shoal("cluster backup --passphrase-file", self.write_host_file("passphrase", PASSPHRASE), "/tmp/backup")
        (self.output / "backup").write_bytes((self.manager.root / "tmp/backup").read_bytes())
        self.record_responses(self.manager)
        self.recorded["local_ca"] = self.shoal("web trust --print")
        audit = request_stream(self.manager, "GET", f"{CLUSTER_API}/audit?since=1&until={int(time.time())}")
        self.recorded["audit"] = [json.loads(line) for line in audit.splitlines()]
        for host in self.lab.hosts:
            host.assert_runs_release()
            host.kill()
        self.recorded["time"] = int(time.time())
        for host in self.lab.hosts:
            host.boot()
            packed = subprocess.run(
                host.command(*TAR, "--sort=name", "-cJ", "-C", ROOT, "."), stdout=subprocess.PIPE, check=True
            )
            (self.output / f"{host.name}.tar.xz").write_bytes(packed.stdout)
        subprocess.run(
            [*TAR, "--exclude=*.sample", "-cJf", self.output / "upstream.tar.xz", "-C", self.upstream.directory, "."],
            check=True,
        )
        (self.output / "recorded.json").write_text(json.dumps(self.recorded, indent=1, sort_keys=True) + "\n")


def _read_client_pem(context: bytes) -> str:
    """Return the certificate and key of an exported Docker context."""
    with tarfile.open(fileobj=io.BytesIO(context)) as files:
        return "".join(files.extractfile(f"tls/docker/{name}.pem").read().decode() for name in ("cert", "key"))


@contextmanager
def start_release(commit: str, output: Path) -> Iterator[FixtureWriter]:
    """Start the two nodes and the servers that they use."""
    with tempfile.TemporaryDirectory() as temporary, booted_lab(managers=1, workers=1, flags=DAEMON_FLAGS) as lab:
        scratch = Path(temporary)
        (scratch / "upstream").mkdir()
        on_bridge = ("nsenter", f"--net={bridge_namespace(lab)}", "--")
        with (
            serve_upstream(lab, scratch / "upstream") as upstream,
            pebble(scratch, bound=True, prefix=on_bridge, address=OUTSIDE, dns=53) as acme,
        ):
            acme.configure_dns("set-default-ipv4", ip=lab.managers[0].ip)
            for host in lab.hosts:
                (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\n")
                host.install(commit)
                host.start()
            writer = FixtureWriter(lab, upstream, scratch, output)
            writer.create_images()
            writer.create_node_backup_target()
            writer.form_cluster()
            writer.configure_acme(acme.directory, acme.roots)
            yield writer


def main(commit: str) -> None:
    with start_release(commit, DATA / f"cluster-{commit}") as writer:
        writer.import_compose_project()
        writer.deploy_stored_variables()
        writer.deploy_backend(revision=1)
        writer.create_containers()
        writer.create_services()
        writer.create_replicated_volume()
        writer.deploy_project_paths()
        writer.deploy_backend(revision=2)
        writer.deploy_stored_spellings()
        writer.follow_repository()
        writer.create_credentials()
        writer.wait_for_certificates()
        writer.interrupt_pull()
        writer.flush_usage()
        writer.store_every_kind_in_snapshot_and_log()
        writer.save()


if __name__ == "__main__":
    main(sys.argv[1])
