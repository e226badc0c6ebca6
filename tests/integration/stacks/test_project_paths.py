"""Tests the paths that a compose project mounts, from a client whose files the cluster's nodes cannot see."""

import os
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.file_watch import running_watch
from tests.harness.lab import call_host_api, lab
from tests.harness.wait import until
from tests.projects.project import Project, Target

pytestmark = pytest.mark.long

IDLE = "image: busybox, pull_policy: never, command: sleep 9999, stop_signal: SIGKILL, restart: always"


@pytest.fixture(scope="module")
def target() -> Iterator[Target]:
    with lab(1, 2) as cluster_lab:
        yield Target(cluster_lab.hosts, is_local=False)


@pytest.fixture
def project(target: Target) -> Iterator[Project]:
    with TemporaryDirectory(prefix="shoal-project-", dir="/dev/shm") as home:  # lab hosts have their own /dev/shm
        created = Project(target, f"shop{os.urandom(2).hex()}", Path(home, "checkout"), Path(home))
        yield created
        created.shoal("down", "--volumes", "-p", created.name)


def deploy(project: Project) -> str:
    """Run `up -d`, and return its messages once every slot has settled on one running task."""
    result = project.try_shoal("up", "-d", "--yes")
    assert result.returncode == 0, result.stderr
    wait_until_settled(project)
    return result.stderr


def wait_until_settled(project: Project) -> None:
    def is_settled() -> bool:
        filters = {"label": [f"com.docker.stack.namespace={project.name}"]}
        services = call_host_api(project.target.hosts[0], "/services", filters=filters)
        for service in services:
            tasks = call_host_api(project.target.hosts[0], "/tasks", filters={"service": [service["ID"]]})
            live = [task for task in tasks if task["DesiredState"] in ("ready", "running")]
            wanted = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
            if not live or any(task["Spec"]["ContainerSpec"]["Mounts"] != wanted for task in live):
                return False
            if any(task["Status"]["State"] != "running" for task in live):
                return False
        return True

    until(is_settled, "all tasks run the current mounts", every=0.2)


def move_away(project: Project, service: str) -> None:
    """Drain the service's node until the service runs on another one."""
    node = project.running_task(service)["NodeID"]
    project.shoal("node", "update", "--availability", "drain", node)

    def has_moved() -> bool:
        filters = {"service": [f"{project.name}_{service}"], "desired-state": ["running"]}
        tasks = call_host_api(project.target.hosts[0], "/tasks", filters=filters)
        return [task["Status"]["State"] for task in tasks] == ["running"] and tasks[0]["NodeID"] != node

    until(has_moved, f"{service} runs on another node", every=0.2)
    project.shoal("node", "update", "--availability", "active", node)
    wait_until_settled(project)


def placed_volumes(project: Project) -> set[str]:
    volumes = call_host_api(project.target.hosts[0], "/shoal/v1/cluster/volumes")
    return {volume["Name"].removeprefix(f"{project.name}_") for volume in volumes if volume.get("Home")}


def test_files_travel_with_the_revision(project: Project):
    project.write(
        {
            "compose.yaml": f"""
                services:
                  web: {{{IDLE}, user: "1000", volumes: ["./site:/site:ro", "./app.conf:/app.conf"]}}
                  other: {{{IDLE}, volumes: ["./other.conf:/other.conf:ro"]}}
            """,
            "app.conf": "version 1",
            "other.conf": "other",
            "site/run": "#!/bin/sh\necho ran",
            "site/key": "secret",
        }
    )
    (project.directory / "site/key").chmod(0o600)
    (project.directory / "site/link").symlink_to("key")
    assert "+ files ./site\n    send  3 files" in project.try_shoal("plan").stdout
    assert "Sending ./site" in deploy(project)
    script = "/site/run; cat /site/link; echo; stat -c %a /site/key; cat /app.conf"
    assert project.exec("web", script).splitlines() == ["ran", "secret", "600", "version 1"]
    assert project.try_shoal("plan").returncode == 0
    assert "Sending" not in deploy(project)

    other = project.running_task("other")["ID"]
    project.write({"app.conf": "version 2", ".gitignore": "key", "site/new": "new"})
    (project.directory / "site/key").unlink()  # as in a fresh clone
    one_off = project.try_shoal("compose", "run", "--rm", "web", "cat", "/app.conf")
    assert one_off.stdout == "version 1"
    for result in (one_off, project.try_shoal("compose", "restart", "web")):
        assert "run `shoal up` to deploy your changes to ./site/new" in result.stderr
    assert "deletes outdated ones): ./site/key" in deploy(project)
    assert project.exec("web", "cat /site/new /site/key") == "newsecret"
    assert project.try_shoal("plan").returncode == 0
    assert project.exec("web", "cat /app.conf") == "version 2"
    assert project.running_task("other")["ID"] == other

    project.shoal("stack", "rollback", "--to", "1", project.name)
    wait_until_settled(project)
    move_away(project, "web")
    assert project.exec("web", script).splitlines() == ["ran", "secret", "600", "version 1"]
    assert "path.app.conf" not in placed_volumes(project)

    project.exec("web", "echo changed by the application >/app.conf")
    until(lambda: "path.app.conf" in placed_volumes(project), "the changed file has a primary", every=0.2)
    move_away(project, "web")
    assert project.exec("web", "cat /app.conf") == "changed by the application"


