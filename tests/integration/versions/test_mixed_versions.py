"""Nodes of the previous release and of the current code work in one cluster, and a node can be upgraded in place."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.endpoint import parse_daemon_address
from cli.provision.nodes import gather_cluster_facts
from cli.provision.upgrade.affected import describe_affected, fetch_cluster_state
from cli.provision.versions import check_cluster_release
from common.version import describe_unsupported_release
from examples.lab.host import REPO
from examples.lab.layout import LabError
from tests.harness.images import archive, busybox_archive, busybox_layer, layer
from tests.harness.lab import call_host_api, service_containers, tasks_on
from tests.harness.release import PREVIOUS_RELEASE, VersionedHost, VersionedLab, booted_lab
from tests.harness.services import FAST_RESTART_FLAGS
from tests.harness.sites import Site
from tests.harness.wait import until

pytestmark = pytest.mark.slow


UNSUPPORTED_RELEASE = "7591a162"  # 0.7.0
SERVE = ("sh", "-c", "echo started on $NODE; mkdir -p /www; echo $NODE >/www/index.html; exec httpd -f -p 80 -h /www")
VOLUMES = "/shoal/v1/cluster/volumes"
SELECTING_COMMANDS = (
    "up --detach",
    "up --detach --remove-orphans",
    "up --detach web",
    "plan",
    "down --volumes --yes",
    "down --yes web",
    "stop",
    "compose create",
    "compose stop web",
    "compose start",
    "compose restart",
    "compose kill",
    "compose rm --stop --force",
)

Client = Callable[..., subprocess.CompletedProcess[str]]


def start_cluster(lab: VersionedLab, old_hosts: list[VersionedHost]) -> None:
    for host in old_hosts:
        host.install(PREVIOUS_RELEASE)
    for host in lab.hosts:
        host.start()  # one at a time, so that the release is compiled only once
    lab.load(busybox_archive())
    lab.cluster.form()
    lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine


@pytest.fixture(scope="module", params=["old-leader", "new-leader"])
def mixed_lab(request: pytest.FixtureRequest) -> Iterator[VersionedLab]:
    """A leader of one version, with a follower and a worker of the other."""
    with booted_lab(managers=2, workers=1) as lab:
        leader, follower, worker = lab.hosts
        old_hosts = [leader] if request.param == "old-leader" else [follower, worker]
        # A worker may open its session with any manager. This one must use the manager of the other version.
        block = f"ip daddr {follower.ip} tcp dport 2377 reject with tcp reset"
        worker.run("nft", f"table ip test {{ chain output {{ type filter hook output priority 0; {block}; }}; }}")
        start_cluster(lab, old_hosts)
        yield lab
        for host in old_hosts:
            host.assert_runs_release()
        for host in lab.hosts:
            assert "invalid message" not in host.log.read_text()  # logged for a message that cannot be decoded


@pytest.fixture
def lab(mixed_lab: VersionedLab) -> VersionedLab:
    """The mixed cluster with its first manager as the leader, even if a busy machine has caused an election."""
    leader, follower, _ = mixed_lab.hosts
    cluster = mixed_lab.cluster
    cluster.until_ready()
    if cluster.leader() is not leader:
        leader.docker("node", "demote", follower.name)
        cluster.until(lambda: [node.manager for node in cluster.nodes() if node.manager] == ["Leader"], "one manager")
        leader.docker("node", "promote", follower.name)
        cluster.until(lambda: cluster.manages(follower), "the follower is a manager again")
    return mixed_lab


def create_service(manager: VersionedHost, name: str, *options: str, image: str = "busybox") -> None:
    common = ("--detach", "--no-resolve-image", "--env", "NODE={{.Node.Hostname}}", *FAST_RESTART_FLAGS)
    manager.docker("service", "create", "--name", name, *common, *options, image, *SERVE)


def run_in_task(host: VersionedHost, service: str, *command: str) -> str:
    [container] = service_containers(host, service)
    return host.docker("exec", container, *command)


def has_task_with_variable(host: VersionedHost, service: str, variable: str) -> bool:
    return any(variable in host.docker("exec", id, "env").split() for id in service_containers(host, service))


def fetch(lab: VersionedLab, url: str, *options: str) -> str:
    """Send a request from outside the hosts."""
    return lab.outside("curl", "-sSf", "--noproxy", "*", "--max-time", "5", *options, url).strip()


def wait_for_responses(lab: VersionedLab, expected: list[VersionedHost], url: str, *options: str) -> None:
    missing = {host.name for host in expected}

    def have_all_responded() -> bool:
        missing.discard(fetch(lab, url, *options))
        return not missing

    lab.cluster.until(have_all_responded, f"{url} reaches the tasks on {sorted(missing)}")


def find_volume(manager: VersionedHost, name: str) -> dict[str, Any]:
    return next(volume for volume in call_host_api(manager, VOLUMES) if volume["Name"] == name)


def create_deploy_token(lab: VersionedLab, stack: str) -> str:
    """Open the managers' TLS API, and return the token of a new user who is allowed to deploy the stack."""
    old_manager = next(host for host in lab.managers if host.release)  # its client runs inside the lab
    old_manager.shoal("cluster", "api", "enable")
    return old_manager.shoal("user", "create", "ci", "--role", "deploy", "--stack", stack, "--token").strip()


