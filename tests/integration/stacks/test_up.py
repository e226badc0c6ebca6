"""Tests `shoal up` and related commands on one daemon: build, push, deploy, logs, plan, rollback and down."""

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

COMPOSE_FILE = """
services:
  web:
    build: {context: ., args: {WHO: you}}
    environment: {LEVEL: "${LEVEL}"}
    secrets: [key]
    networks: [inner]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
    deploy: {replicas: 2, update_config: {parallelism: 0, monitor: 100ms}}
  db: {image: "busybox:latest", command: sleep 100000, stop_signal: SIGKILL, networks: [inner]}
networks: {inner: {}}
volumes: {data: {}}
secrets: {key: {file: ./key}}
"""
DEPENDS_ON_COMPOSE = """
services:
  init: {image: "busybox:latest", command: sleep 0.5}
  web:
    image: busybox:latest
    command: sleep 100000
    stop_signal: SIGKILL
    depends_on: {init: {condition: service_completed_successfully}}
"""
SIGNAL_ON_CHANGE_COMPOSE = """
services:
  web:
    image: busybox:latest
    command: ["sh", "-c", "trap 'cat /run/secrets/key >/heard' HUP; touch /heard; while :; do sleep 0.1; done"]
    secrets: [key]
    stop_signal: SIGKILL
    x-shoal: {on_change: SIGHUP}
secrets: {key: {file: ./key}}
"""
EXIT_ON_CHANGE_COMPOSE = """
services:
  web:
    image: busybox:latest
    command: ["sh", "-c", "trap exit TERM; touch /trapped; while :; do sleep 0.1; done"]
    secrets: [key]
    restart: always
    x-shoal: {on_change: SIGTERM}
secrets: {key: {file: ./key}}
"""
ANONYMOUS_VOLUME_COMPOSE = """
services:
  db:
    image: busybox:latest
    command: ["sh", "-c", "ls /own /data; mkdir -p /own; touch /own/row /data/row; echo started; exec sleep 100000"]
    environment: {LEVEL: "${LEVEL}"}
    restart: always
    stop_signal: SIGKILL
    volumes: ["/data"]
"""
ADDITIONAL_CONTEXTS_COMPOSE = """
services:
  a:
    build:
      dockerfile_inline: |
        FROM z
        LABEL of=shop
        COPY --from=beside note /note
        RUN --mount=type=ssh,id=own,required test -S /run/buildkit/ssh_agent.0
        CMD exec sleep 100000
      additional_contexts: {z: "service:z", beside: ./beside}
      ssh: [own=./agent]
    stop_signal: SIGKILL
  z: {build: {context: ., args: [WHO=other]}, deploy: {replicas: 0}}
"""
DOCKERFILE = """
FROM busybox
LABEL of=shop
ARG WHO
RUN echo hello $WHO >/hello
CMD cat /hello /run/secrets/key; exec sleep 100000
"""


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon("--registry", "localhost:5000") as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


class ComposeProject:
    """Runs `shoal` in a compose project directory named shop."""

    def __init__(self, services: Services, path: Path) -> None:
        self.services, self.path = services, path / "shop"
        self.path.mkdir()
        self.write("compose.yaml", COMPOSE_FILE)
        self.write("Dockerfile", DOCKERFILE)
        self.write("key", "one")
        self.write(".env", "LEVEL=1\n")

    def write(self, name: str, text: str) -> None:
        (self.path / name).write_text(text)

    def start(self, *args: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "shoal", "-H", self.services.daemon.url, *args],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=self.path,
            env={"SHOAL_SERVICE_MONITOR": "0.3", **os.environ, "PYTHONPATH": str(REPO)},
        )  # fmt: skip

    def shoal(self, *args: str, code: int = 0) -> str:
        """Run `shoal`, assert that it exits with `code`, and return its stdout, or else its stderr without the target line."""
        process = self.start(*args)
        out, err = process.communicate(timeout=100)
        assert process.returncode == code, out + err
        return out or re.sub(r"\AStack \S+ on context .*\n", "", err)

    def tasks(self) -> set[str]:
        return {task["ID"] for name in ("web", "db") for task in self.services.running(f"shop_{name}")}