def test_new_path_inside_the_project_gets_a_volume_with_the_old_tasks_last_writes(project: Project):
    app = f"{IDLE}, volumes: ['.:/app'], pre_stop: [{{command: [sh, -c, 'mkdir -p /app/data; echo late >>/app/data/log']}}]"
    project.write({"compose.yaml": f"services: {{app: {{{app}}}}}", "data/code": "1"})
    deploy(project)

    db = f"{IDLE}, volumes: ['./data:/data']"
    project.write({"compose.yaml": f"services: {{app: {{{app}, depends_on: [db]}}, db: {{{db}}}}}"})
    project.write({"data/code": "2"})
    deploy(project)
    assert "path.data" in placed_volumes(project)
    assert project.exec("db", "cat /data/log; echo row >/data/row") == "late"
    assert project.exec("app", "cat /app/data/log /app/data/row") == "late\nrow"

    project.shoal("stack", "rollback", "--to", "1", project.name)
    wait_until_settled(project)
    assert project.exec("app", "cat /app/data/row /app/data/code") == "row\n1"


def test_data_survives_deploys_from_any_checkout(project: Project):
    project.write(
        {
            "compose.yaml": f"""
                services:
                  db: {{{IDLE}, user: "999", volumes: ["./postgres:/data", "./media:/media"]}}
                  web: {{{IDLE}, volumes: ["./media/public:/public:ro"]}}
            """,
            "postgres/PG_VERSION": "17",
            "media/public/logo.txt": "logo",
        }
    )
    messages = deploy(project)
    assert "./postgres holds a database" in messages
    assert "no effect" not in messages
    assert project.exec("db", "ls /data; echo row >/data/row; echo upload >/media/public/upload") == ""
    assert project.exec("web", "cat /public/upload /public/logo.txt") == "upload\nlogo"
    move_away(project, "db")

    task = project.running_task("db")["ID"]
    project.write({"postgres/row": "development", "media/public/upload": "development"})
    refused = project.try_shoal("up", "-d")
    assert refused.returncode == 15
    assert "would overwrite ./media/public/upload" in refused.stderr
    assert "x-shoal: {paths: {./media: {content: data}}}" in refused.stderr

    colleague = replace(project, directory=project.home / "colleague")
    colleague.directory.mkdir()
    shutil.copy(project.directory / "compose.yaml", colleague.directory)
    deploy(colleague)
    assert colleague.running_task("db")["ID"] == task
    refused = colleague.try_shoal("stack", "deploy", "-c", "compose.yaml", project.name)
    assert "the data of ./postgres is in a volume" in refused.stderr

    assert "keeping the data of ./postgres" in colleague.try_shoal("down", "--volumes").stderr
    assert colleague.compose("run", "--rm", "db", "cat", "/data/row", "/media/public/upload") == "row\nupload"

    with TemporaryDirectory(dir="/var/tmp") as visible:  # a checkout on the manager itself
        shutil.copy(project.directory / "compose.yaml", visible)
        deploy(replace(project, directory=Path(visible)))
    assert project.exec("db", "cat /data/row") == "row"


