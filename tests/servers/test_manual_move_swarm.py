"""Follows the guide that moves a two-node Docker Swarm with Traefik, a secret, a node label and PostgreSQL.

The stack uses `dnsrr` and a host port, because Swarm's virtual IPs need IPVS, which the kernel may lack.
"""

import json
import shutil
import subprocess
from typing import Any

import pytest

from examples.lab.host import Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.compose_site import TIMEOUT, ComposeSite, postgres_program
from tests.harness.conda import find_or_install_program
from tests.harness.images import busybox_layer, layer
from tests.harness.manual import Reader
from tests.harness.servers import Servers, bare_servers
from tests.harness.upstream import UPSTREAM, upstream
from tests.harness.wait import until

pytestmark = pytest.mark.slow

GUIDE = "docs/guides/from-docker.md"
WARNING = "volume shop_pgdata starts empty"
DATABASE_SCRIPT = """#!/bin/sh -e
PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH
as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
if [ ! -e /data/PG_VERSION ]; then
    chown postgres /data
    $as_postgres initdb -D /data --pwfile=/run/secrets/password --locale=C --no-sync
    echo 'host all all all scram-sha-256' >/data/pg_hba.conf
fi
exec $as_postgres postgres -D /data -h '*' -k ''
"""
VISIT_SCRIPT = """#!/bin/sh -e
export PGPASSWORD=$(cat /run/secrets/password)
visits=$({psql} -h db -U postgres -qAtc "create table if not exists visits (name text);
    insert into visits values ('$QUERY_STRING'); select distinct name from visits order by 1")
printf 'Content-Type: text/plain\\n\\n%s' "$visits"
"""
# Extends the lab's stand-in for systemctl.
DISABLE_DOCKER = """
if [ "$*" = "disable --now docker.socket docker" ]; then
    kill "$(cat /run/docker.pid)"
    while [ -e /run/docker.pid ]; do sleep 0.2; done
    exit
fi
"""


def describe_service(command: str, constraint: str, *volumes: str, **keys: Any) -> dict[str, Any]:
    return {
        "image": f"{UPSTREAM}/shop:1",
        "command": command,
        "volumes": [*volumes, *(f"{path}:{path}:ro" for path in HOST_MOUNTS)],
        "networks": ["proxy"],
        "deploy": {"endpoint_mode": "dnsrr", "placement": {"constraints": [constraint]}},
        **keys,
    }


def describe_stack() -> dict[str, Any]:
    traefik = describe_service(
        "/traefik --global.checkNewVersion=false --entryPoints.web.address=:80 --providers.swarm.network=proxy "
        "--providers.swarm.exposedByDefault=false --providers.swarm.refreshSeconds=3",
        "node.role==manager",
        "/var/run/docker.sock:/var/run/docker.sock:ro",
        "/root/traefik:/traefik:ro",
        ports=[{"target": 80, "published": 80, "mode": "host"}],
    )
    web = describe_service("/bin/httpd -f -h /www", "node.role==manager", secrets=["password"], stop_signal="SIGKILL")
    web["deploy"]["labels"] = {
        "traefik.enable": "true",
        "traefik.http.routers.shop.rule": "Host(`shop.internal`)",
        "traefik.http.services.shop.loadbalancer.server.port": "80",
    }
    db = describe_service(
        "/database", "node.labels.db==true", "pgdata:/data", secrets=["password"], stop_signal="SIGINT"
    )
    return {
        "version": "3.8",
        "services": {"traefik": traefik, "web": web, "db": db},
        "networks": {"proxy": {"external": True}},
        "secrets": {"password": {"external": True}},
        "volumes": {"pgdata": {}},
    }


def install_docker(servers: Servers, host: Host) -> ComposeSite:
    settings = {
        "etc/docker/daemon.json": json.dumps({"insecure-registries": [UPSTREAM]}),
        "etc/shoal/shoald.toml": f'insecure-registries = ["{UPSTREAM}"]\n',
    }
    for name, text in settings.items():
        (host.root / name).parent.mkdir(exist_ok=True)
        (host.root / name).write_text(text)
    systemctl = host.root / "usr/local/sbin/systemctl"
    systemctl.write_text(systemctl.read_text().replace("\n", DISABLE_DOCKER, 1))

    site = ComposeSite(servers, host, "shop")
    site.install_docker()
    return site


def start_swarm(servers: Servers) -> None:
    manager, worker = (install_docker(servers, host) for host in servers.hosts)
    shutil.copy(find_or_install_program("traefik", "traefik"), manager.host.root / "root")
    for directory in (manager.host.root / "root/shop", servers.laptop.directory):
        (directory / "stack.yaml").write_text(json.dumps(describe_stack(), indent=2))

    manager.shell(f"docker swarm init --advertise-addr {manager.host.ip}")
    token = manager.shell("docker swarm join-token -q worker").strip()
    worker.shell(f"docker swarm join --token {token} {manager.host.ip}")
    manager.shell(f"""
        docker network create --driver overlay proxy
        printf sesame | docker secret create password -
        docker node update --label-add db=true {worker.host.name}
        docker stack deploy --detach -c stack.yaml shop
    """)


def visit(servers: Servers, name: str) -> list[str]:
    """Store a visit through Traefik, and return all stored visits."""
    url = f"http://{servers.hosts[0].ip}/cgi-bin/visit?{name}"
    command = servers.lab.rack.command("curl", "--noproxy", "*", "-sf", "-m", "20", "-H", "Host: shop.internal", url)

    def fetch() -> list[str]:
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()

    return until(fetch, f"the site serves under {name}", timeout=TIMEOUT, every=2)


def test_swarm_moves_with_its_data_secret_and_labels() -> None:
    scripts = {
        "database": DATABASE_SCRIPT.encode(),
        "www/cgi-bin/visit": VISIT_SCRIPT.format(psql=postgres_program("psql")).encode(),
    }
    with bare_servers(2) as servers, upstream(servers.lab) as registry:
        registry.push("shop:1", [busybox_layer(), layer(scripts)])
        start_swarm(servers)
        assert visit(servers, "docker") == ["docker"]

        laptop = servers.laptop
        reader = Reader(servers.lab, GUIDE, str(laptop.directory), laptop.command)
        assert "db:true" in reader.run_block("docker node inspect")
        reader.run_block("docker stack rm")
        assert WARNING in reader.run("shoal plan -p shop -f stack.yaml --start-empty")

        reader.run_block("shoal volume create")
        assert WARNING not in reader.run_block("shoal stack deploy")
        assert visit(servers, "shoal") == ["docker", "shoal"]

        with pytest.raises(AssertionError, match="is not empty"):
            reader.run_block("shoal volume create")