@pytest.fixture
def project(services: Services, tmp_path: Path) -> Iterator[ComposeProject]:
    """Provide a project directory, and remove its services, images, build cache and volumes afterward."""
    yield ComposeProject(services, tmp_path)
    services.remove_all()
    services.daemon.call_api("/images/prune", "POST", filters={"dangling": ["false"], "label": ["of=shop"]})
    services.daemon.call_api("/build/prune", "POST", all="1")
    services.daemon.call_api("/volumes/prune", "POST", filters={"all": ["true"]})


def test_compose_errors_are_reported_with_line_numbers(project: ComposeProject) -> None:
    project.write("compose.yaml", "services:\n  web:\n    image: busybox:$TAG\n")
    warning, error = project.shoal("plan", code=15).splitlines()
    assert (
        warning
        == "compose.yaml, line 3: variable TAG is not set, defaulting to an empty string (use $$ for a literal $)"
    )
    assert error.startswith("compose.yaml, line 3: services.web.image: ")
    assert error.endswith(": TAG is not set")
    project.write("compose.yaml", "services:\n  web:\n    build: {context: ., dockerfile: File}\n")
    output = project.shoal("up", code=17)
    assert "line 3: services.web.build: " in output
    assert "does not exist: set build.dockerfile" in output
    project.write("File", "FORM busybox")
    assert "line 3: services.web.build: dockerfile parse error on line 1" in project.shoal("up", code=17)


def test_project_lifecycle_up_plan_update_rollback_down(project: ComposeProject) -> None:
    project.shoal("up", "--wait")
    web = project.services.running("shop_web")
    assert project.services.exec(web[0], "cat", "/hello", "/run/secrets/key") == "hello you\none"
    assert "localhost:5000/shop-web:latest@sha256:" in web[0]["Spec"]["ContainerSpec"]["Image"]
    before = project.tasks()
    assert project.shoal("plan").startswith("No changes")
    project.shoal("up", "--wait")
    assert project.tasks() == before

    project.write(".env", "LEVEL=2\n")
    project.write("key", "two")
    plan = project.shoal("plan", code=2)
    assert "2 tasks will restart: environment.LEVEL, secrets.shop_key" in plan
    assert project.shoal("up", "--dry-run") == plan
    assert project.tasks() == before
    project.shoal("up", "--wait")
    assert {
        project.services.exec(task, "cat", "/run/secrets/key") for task in project.services.running("shop_web")
    } == {"two"}
    assert len(project.tasks() & before) == 1, "the other service's task is unchanged"

    history = project.shoal("stack", "history", "--format", "{{.Number}} {{.By}}", "shop").splitlines()
    assert [line.partition(" ")[0] for line in history] == ["2", "1"]
    assert "+      LEVEL: '2'" in project.shoal("stack", "diff", "shop", "1", "2")
    assert project.shoal("stack", "diff", "shop", "2") == ""
    _, progress = project.start("stack", "rollback", "shop").communicate(timeout=100)
    assert "web  2/2 running\n" in progress
    assert {
        project.services.exec(task, "cat", "/run/secrets/key") for task in project.services.running("shop_web")
    } == {"one"}
    assert "rollback to 1" in project.shoal("stack", "history", "shop")

    docker = project.services.daemon.docker
    assert "shop_web" in docker("stack", "services", "shop")
    docker("volume", "create", "other_data")
    project.shoal("down", "-v")
    assert project.services.containers("shop_web") == []
    assert docker("volume", "ls", "-q") == "other_data\n"
    docker("volume", "rm", "other_data")
    call_api = project.services.daemon.call_api
    until(
        lambda: "shop" not in f"{call_api('/networks')} {call_api('/secrets')}", "all objects of the stack are removed"
    )
    assert "stack shop does not exist" in project.shoal("down")


