"""Runs a site under Docker Compose on a lab host: PostgreSQL on a named volume, and a web service that stores each visit.

The laptop has a checkout of the project without its data.
"""

import json
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from examples.lab.host import REPO, Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.conda import find_or_install_program
from tests.harness.images import BUSYBOX, archive, busybox_layer
from tests.harness.plugins import PLUGINS
from tests.harness.servers import Servers
from tests.harness.wait import until

DATABASE_IMAGE = "localhost:5000/postgres:15"
TIMEOUT = 240  # seconds
_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
_START_DOCKERD = """
mkdir -p /tmp/docker /var/lib/docker
mount --bind /tmp/docker /var/lib/docker
setsid --fork dockerd --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent /moby >>/var/log/dockerd.log 2>&1 </dev/null
"""
_DATABASE_SCRIPT = """
PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH
as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
chown postgres /data
[ -d /data/db ] || $as_postgres initdb -D /data/db --auth=trust --locale=C --no-sync
echo 'host all all all trust' >/data/db/pg_hba.conf
exec $as_postgres postgres -D /data/db -h '*' -k '' 2>&1
"""
_DOCKERFILE = """\
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
COPY start /
VOLUME /sessions
STOPSIGNAL SIGKILL
CMD ["/bin/sh", "/start"]
"""
START_SCRIPT = "exec httpd -f -h /www\n"
_VISIT_SCRIPT = """#!/bin/sh -e
id=$({psql} -h db -U postgres -qAtc "insert into visits values ($QUERY_STRING) returning id")
touch /uploads/$id /sessions/$id
sync /uploads /sessions
printf 'Content-Type: text/plain\\n\\n%s' $id
"""
_LIST_SCRIPT = """#!/bin/sh -e
printf 'Content-Type: text/plain\\n\\n'
echo $({psql} -h db -U postgres -qAtc 'select id from visits')
echo $(ls /uploads)
echo $(ls /sessions)
"""


def postgres_program(name: str) -> str:
    return str(max(Path("/usr/lib/postgresql").glob(f"*/bin/{name}")))


def describe_project() -> dict[str, Any]:
    programs = [f"{path}:{path}:ro" for path in HOST_MOUNTS]
    database = {
        "image": DATABASE_IMAGE,
        "command": ["sh", "-c", _DATABASE_SCRIPT.replace("$", "$$")],
        "stop_signal": "SIGINT",
        "restart": "always",
        "healthcheck": {
            "test": ["CMD", postgres_program("pg_isready"), "-h", "127.0.0.1"],
            "interval": "1s",
            "retries": 120,
        },
        "volumes": ["pgdata:/data", *programs],
    }
    web = {
        "build": ".",
        "restart": "unless-stopped",
        "ports": ["8080:80"],
        "environment": {"SECRET_KEY": "production"},
        "depends_on": {"db": {"condition": "service_healthy"}},
        "volumes": ["./uploads:/uploads", "./www:/www:ro", *programs],
    }
    return {"name": "blog", "services": {"db": database, "web": web}, "volumes": {"pgdata": {}}}