def test_a_renamed_path_keeps_its_data(project: Project):
    original = f"services: {{db: {{{IDLE}, volumes: ['./postgres:/data']}}}}\n"
    project.write({"compose.yaml": original})
    deploy(project)
    project.exec("db", "echo row >/data/row")

    renamed = original.replace("./postgres", "./data/db")
    setting = "x-shoal: {paths: {./data/db: {moved_from: ./postgres}}}"
    project.write({"compose.yaml": renamed})
    assert setting in project.try_shoal("plan").stderr
    project.shoal("down")
    refused = project.try_shoal("up", "-d")
    assert refused.returncode == 15
    assert setting in refused.stderr

    project.write({"compose.yaml": renamed + setting})
    deploy(project)
    assert project.exec("db", "cat /data/row") == "row"
    refused = project.try_shoal("stack", "deploy", "-c", "compose.yaml", project.name)
    assert "the data of ./data/db is in a volume" in refused.stderr


def test_a_directory_of_unchanged_files_is_renamed_without_a_setting(project: Project):
    for path in ("nginx", "proxy"):
        compose = f"services: {{web: {{{IDLE}, volumes: ['./{path}:/conf']}}}}"
        project.write({"compose.yaml": compose, f"{path}/site.conf": path})
        deploy(project)
    assert project.exec("web", "cat /conf/site.conf") == "proxy"


def test_a_directory_that_an_earlier_release_left_on_a_node_stops_the_deploy(project: Project):
    project.write({"compose.yaml": f"services: {{db: {{{IDLE}, volumes: ['./postgres:/data']}}}}"})
    hosts = project.target.hosts[:2]
    for host in hosts:
        host.run("sh", "-c", 'mkdir -p "$0" && touch "$0/PG_VERSION"', str(project.directory / "postgres"))
    refused = project.try_shoal("up", "-d")
    assert refused.returncode == 15
    assert f"on node {hosts[0].name}, {hosts[1].name} has files" in refused.stderr


def test_a_failed_migration_restores_the_files_under_the_running_service(project: Project):
    mounts = "volumes: ['./app:/app', './conf.d:/conf.d']"
    project.write(
        {
            "compose.yaml": f"""
                services:
                  migrate: {{image: busybox, pull_policy: never, command: grep good /app/code, {mounts}}}
                  web: {{{IDLE}, {mounts}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}
            """,
            "app/code": "good",
        }
    )
    project.shoal("up", "--wait", "--yes")
    task = project.running_task("web")["ID"]
    project.exec("web", "echo upload >/app/upload")

    project.write({"app/code": "broken", "conf.d/first": "broken"})
    assert project.try_shoal("up", "--wait", "--yes").returncode == 1
    script = "ls /conf.d; cat /app/upload /app/code"
    until(lambda: project.exec("web", script) == "upload\ngood", "the files are restored", every=0.2)
    assert project.running_task("web")["ID"] == task
    assert project.compose("run", "--rm", "--no-deps", "migrate", "sh", "-c", script) == "upload\ngood"


def test_files_that_a_clone_lacks_survive_down(project: Project):
    compose = f"services: {{web: {{{IDLE}, volumes: ['./certs:/certs:ro', './token:/token:ro', './conf:/conf']}}}}"
    ignored = {"certs/key": "key ", "token": "token ", "conf": "settings"}
    project.write({"compose.yaml": compose, ".gitignore": "\n".join(ignored), "certs/.gitkeep": "", **ignored})
    deploy(project)
    project.shoal("down")
    for name in ignored:
        (project.directory / name).unlink()
    deploy(project)
    assert project.exec("web", "cat /certs/key /token /conf") == "key token settings"

    def former_paths() -> set[str]:
        paths = call_host_api(project.target.hosts[0], f"/shoal/v1/cluster/stacks/{project.name}/paths")
        return set(paths["FormerContents"])

    assert not former_paths()
    project.shoal("down")
    assert former_paths() == {"certs", "token", "conf"}
    project.shoal("down", "--volumes")
    assert not former_paths()


def test_a_renamed_project_directory_stops_the_deploy(project: Project, monkeypatch):
    monkeypatch.setenv("SHOAL_CONFIG", str(project.home / "config"))
    original = replace(project, name="", directory=project.home / project.name)
    compose = f"services: {{db: {{{IDLE}, volumes: ['./postgres:/data']}}}}\n"
    original.write({"compose.yaml": compose})
    original.shoal("up", "-d")
    original.compose("run", "--rm", "db", "touch", "/data/row")

    copy = replace(original, directory=shutil.copytree(original.directory, project.home / "copy"))
    renamed = replace(original, directory=original.directory.rename(project.directory))
    refused = renamed.try_shoal("up", "-d")
    assert refused.returncode == 15
    assert f"add `name: {project.name}`" in refused.stderr
    assert copy.try_shoal("plan").returncode == 2
    assert renamed.try_shoal("plan", "-p", renamed.directory.name).returncode == 2

    renamed.write({"compose.yaml": f"{compose}name: {project.name}"})
    assert renamed.compose("run", "--rm", "db", "ls", "/data") == "row"