def test_down_deletes_the_declared_volumes_of_a_removed_stack(project: ComposeProject) -> None:
    service = "{image: busybox, volumes: ['data:/data', 'outside:/outside', 'manual:/manual']}"
    volumes = "{data: , manual: , outside: {external: true, name: shop_outside}}"
    project.write("compose.yaml", f"services: {{db: {service}}}\nvolumes: {volumes}")
    node = project.services.daemon
    node.docker("volume", "create", "shop_manual")
    for name in ("shop_outside", "shop_data"):
        node.docker("volume", "create", "--label", "com.docker.stack.namespace=shop", name)
    until(lambda: "shop_data" in str(node.call_api("/shoal/v1/cluster/volumes")), "the node reports the volume")

    project.shoal("down", "-v")
    remaining = {name for name in node.docker("volume", "ls", "-q").split() if name.startswith("shop_")}
    assert remaining == {"shop_manual", "shop_outside"}
    node.docker("volume", "rm", *remaining)


def test_build_uses_another_service_image_as_context(project: ComposeProject) -> None:
    """The build also uses an additional context directory and an SSH agent."""
    project.write("compose.yaml", ADDITIONAL_CONTEXTS_COMPOSE)
    (project.path / "beside").mkdir()
    project.write("beside/note", "from beside")
    with socket.socket(socket.AF_UNIX) as agent:
        agent.bind(str(project.path / "agent"))
        project.shoal("up", "--wait")
    [web] = project.services.running("shop_a")
    assert project.services.exec(web, "cat", "/hello", "/note") == "hello other\nfrom beside"
    project.shoal("down")


def test_up_supports_service_selection_scale_and_no_build(project: ComposeProject) -> None:
    project.write("compose.yaml", "services: {web: {build: ., image: unbuilt}}")
    output = project.shoal("up", "--no-build", code=17)
    assert "service web has no image: localhost:5000/unbuilt:latest has not been built" in output
    project.write("compose.yaml", COMPOSE_FILE)
    project.shoal("up", "--wait", "--scale", "web=1", "--build")
    [web], [db] = (project.services.running(f"shop_{name}") for name in ("web", "db"))
    project.write("Dockerfile", DOCKERFILE.replace("hello", "changed"))
    project.write("compose.yaml", COMPOSE_FILE.replace("sleep 100000", "sleep 100001"))
    plan = project.shoal("plan", "--scale", "web=1", code=2)
    assert "localhost:5000/shop-web:latest (to be built)" in plan
    assert "2 to change" in plan
    assert project.shoal("up", "--dry-run", "--no-build", "--scale", "web=1", "web").startswith("No changes")
    project.shoal("up", "--wait", "--no-build", "--scale", "web=1", "db")
    assert project.services.running("shop_web") == [web]
    assert project.services.running("shop_db")[0]["ID"] != db["ID"]
    project.shoal("up", "--wait", "web")
    tasks = project.services.running("shop_web")
    assert {project.services.exec(task, "cat", "/changed") for task in tasks} == {"changed you\n"}
    assert len(tasks) == 2
    project.shoal("down")


def test_existing_image_runs_until_the_code_changes_and_a_missing_one_is_rejected(project: ComposeProject) -> None:
    template = "services: {web: {image: '%s', command: sleep 100000, stop_signal: SIGKILL, %s}}"
    project.write("compose.yaml", template % ("busybox:latest", "build: ."))
    assert "existing image" not in project.shoal("up", "--wait")  # there is no Dockerfile, so a build would fail
    before = project.tasks()
    assert project.shoal("plan").startswith("No changes")

    project.write("compose.yaml", template % ("localhost:5000/typo", ""))
    for command in ("plan", "up"):
        assert "line 1: services.web.image: image localhost:5000/typo is not on any" in project.shoal(command, code=15)
    assert project.tasks() == before

    project.write("compose.yaml", template % ("busybox:latest", "build: ."))
    project.write("Dockerfile", DOCKERFILE.replace("hello", "changed"))
    project.shoal("plan", code=2)
    project.shoal("up", "--wait")
    [web] = project.services.running("shop_web")
    assert project.services.exec(web, "cat", "/changed") == "changed\n"
    assert web["Spec"]["Placement"]["Platforms"][0]["OS"] == "linux"
    assert project.shoal("plan").startswith("No changes")
    project.shoal("down")