class ComposeSite:
    """`acknowledged` has the time at which each visit was confirmed, by its ID."""

    def __init__(self, servers: Servers, host: Host, name: str = "blog") -> None:
        self.name = name
        self.checkout = servers.laptop.directory
        self.url = f"http://{host.ip}:8080"
        self.curl_options: tuple[str, ...] = ()
        self.servers = servers
        self.host = host
        self.acknowledged: dict[str, float] = {}

    def shell(self, script: str, timeout: float = TIMEOUT) -> str:
        """Run a script in the server's project directory, where `docker` addresses that host's dockerd."""
        environment = ("env", "-i", _PATH, "HOME=/root", "DOCKER_BUILDKIT=0")
        return self.host.run(
            *environment, "sh", "-ec", f"mkdir -p /root/{self.name}; cd /root/{self.name}\n{script}", timeout=timeout
        )

    def install_docker(self, *, newest: bool = False) -> None:
        """Install Debian 13's Docker, or else Debian sid's with the containerd image store and the newest Compose."""
        root = self.host.root
        engine = REPO / ".venv/peer"
        compose = str(PLUGINS / "docker-compose")
        if newest:
            engine = REPO / ".venv/peer-sid"
            compose = find_or_install_program("docker-compose", "docker-compose")
            (root / "etc/docker").mkdir(exist_ok=True)
            (root / "etc/docker/daemon.json").write_text('{"features": {"containerd-snapshotter": true}}')
        assert engine.exists(), "Docker Engine is missing: run `packaging/peer` and `packaging/peer sid`"

        for program in (shutil.which("docker"), *engine.iterdir()):
            shutil.copy(program, root / "usr/local/bin")
        (root / "root/.docker/cli-plugins").mkdir(parents=True)
        for plugin in (compose, PLUGINS / "docker-buildx"):
            shutil.copy(plugin, root / "root/.docker/cli-plugins")
        self.start_dockerd()
        self.load_database_image("original")

    def start_dockerd(self) -> None:
        self.shell(_START_DOCKERD)
        until(
            lambda: self.shell("docker info -f '{{.ID}}' || true").strip(), "dockerd responds", timeout=TIMEOUT, every=1
        )

    def load_database_image(self, build: str) -> None:
        image = archive([busybox_layer()], [DATABASE_IMAGE], {"Env": ["PATH=/bin", f"BUILD={build}"]})
        (self.host.root / "tmp/image.tar").write_bytes(image)
        self.shell("docker load -i /tmp/image.tar")

    def start(self, project: dict[str, Any]) -> None:
        for directory in (self.host.root / "root" / self.name, self.checkout):
            _write_project(directory, project)
        self.shell("docker compose up --wait")
        self.query("create table visits (id bigint)")

    def query(self, statement: str) -> None:
        psql = postgres_program("psql")
        self.shell(f'docker compose exec -T db {psql} -h 127.0.0.1 -U postgres -c "{statement}"')

    def docker_states(self) -> list[str]:
        template = "{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}"
        return self.shell(f"docker inspect -f '{template}' {self.name}-db-1 {self.name}-web-1").splitlines()

    def visit(self) -> bool:
        id = str(time.monotonic_ns())
        if self._fetch(f"visit?{id}") == id:
            self.acknowledged[id] = time.monotonic()
        return id in self.acknowledged

    @contextmanager
    def visitors(self) -> Iterator[None]:
        """Visit the site during the block. It must serve before and afterward, and have every acknowledged visit."""
        done = threading.Event()

        def keep_visiting() -> None:
            while not done.wait(0.1):
                self.visit()

        until(self.visit, "the site serves", timeout=TIMEOUT, every=0.5)
        thread = threading.Thread(target=keep_visiting)
        thread.start()
        try:
            yield
            until(self.visit, "the site serves again", timeout=TIMEOUT, every=0.5)
        finally:
            done.set()
            thread.join()
        listing = until(lambda: self._fetch("list"), "the site lists its visits", timeout=TIMEOUT)
        lost = [self.acknowledged.keys() - line.split() for line in listing.splitlines()]
        assert lost == [set(), set(), set()], f"lost rows, uploads and sessions: {lost}"

    def _fetch(self, script: str) -> str:
        url = f"{self.url}/cgi-bin/{script}"
        limits = ("--connect-timeout", "0.5", "--max-time", "5")
        command = self.servers.lab.rack.command("curl", "--noproxy", "*", "-sf", *limits, *self.curl_options, url)
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def _write_project(directory: Path, project: dict[str, Any]) -> None:
    files = {
        "compose.yaml": json.dumps(project),
        ".dockerignore": "*\n!busybox\n!start\n",
        "Dockerfile": _DOCKERFILE,
        "start": START_SCRIPT,
        "www/cgi-bin/visit": _VISIT_SCRIPT.format(psql=postgres_program("psql")),
        "www/cgi-bin/list": _LIST_SCRIPT.format(psql=postgres_program("psql")),
    }
    (directory / "www/cgi-bin").mkdir(parents=True, exist_ok=True)
    shutil.copy(BUSYBOX, directory)
    for name, content in files.items():
        (directory / name).write_text(content)
        (directory / name).chmod(0o755)