def test_a_program_that_drops_root_can_use_private_files_from_macos(project: Project):
    service = "build: ., command: sleep 9999, stop_signal: SIGKILL, volumes: ['./key:/key:ro', './app:/app']"
    project.write(
        {
            "compose.yaml": f"services: {{web: {{{service}}}}}",
            "Dockerfile": "FROM busybox\nRUN printf '%s\\n' root:x:0:0::/:/bin/sh db:x:70:70::/:/bin/sh >/etc/passwd",
            "key": "key\n",
            "app/settings": "old\n",
            "macos/sitecustomize.py": """
                import types
                from common.projectfiles import generation
                generation.sys = types.SimpleNamespace(platform="darwin")
            """,
        }
    )
    for name in ("key", "app/settings"):
        (project.directory / name).chmod(0o600)
    deploy(replace(project, client_source=Path(f"{project.directory}/macos{os.pathsep}{project.client_source}")))
    script = "su db -c 'echo new >>/app/settings; cat /key /app/settings; stat -c %a /key /app/settings'"
    assert project.exec("web", script).split() == ["key", "old", "new", "600", "600"]


def test_up_restores_what_a_killed_watch_synced(project: Project):
    project.write(
        {
            "compose.yaml": f"""
                name: {project.name}
                services:
                  web:
                    <<: {{{IDLE}}}
                    deploy: {{update_config: {{monitor: 100ms}}}}
                    volumes: ["./app:/app", "data:/data"]
                    develop:
                      watch:
                        - {{action: sync, path: ./src, target: /own}}
                        - {{action: sync, path: ./src, target: /app}}
                        - {{action: sync, path: ./src, target: /data}}
                volumes: {{data: {{}}}}
            """,
            "app/page": "released",
            "app/next": "released",
            "src/old": "local",
        }
    )
    deploy(project)
    project.exec("web", "echo stored >/data/page; echo old >/data/old")

    def read_files() -> list[str]:
        return sorted(project.exec("web", "mkdir -p /own; grep -r . /own /app /data").split())

    with running_watch(project.target.hosts[0].url, project.directory, "watch", "--no-up", is_killed=True):
        (project.directory / "src/old").unlink()
        project.write({"src/page": "draft", "src/next": "draft", "src/new/notes": "draft"})
        until(lambda: sum(line.endswith(":draft") for line in read_files()) == 9, "the edits are synced", every=0.5)
    project.exec("web", "echo upload >/data/new/upload; echo rewritten >/data/next; echo upload >/app/upload")

    other = replace(project, directory=project.home / "other")
    shutil.copytree(project.directory, other.directory)
    other.write({"app/next": "second"})
    plan = project.try_shoal("plan")
    assert (plan.returncode, "synced by watch → restored" in plan.stdout) == (2, True), plan.stdout + plan.stderr

    other.shoal("up", "--wait", "--yes")
    assert read_files() == [
        "/app/next:second",
        "/app/page:released",
        "/app/upload:upload",
        "/data/new/upload:upload",
        "/data/next:rewritten",
        "/data/old:old",
        "/data/page:stored",
    ]
    assert other.try_shoal("plan").returncode == 0