def test_changed_secret_signals_tasks_without_restart(project: ComposeProject) -> None:
    project.write("compose.yaml", SIGNAL_ON_CHANGE_COMPOSE)
    project.shoal("up", "--wait")
    [web] = project.services.running("shop_web")
    for content in ("second, and longer", "3"):
        project.write("key", content)
        assert "2 to change; no running tasks will restart" in project.shoal("plan", code=2)
        project.shoal("up", "--wait")
        until(
            lambda content=content: project.services.exec(web, "cat", "/heard") == content,
            "the task read its secret again",
        )
    assert project.services.running("shop_web")[0]["ID"] == web["ID"]
    project.shoal("stack", "rollback", "shop")
    until(
        lambda: project.services.exec(web, "cat", "/heard") == "second, and longer", "the task has the previous secret"
    )
    project.shoal("down")


def test_task_that_exits_on_its_reload_signal_is_restarted(project: ComposeProject) -> None:
    """The signal is also the stop signal, but no user has stopped the container."""
    project.write("compose.yaml", EXIT_ON_CHANGE_COMPOSE)
    project.shoal("up", "--wait")
    [web] = project.services.running("shop_web")
    until(lambda: "trapped" in project.services.exec(web, "ls", "/"), "the task handles the signal")

    project.write("key", "second")
    project.shoal("up", "--detach")
    until(
        lambda: [task for task in project.services.running("shop_web") if task["ID"] != web["ID"]],
        "a replacement is running",
    )
    stopped = project.shoal("service", "ps", "-q", "--filter", "desired-state=shutdown", "shop_web").split()
    assert project.shoal("inspect", "--format", "{{.StopReason}}", *stopped) == "exited\n"
    project.shoal("down")


def test_services_start_in_dependency_order(project: ComposeProject) -> None:
    project.write("compose.yaml", DEPENDS_ON_COMPOSE)
    project.shoal("up", "-d", "--wait", "--wait-timeout", "60")
    [init], [web] = (project.services.tasks(f"shop_{name}") for name in ("init", "web"))
    assert init["Status"]["State"] == "complete"
    assert web["Status"]["State"] == "running"
    assert project.shoal("plan", code=2).startswith("> service shop_init\n    1 task exited and will run again\n")
    project.shoal("up", "--wait")
    assert len(project.services.tasks("shop_init")) == 2, "init runs again, as with docker compose"
    assert project.services.tasks("shop_web")[0]["ID"] == web["ID"]
    project.write("compose.yaml", DEPENDS_ON_COMPOSE.replace("sleep 0.5", "sh -c 'echo oops; exit 3'"))
    output = project.shoal("up", "--wait", code=1)
    assert "service init: task: non-zero exit (3): oops" in output
    project.write("compose.yaml", "services: {init: {image: busybox, command: sh -c 'echo oops; exit 3'}}")
    assert project.shoal("up") == "init.1 | oops\n", "init runs again, and `up` returns when it exits"
    project.shoal("down")


def test_relative_bind_mount_pins_service_to_local_node(project: ComposeProject) -> None:
    project.write("compose.yaml", "services: {web: {image: busybox, command: sleep 99, volumes: ['.:/site']}}")
    node = project.services.daemon.docker("info", "--format", "{{.Swarm.NodeID}}").strip()
    project.shoal("up", "--wait")
    [web] = project.services.running("shop_web")
    assert (web["NodeID"], project.services.exec(web, "cat", "/site/key")) == (node, "one")
    project.write("compose.yaml", "services: {web: {image: busybox, command: sleep 99, volumes: ['./new/site:/site']}}")
    project.shoal("up", "--wait")
    stat = (project.path / "new/site").stat()
    assert (stat.st_uid, stat.st_gid, f"{stat.st_mode:o}") == (0, 0, "40755")
    project.shoal("down")