def connect_with_token(lab: VersionedLab, manager: VersionedHost, site: Site, token: str) -> Client:
    """Return the current client, which runs in the site's checkout and connects from outside the hosts."""
    project = site.new_client
    (project.home / "ca.pem").write_text(manager.docker("swarm", "ca"))
    account = (f"SHOAL_HOST=tcp://{manager.ip}:2376", f"SHOAL_CERT_PATH={project.home}", f"SHOAL_TOKEN={token}")
    settings = (f"--chdir={project.directory}", f"HOME={project.home}", f"PYTHONPATH={REPO}", *account)

    def run_client(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = lab.rack.command("env", *settings, sys.executable, "-m", "shoal", *arguments)
        return subprocess.run(command, input="", capture_output=True, text=True, timeout=120, check=False)

    until(lambda: run_client("service", "ls").returncode == 0, f"{manager.name} accepts the token", every=0.5)
    return run_client


def assert_selection_is_refused(manager: VersionedHost, client: Client, *commands: str) -> None:
    def list_specs() -> dict[str, Any]:
        return {each["ID"]: (each["Spec"], each.get("Stopped")) for each in call_host_api(manager, "/services")}

    before = list_specs()
    for command in commands:
        result = client(*command.split())
        assert result.returncode != 0, command
        assert "selecting services by compose files needs Shoal 0.9.0 on all managers" in result.stderr, command
        assert "run `shoal cluster upgrade`" in result.stderr, command
    assert list_specs() == before


def test_old_nodes_and_their_children_import_only_the_release(lab: VersionedLab) -> None:
    for host in lab.hosts:
        if host.release is not None:
            host.assert_runs_release()
            for child in ("-m shoal manager", "-m worker.images.child"):
                assert host.imported_sources(child) == {host.release / "source"}


def test_service_spec_secret_and_config_reach_every_node(lab: VersionedLab) -> None:
    leader, follower, _ = lab.hosts
    follower.docker("secret", "create", "password", "-", stdin="hunter2\n")
    leader.docker("config", "create", "settings", "-", stdin="color=blue\n")
    mounts = ("--secret", "password", "--config", "source=settings,target=/settings")
    create_service(follower, "spec", "--mode", "global", "--limit-memory", "64m", "--hostname", "task", *mounts)
    lab.cluster.until_running("spec", 3)
    for host in lab.hosts:
        files = run_in_task(host, "spec", "cat", "/run/secrets/password", "/settings", "/etc/hostname")
        assert files.split() == ["hunter2", "color=blue", "task"]
        [container] = service_containers(host, "spec")
        assert call_host_api(host, f"/containers/{container}/json")["HostConfig"]["Memory"] == 64 << 20

    leader.docker(
        "service", "update", "--detach", "--no-resolve-image", "--update-parallelism=0", "--env-add=V=2", "spec"
    )
    for host in lab.hosts:
        lab.cluster.until(partial(has_task_with_variable, host, "spec", "V=2"), f"the task on {host.name} is updated")
    follower.docker("service", "rm", "spec")
    lab.cluster.until(lambda: not any(service_containers(host, "spec") for host in lab.hosts), "all tasks are removed")


def test_network_doctor_finds_no_difference_between_versions(lab: VersionedLab) -> None:
    leader = lab.hosts[0]
    create_service(leader, "checked", "--mode", "global")
    lab.cluster.until_running("checked", 3)
    lab.cluster.until(lambda: "No differences on 3 nodes" in leader.shoal("network", "doctor"), "all nodes agree")

    leader.docker("service", "rm", "checked")
    lab.cluster.until(lambda: not any(service_containers(host, "checked") for host in lab.hosts), "no task remains")


def test_overlay_ingress_and_web_route_carry_traffic_between_versions(lab: VersionedLab) -> None:
    leader, follower, worker = lab.hosts
    leader.docker("network", "create", "--driver", "overlay", "backend")
    route = ("--label", "shoal.web=http://shop.example.com", "--label", "shoal.web.port=80")
    placement = ("--mode", "global", "--constraint", f"node.hostname!={follower.name}")
    create_service(follower, "shop", "--network", "backend", "--publish", "8080:80", *route, *placement)
    lab.cluster.until_running("shop", 2)

    def reaches_both_tasks(host: VersionedHost) -> bool:
        records = run_in_task(host, "shop", "nslookup", "-type=a", "tasks.shop").partition("Name:")[2]
        # The wget of a static busybox crashes, so the requests use nc.
        requests = [
            rf"printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 3 {ip} 80" for ip in re.findall(r"Address: (\S+)", records)
        ]
        return {leader.name, worker.name} <= set(run_in_task(host, "shop", "sh", "-c", ";".join(requests)).split())

    for host in (leader, worker):
        lab.cluster.until(partial(reaches_both_tasks, host), f"the task on {host.name} resolves and reaches both tasks")
    for host in lab.hosts:
        wait_for_responses(lab, [leader, worker], f"http://{host.ip}:8080/")
        wait_for_responses(lab, [leader, worker], f"http://{host.ip}/", "--header", "Host: shop.example.com")


def test_managers_read_logs_and_exec_in_tasks_of_the_other_version(lab: VersionedLab) -> None:
    leader, follower, worker = lab.hosts
    for manager, host in ((leader, worker), (follower, leader)):
        service = f"on-{host.name}"
        create_service(manager, service, "--constraint", f"node.hostname=={host.name}")
        lab.cluster.until_running(service, 1)
        lab.cluster.until(
            lambda manager=manager, service=service: manager.docker("service", "logs", "--raw", service),
            f"{service} has logged its start",
        )
        assert manager.docker("service", "logs", "--raw", service) == f"started on {host.name}\n"
        assert manager.docker("logs", f"{service}.1") == f"started on {host.name}\n"
        echoed = manager.docker("exec", "-i", f"{service}.1", "sh", "-c", "cat; echo $NODE", stdin="input ")
        assert echoed == f"input {host.name}\n"


def test_registry_blobs_are_pulled_from_the_other_version(lab: VersionedLab) -> None:
    leader, _, worker = lab.hosts
    call_host_api(leader, "/shoal/v1/registry/configure", method="POST", body={"Copies": 1})
    for source, target in ((leader, worker), (worker, leader)):
        image, content = f"localhost:5000/from-{source.name}:1", os.urandom(8).hex()
        file = lab.folder.path / "image.tar"
        file.write_bytes(archive([busybox_layer(), layer({"content": content.encode()})], [image]))
        source.docker("load", "-i", str(file))
        source.docker("push", image)
        target.docker("pull", image)
        assert target.docker("run", "--rm", "--network", "none", image, "cat", "/content") == content


def test_replicated_volume_moves_between_versions_in_both_directions(lab: VersionedLab) -> None:
    leader, follower, worker = lab.hosts
    mount = "type=volume,source=data,target=/data,volume-label=shoal.copies=1,volume-label=shoal.after=10m"
    create_service(leader, "db", "--mount", mount, "--constraint", f"node.hostname!={follower.name}")
    lab.cluster.until_running("db", 1)
    first, second = (leader, worker) if service_containers(leader, "db") else (worker, leader)
    written = ""
    for primary, replica in ((first, second), (second, first)):
        lab.cluster.until(
            lambda replica=replica: any(
                copy["Node"] == replica.name and copy.get("Taken") for copy in find_volume(leader, "data")["Copies"]
            ),
            f"{replica.name} has a replica",
            timeout=90,
        )
        run_in_task(primary, "db", "sh", "-c", "echo $NODE >>/data/rows")
        written += f"{primary.name}\n"
        call_host_api(leader, f"{VOLUMES}/data/move", method="POST", body={"Node": replica.name})
        lab.cluster.until(
            lambda replica=replica: service_containers(replica, "db"), f"db runs on {replica.name}", timeout=90
        )
        assert run_in_task(replica, "db", "cat", "/data/rows") == written


def test_good_deploy_succeeds_and_bad_deploy_is_rolled_back(lab: VersionedLab, tmp_path: Path) -> None:
    _, follower, _ = lab.hosts
    site = Site(follower, "site", 8090, tmp_path)
    one_per_node = {"mode": "global"}
    site.write_release("v1", migration="true", deploy=one_per_node)
    site.old_client.up()
    site.wait_for_history("succeeded")

    site.write_release("v2", script="echo ImportError; exit 3", migration="true", deploy=one_per_node)
    result = site.old_client.try_shoal("up", "--wait")
    assert result.returncode == 1
    assert "ImportError" in result.stderr
    site.wait_for_update("rollback_completed")
    site.wait_for_history("succeeded", "failed")
    assert site.fetch_page() == "v1"
    for host in lab.hosts:
        assert run_in_task(host, "site_web", "cat", "/www/index.html") == "v1"

    site.new_client.shoal("down", "--yes", "-p", "site")


def test_no_manager_selects_by_files_until_all_are_upgraded(lab: VersionedLab, tmp_path: Path) -> None:
    token = create_deploy_token(lab, "notes")
    sites = {manager: Site(manager, "notes", 8091, tmp_path) for manager in lab.managers}
    first = sites[lab.managers[0]]
    first.write_release("v1")
    first.old_client.shoal("up", "--detach")

    first.write_release("v2")
    for manager, site in sites.items():
        for client in (site.new_client.try_shoal, connect_with_token(lab, manager, site, token)):
            assert_selection_is_refused(manager, client, "up --detach", "down --yes")

    first.new_client.shoal("down", "--yes", "-p", "notes")


def test_in_place_upgrade_keeps_containers_running() -> None:
    with booted_lab(managers=1, workers=0) as lab:
        [host] = lab.hosts
        start_cluster(lab, [host])
        host.docker("network", "create", "--driver", "overlay", "backend")
        host.docker("secret", "create", "password", "-", stdin="hunter2")
        route = ("--label", "shoal.web=http://shop.example.com", "--label", "shoal.web.port=80")
        create_service(host, "shop", "--network", "backend", "--publish", "8080:80", "--secret", "password", *route)
        standalone = ("--name", "standalone", "--env", f"NODE={host.name}", "--publish", "8081:80")
        host.docker("run", "--detach", *standalone, "busybox", *SERVE)
        lab.cluster.until_running("shop", 1)

        def wait_for_traffic() -> None:
            for port in (80, 8080, 8081):
                wait_for_responses(lab, [host], f"http://{host.ip}:{port}/", "--header", "Host: shop.example.com")

        def read_pids() -> dict[str, int]:
            running = [container["Id"] for container in call_host_api(host, "/containers/json")]
            return {id: call_host_api(host, f"/containers/{id}/json")["State"]["Pid"] for id in running}

        wait_for_traffic()
        host.assert_runs_release()
        pids, tasks = read_pids(), tasks_on(host)
        assert len(pids) == 2

        # Until its restart, the old daemon starts children from the new package, by their old module paths.
        host.install_current()
        host.kill_daemon("manager")
        lab.cluster.until_ready()
        file = lab.folder.path / "image.tar"
        file.write_bytes(archive([layer({"new": b"layer"})], ["loaded-during-upgrade:1"]))
        host.docker("load", "-i", str(file))
        for child in ("-m shoal manager", "-m worker.images.child"):
            assert REPO in host.imported_sources(child)

        host.stop()
        wait_for_traffic()
        host.start()
        lab.cluster.until_ready()
        wait_for_traffic()
        assert run_in_task(host, "shop", "cat", "/run/secrets/password") == "hunter2"
        assert host.docker("logs", "standalone") == f"started on {host.name}\n"

        # The new daemon also controls what the old one started: the resolver, the proxy and the container monitors.
        create_service(host, "blog", "--network", "backend", *(option.replace("shop", "blog") for option in route))
        wait_for_responses(lab, [host], f"http://{host.ip}/", "--header", "Host: blog.example.com")
        lab.cluster.until(lambda: run_in_task(host, "shop", "nslookup", "-type=a", "blog"), "the new name resolves")
        assert pids.items() <= read_pids().items()
        assert tasks <= tasks_on(host)
        host.docker("kill", "standalone")
        assert host.docker("wait", "standalone") == "137\n"


def test_upgrade_names_the_services_and_settings_that_its_steps_affect(tmp_path: Path) -> None:
    idle = {"image": "busybox", "command": "sleep 9999", "deploy": {"replicas": 0}}
    shared = {**idle, "volumes": ["/var/lib/shared/files:/files"]}
    services = {
        "plain": {**idle, "volumes": ["data:/data"]},
        "writer": shared,
        "uploads": {
            **shared,
            "deploy": {"replicas": 0, "update_config": {"order": "start-first", "failure_action": "rollback"}},
        },
        "worker": {**idle, "stop_grace_period": "1m"},
        "slow": {**idle, "deploy": {"replicas": 0, "update_config": {"delay": "1s"}}},
        "app": {**idle, "pre_start": [{"command": ["true"]}]},
    }
    with booted_lab(managers=1, workers=0) as lab:
        [host] = lab.hosts
        start_cluster(lab, [host])
        client = DaemonClient(parse_daemon_address(host.url))
        client.post("/shoal/v1/cluster/pins", {"Paths": "/var/lib/shared"})
        client.post("/shoal/v1/cluster/web/settings", {"Trusted": ["10.1.0.0/16"]})
        project = Site(host, "site", 8090, tmp_path).old_client
        for service in services.values():
            service["pull_policy"] = "never"
        project.write({"compose.yaml": json.dumps({"services": services, "volumes": {"data": {}}})})
        project.shoal("up", "--detach", "--yes")

        findings = describe_affected(fetch_cluster_state(client))

        named = [finding.text.partition(": ")[0] for finding in findings]
        assert named == ["site_writer", "site_worker", "site_slow", "site_app-pre_start-0", "10.1.0.0/16"]


def test_current_client_operates_the_previous_release(tmp_path: Path) -> None:
    with booted_lab(managers=1, workers=0) as lab:
        [host] = lab.hosts
        start_cluster(lab, [host])
        site = Site(host, "site", 8090, tmp_path)
        for version in ("v1", "v2"):
            site.write_release(version, script=f"echo started {version}; exec httpd -f -h /www")
            site.old_client.up()

        site.write_release("v3")
        task = site.new_client.running_task("web")["ID"]
        assert_selection_is_refused(host, site.new_client.try_shoal, *SELECTING_COMMANDS)
        deploy_user = connect_with_token(lab, host, site, create_deploy_token(lab, "site"))
        assert_selection_is_refused(host, deploy_user, "up --detach", "down --yes")
        assert site.new_client.running_task("web")["ID"] == task

        assert "site" in site.new_client.shoal("status")
        assert "started v2" in site.new_client.compose("logs")
        assert "Traceback" not in site.new_client.try_shoal("doctor").stderr
        site.new_client.shoal("rollback")
        assert site.fetch_page() == "v1"
        assert [*check_cluster_release(gather_cluster_facts(DaemonClient(parse_daemon_address(host.url))))] == []

        # A command without files covers the stack, so it needs no selection.
        site.new_client.compose("-p", "site", "stop")
        assert call_host_api(host, "/services/site_web")["Stopped"]
        site.new_client.compose("-p", "site", "start")
        assert site.fetch_page() == "v1"
        site.new_client.shoal("down", "--yes", "-p", "site")
        assert call_host_api(host, "/services") == []

        site.new_client.write({"stack.yaml": "services: {idle: {image: busybox, command: sleep 9999}}"})
        site.new_client.shoal("stack", "deploy", "--detach", "--resolve-image=never", "-c", "stack.yaml", "plain")
        lab.cluster.until_running("plain_idle", 1)


def test_node_of_an_unsupported_release_is_refused_until_it_has_gone_through_the_previous_one() -> None:
    with booted_lab(managers=1, workers=2) as lab:
        manager, worker, newcomer = lab.hosts
        manager.install(PREVIOUS_RELEASE)
        for host in (worker, newcomer):
            host.install(UNSUPPORTED_RELEASE)
        for host in lab.hosts:
            host.start()
        manager.docker("swarm", "init", "--advertise-addr", manager.ip)
        join = ("swarm", "join", "--token", manager.docker("swarm", "join-token", "-q", "worker").strip(), manager.ip)
        worker.docker(*join)
        lab.cluster.until(lambda: "shoal.0.7.0" in manager.docker("node", "ls"), "the worker reports its version")

        client = DaemonClient(parse_daemon_address(manager.url))
        refusal = describe_unsupported_release(f"worker {worker.name}")
        assert [finding.text for finding in check_cluster_release(gather_cluster_facts(client))] == [refusal]
        with pytest.raises(CliError, match="one minor version at a time"):
            DaemonClient(parse_daemon_address(worker.url)).get("/shoal/v1/volumes/targets")

        manager.install_current()
        manager.stop()
        manager.start()
        refusal = describe_unsupported_release(f"node {worker.name}")
        lab.cluster.until(lambda: refusal in worker.log.read_text(), "the worker's session is refused")
        with pytest.raises(LabError, match=describe_unsupported_release(f"node {newcomer.name}")):
            newcomer.docker(*join)

        for host in (worker, newcomer):
            host.stop()
            host.install(PREVIOUS_RELEASE)
            host.start()
        newcomer.docker(*join)
        lab.cluster.until_ready()