def test_watch_spares_mounts_and_its_edits_are_restored_after_a_rename_or_a_move(project: Project):
    shared = f"/dev/shm/{project.name}"
    for host in project.target.hosts:
        host.run("sh", "-ec", f"mkdir -p {shared}/www; echo released | tee {shared}/www/page {shared}/conf")
    compose = f"""
        name: {project.name}
        services:
          web:
            <<: {{{IDLE}}}
            deploy: {{update_config: {{monitor: 100ms}}}}
            volumes: ["{shared}/www:/app/www", "{shared}/conf:/app/conf", "data:/app/storage/data"]
            develop: {{watch: [{{action: sync, path: ./src, target: /app}}]}}
          mover:
            <<: {{{IDLE}}}
            deploy: {{update_config: {{monitor: 100ms}}}}
            volumes: ["moved:/moved"]
            develop: {{watch: [{{action: sync, path: ./src/www, target: /moved}}]}}
        volumes: {{data: {{}}, moved: {{}}}}
    """
    project.write({"compose.yaml": compose, "src/storage/notes": "local", "src/www/other": "local"})
    deploy(project)
    project.exec("web", "echo upload >/app/storage/data/upload")
    project.exec("mover", "echo stored >/moved/page")

    def read_files(service: str) -> list[str]:
        return sorted(project.exec(service, "grep -rs . /app /moved || true").split())

    with running_watch(project.target.hosts[0].url, project.directory, "watch", "--no-up") as read_output:
        shutil.rmtree(project.directory / "src/storage")
        until(lambda: "would empty the mount at /app/storage/data" in read_output(), "the deletion is refused")
        project.write({"src/conf": "draft", "src/www/page": "draft", "src/storage/data/page": "draft"})
        until(lambda: sum(":draft" in line for line in read_files("web")) == 3, "the edits are synced", every=0.5)
        until(lambda: read_files("mover") == ["/moved/page:draft"], "the edit is synced", every=0.5)

    source = project.host_of("mover")
    destination = next(host for host in project.target.hosts if host is not source)
    project.shoal("volume", "move", f"{project.name}_moved", destination.name)
    project.write({"compose.yaml": compose.replace("web:", "site:")})
    project.shoal("up", "--wait", "--yes")
    assert read_files("site") == ["/app/conf:released", "/app/storage/data/upload:upload", "/app/www/page:released"]
    assert read_files("mover") == ["/moved/page:stored"]


def deploy_watched_volume(project: Project, volume: str) -> None:
    """Deploy a service that has /data/page in a volume with these settings, and a watch rule from ./src to /data."""
    compose = f"""
        name: {project.name}
        services:
          web:
            <<: {{{IDLE}}}
            deploy: {{update_config: {{monitor: 100ms}}}}
            volumes: ["data:/data"]
            develop: {{watch: [{{action: sync, path: ./src, target: /data}}]}}
        volumes: {{data: {volume}}}
    """
    project.write({"compose.yaml": compose, "src/page": "local"})
    deploy(project)
    project.exec("web", "echo stored >/data/page")


def test_watch_warns_about_a_replicated_named_volume(project: Project):
    deploy_watched_volume(project, "{x-shoal: {copies: 1}}")
    warning = f"cannot restore the files synced into volume {project.name}_data"

    with running_watch(project.target.hosts[0].url, project.directory, "watch", "--no-up") as read_output:
        (project.directory / "src/page").unlink()
        until(lambda: warning in read_output(), "the deletion is reported")
        project.write({"src/page": "draft"})
        until(lambda: "draft" in project.exec("web", "cat /data/page || true"), "the edit is synced", every=0.5)
        assert read_output().count(warning) == 1
    deploy(project)
    assert project.exec("web", "cat /data/page").strip() == "stored"


def test_failed_restore_of_watched_files_is_reported_and_retried(project: Project):
    deploy_watched_volume(project, "{}")
    with running_watch(project.target.hosts[0].url, project.directory, "watch", "--no-up"):
        project.write({"src/page": "draft"})
        until(lambda: "draft" in project.exec("web", "cat /data/page"), "the edit is synced", every=0.5)
    project.exec("web", "mkdir /data/.shoal-restoring")  # takes the name of the restore's temporary file

    assert "files that watch synced, because their restore failed in /data" in deploy(project)
    assert project.exec("web", "cat /data/page").strip() == "draft"

    project.exec("web", "rmdir /data/.shoal-restoring")
    assert "restore failed" not in deploy(project)
    assert project.exec("web", "cat /data/page").strip() == "stored"
    assert project.try_shoal("plan").returncode == 0


def test_strict_stack_stops_only_before_the_first_files_from_outside_the_project(project: Project) -> None:
    def describe_deploy() -> tuple[int, bool]:
        result = project.try_shoal("up", "-d")
        return result.returncode, "would upload paths from outside" in result.stderr

    project.directory.mkdir(exist_ok=True)
    compose = f"name: {project.name}\nservices: {{web: {{{IDLE}, volumes: ['../keys:/keys:ro']}}}}"
    (project.directory / "compose.yaml").write_text(compose)
    project.shoal("stack", "strict", "on", project.name)
    assert describe_deploy() == (0, False)

    key = project.directory.parent / "keys/key"
    key.parent.mkdir(mode=0o700)
    assert describe_deploy() == (0, False)
    key.write_text("first")
    assert describe_deploy() == (1, True)

    deploy(project)
    project.shoal("down")
    key.write_text("second")
    assert describe_deploy() == (0, False)