def test_data_outside_named_volumes_persists_as_in_docker_compose(project: ComposeProject) -> None:
    services, call_api = project.services, project.services.daemon.call_api
    project.write("compose.yaml", ANONYMOUS_VOLUME_COMPOSE)

    def task_hostname() -> str:
        [task] = services.running("shop_db")
        return services.exec(task, "hostname")

    def preserved_directories() -> tuple[str, ...]:
        """Return the directories in which the current task found earlier data at startup."""
        [task] = services.running("shop_db")
        id = task["Status"]["ContainerStatus"]["ContainerID"]
        until(lambda: "started" in services.daemon.docker("logs", id), "the task has listed and written its data")
        log = services.daemon.docker("logs", id)
        return tuple(directory for directory in ("/own", "/data") if f"{directory}:\nrow" in log)

    project.shoal("up", "--wait")
    assert preserved_directories() == ()
    name, [first] = task_hostname(), services.running("shop_db")
    call_api(f"/containers/{first['Status']['ContainerStatus']['ContainerID']}/kill", "POST")
    until(lambda: [t for t in services.running("shop_db") if t["ID"] != first["ID"]], "a replacement task is running")
    assert (preserved_directories(), task_hostname()) == (("/own", "/data"), name), "all data survives a crash"
    project.write(".env", "LEVEL=2\n")
    project.shoal("up", "--wait")
    assert preserved_directories() == ("/data",), "an update creates a new container"
    assert task_hostname() == name
    [updated] = services.running("shop_db")
    assert call_api(f"/containers/{name.strip()}/json")["Id"] == updated["Status"]["ContainerStatus"]["ContainerID"]
    project.write(".env", "LEVEL=3\n")
    project.shoal("up", "--wait", "-V")
    assert preserved_directories() == ()
    project.shoal("down")
    assert call_api("/volumes")["Volumes"], "anonymous volumes remain, as with docker compose"
    project.shoal("up", "--wait")
    assert preserved_directories() == ()
    [current] = services.daemon.docker("volume", "ls", "-q", "--filter", "dangling=false").split()
    assert "keeping anonymous volumes" in project.shoal("down", "-v")
    until(lambda: current not in services.daemon.docker("volume", "ls", "-q"), "the attached volume is removed")
    assert call_api("/volumes")["Volumes"], "detached volumes remain, as with docker compose"
    project.shoal("volume", "prune", "-f", "--filter", "label=com.docker.stack.namespace=shop")
    assert not call_api("/volumes")["Volumes"]


def test_changed_volume_driver_opts_are_rejected_without_stopping_tasks(project: ComposeProject) -> None:
    file = """
        services: {db: {image: busybox, command: sleep 99, volumes: ['data:/d']}}
        volumes: {data: {driver_opts: {type: tmpfs, device: tmpfs, o: size=%s}}}
    """
    project.write("compose.yaml", file % "1m")
    project.shoal("up", "--wait")
    [before] = project.services.running("shop_db")
    project.write("compose.yaml", file % "2m")
    output = project.shoal("up", "--wait", code=15)
    assert "volume shop_data already exists on " in output
    assert "with different driver_opts" in output
    assert project.services.running("shop_db") == [before]
    project.shoal("down", "-v")
    project.shoal("up", "--wait")
    project.shoal("down", "-v")


def test_external_volume_is_never_created_or_removed(project: ComposeProject) -> None:
    file = "services: {db: {image: busybox, command: sleep 99, volumes: ['old:/d']}}\nvolumes: {old: {external: true}}"
    project.write("compose.yaml", file)
    assert 'external volume "old" not found' in project.shoal("up", "-d", code=15)
    docker = project.services.daemon
    assert (
        "external volume"
        in docker.docker_result(
            "run", "--mount", "type=volume,src=old,dst=/d,volume-label=shoal.external", "busybox"
        ).stderr
    )
    assert docker.docker("volume", "ls", "-q") == ""
    docker.docker("volume", "create", "old")
    project.shoal("up", "--wait")
    project.shoal("down", "-v")
    assert docker.docker("ps", "-aq", "--filter", "volume=old") == ""
    assert docker.docker("volume", "rm", "old") == "old\n"


def test_port_conflict_is_rejected_before_any_change(project: ComposeProject) -> None:
    project.services.daemon.launch("mine", "sleep", "99", PortBindings={"80/tcp": [{"HostPort": "8090"}]})
    project.write(
        "compose.yaml", "services:\n  web:\n    image: busybox\n    ports: ['8090:80']\n    command: sleep 99"
    )
    output = project.shoal("up", "--wait", code=15)
    assert output.startswith("compose.yaml, line 4: services.web.ports: port 8090/tcp on node ")
    assert "is in use by container mine" in output
    assert project.services.api.services() == []
    project.services.daemon.remove_containers("mine")
    [addresses] = project.shoal("up", "-d").splitlines()
    assert addresses == "web  https://web.shop.localhost  http://localhost:8090"
    project.shoal("down")


def test_foreground_up_streams_logs_until_interrupted(project: ComposeProject) -> None:
    process = project.start("up", "--rm")
    assert process.stdout is not None
    lines = {process.stdout.readline() for _ in range(2)}
    assert {line.partition("|")[2] for line in lines} == {" hello you\n"}
    assert {line.partition(" ")[0] for line in lines} <= {"web.1", "web.2"}
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=60)
    assert process.returncode == 130
    assert project.tasks() == set()


def test_all_compose_errors_are_reported_together_before_building(project: ComposeProject) -> None:
    project.write(
        "compose.yaml", "services:\n  a:\n    image: x\n    tty: maybe\n  b:\n    image: x\n    ports: ['1:2:3:4']\n"
    )
    output = project.shoal("up", code=15)
    assert [line.partition(": ")[0] for line in output.splitlines()] == ["compose.yaml, line 4", "compose.yaml, line 7"]
    project.write("compose.yaml", "services: {a: {build: ., deploy: {placement: {constraints: [nonsense]}}}}")
    assert project.shoal("up", code=15).startswith("compose.yaml, line 1: services.a: "), (
        "the error is reported before any build"
    )
    (project.path / "compose.yaml").unlink()
    assert "no compose file found in this directory or its parents" in project.shoal("up", code=14)


def test_service_moves_to_new_network_that_reuses_subnet(project: ComposeProject) -> None:
    """Each new network reuses the subnet of the previous one, to which the service's old tasks were attached."""
    for name in ("one", "two", "one"):
        service = f"{{image: busybox, command: sleep 99, stop_signal: KILL, networks: [{name}]}}"
        project.write("compose.yaml", f"services: {{web: {service}}}\nnetworks: {{{name}: {{}}}}")
        project.shoal("up", "--wait", "--wait-timeout", "60")
    project.shoal("down")


def test_rollback_returns_the_anonymous_volume_that_a_rename_detached(project: ComposeProject) -> None:
    file = "services: {%s: {image: busybox, command: sleep 999, stop_signal: SIGKILL, volumes: [/data], deploy: {mode: global}}}"
    project.write("compose.yaml", file % "db")
    project.shoal("up", "--wait")
    [task] = project.services.running("shop_db")
    project.services.exec(task, "touch", "/data/row")

    project.write("compose.yaml", file % "postgres")
    assert "service db: this deploy detaches the data in /data" in project.shoal("up", "-d")
    assert "detaches" not in project.shoal("rollback", "--to", "1")
    [task] = project.services.running("shop_db")
    assert project.services.exec(task, "ls", "/data").strip() == "row"
    project.shoal("down", "-v")
