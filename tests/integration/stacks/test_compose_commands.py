"""Tests the daily compose workflow as a user with the deploy role, who reaches the node over TLS."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

pytestmark = pytest.mark.long

COMPOSE = """
name: shop
x-defaults: &defaults {image: busybox, pull_policy: never, stop_signal: KILL}
services:
  web:
    <<: *defaults
    command: sh -c 'echo web here; exec sleep 100000'
    environment: {WORD: hello}
    ports: ['8080:80']
    volumes: [data:/data]
    secrets: [key]
    depends_on: [db]
  db:
    <<: *defaults
    command: sh -c 'echo db here; exec nc -ll -p 5432 -e cat'
  check:
    <<: *defaults
    command: sh -c 'echo checked; exit 3'
    profiles: [tools]
  report:
    <<: *defaults
    depends_on: {check: {condition: service_completed_successfully}}
    profiles: [tools]
volumes: {data: {}}
secrets: {key: {file: ./key}}
"""


class Project:
    """Runs the CLI in the project's directory and the node's network namespace, with the context of `user`."""

    def __init__(self, host: Daemon, directory: Path) -> None:
        self.host, self.directory = host, directory
        self._env = {**os.environ, "SHOAL_CONFIG": str(directory / "config"), "PYTHONPATH": str(REPO)}

    def spawn(self, *args: str, user: str = "alice", stdin: int = subprocess.PIPE) -> subprocess.Popen[str]:
        target = ("--context", user) if user else ("-H", self.host.url)
        command = self.host.inside(sys.executable, "-m", "shoal", *target, *args)
        pipe = subprocess.PIPE
        return subprocess.Popen(
            command, stdin=stdin, stdout=pipe, stderr=pipe, text=True, cwd=self.directory, env=self._env
        )

    def run(self, *args: str, stdin: str = "", user: str = "alice") -> tuple[int, str, str]:
        with self.spawn(*args, user=user) as process:
            try:
                out, errors = process.communicate(stdin, timeout=120)
            finally:
                process.kill()
        return process.returncode, out, errors

    def output(self, *args: str, stdin: str = "", user: str = "alice") -> str:
        code, out, errors = self.run(*args, stdin=stdin, user=user)
        assert code == 0, errors
        return out


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    """Provide the deployed project. Tests leave `web` and `db` running."""
    directory = tmp_path_factory.mktemp("project")
    (directory / "compose.yaml").write_text(COMPOSE)
    (directory / "key").write_text("secret\n")
    with daemon() as host:
        host.docker("swarm", "init", "--advertise-addr", host.address)
        host.stop()
        host.flags = ("--hosts", host.url, "--hosts", "tcp://0.0.0.0:2376")
        host.start()
        host.docker("load", "-i", str(busybox_archive()))
        project = Project(host, directory)
        for name, *role in (
            ("alice", "deploy", "--stack", "shop"),
            ("bob", "deploy", "--stack", "blog"),
            ("vera", "view"),
        ):
            project.output("user", "create", name, "--role", *role, user="")
            project.output("context", "import", name, f"{name}.dockercontext", user="")
        project.output("up", "-d")
        yield project
        project.output("down", "-v")


def test_exec_forwards_input_to_a_service(shop: Project) -> None:
    dump = "insert into t\n" * 1_000_000  # more than the socket buffers hold
    assert shop.run("exec", "web", "wc", "-c", stdin=dump) == (0, f"{len(dump)}\n", "")
    assert shop.output("exec", "web", "cat", stdin=dump) == dump
    assert shop.run("exec", "-i=false", "web", "wc", "-c", stdin="x") == (0, "0\n", "")


def test_exec_warns_about_input_that_a_container_does_not_receive(shop: Project) -> None:
    assert shop.run("exec", "shop_web.1", "wc", "-c", stdin="x") == (0, "0\n", "WARNING: input is ignored without -i\n")
    assert shop.run("exec", "shop_web.1", "wc", "-c") == (0, "0\n", "")


def test_compose_exec_and_cp_reach_a_service(shop: Project) -> None:
    assert shop.run("compose", "exec", "-T", "web", "sh", "-c", "cat; exit 7", stdin="in") == (7, "in", "")
    shop.output("compose", "cp", "key", "web:/copied")
    shop.output("compose", "-p", "shop", "cp", "web:/copied", "back")
    assert (shop.directory / "back").read_text() == "secret\n"


def test_logs_and_ps_default_to_the_project(shop: Project) -> None:
    for args in (("logs",), ("logs", "web", "db"), ("compose", "logs")):
        assert {"web.1 | web here", "db.1 | db here"} <= {
            " ".join(line.split()) for line in shop.output(*args).splitlines()
        }
    with shop.spawn("compose", "logs", "-f", "-n1", "--no-log-prefix", "web", "db") as process:
        try:
            assert {process.stdout.readline(), process.stdout.readline()} == {"web here\n", "db here\n"}
        finally:
            process.kill()
    assert shop.output("compose", "ps", "--format", "{{.Service}} {{.Ports}}").split() == [
        "db",
        "web",
        "0.0.0.0:8080->80/tcp",
    ]


def test_volumes_events_and_replica_logs_select_services(shop: Project) -> None:
    until(lambda: shop.output("compose", "volumes", "-q") == "shop_data\n", "the node has reported the volume")
    assert shop.output("compose", "volumes", "-q", "db") == ""
    assert shop.output("compose", "logs", "--index", "1", "db").split() == ["db.1", "|", "db", "here"]

    shop.output("compose", "exec", "db", "true")
    shop.output("compose", "exec", "web", "true")
    lines = shop.output("compose", "events", "--json", "--since", "1h", "--until", "0s", "db", user="vera")
    assert {json.loads(line)["service"] for line in lines.splitlines()} == {"db"}


def test_up_of_a_service_ignores_the_missing_env_file_of_another(shop: Project) -> None:
    (shop.directory / "missing.yaml").write_text("services: {web: {env_file: missing.env}}")
    before = shop.output("compose", "ps", "-q")
    shop.output("compose", "-f", "compose.yaml", "-f", "missing.yaml", "up", "-dy", "db")
    shop.output("compose", "up", "-dy")
    assert shop.output("compose", "ps", "-q") == before


def test_stop_start_and_force_recreate(shop: Project) -> None:
    assert shop.output("stop") == "shop\n"
    shop.output("compose", "up", "-d", "--no-deps", "web")
    assert shop.output("compose", "ps", "--services") == "web\n"
    shop.output("compose", "start", "db")
    before = shop.output("compose", "ps", "-q").split()
    shop.output("compose", "up", "-d", "--force-recreate", "web")
    after = shop.output("compose", "ps", "-q").split()
    assert [container in after for container in before] == [True, False]


def test_up_exits_with_the_code_of_a_service(shop: Project) -> None:
    code, out, errors = shop.run("compose", "up", "--exit-code-from", "check", "check")
    shop.output("service", "rm", "shop_check")
    assert code == 3, errors
    assert "checked" in out


def test_up_exits_with_the_code_of_a_service_whose_update_is_rolled_back(shop: Project) -> None:
    override = shop.directory / "running.yaml"
    override.write_text("services: {check: {command: sleep 100000}}")
    shop.output("compose", "-f", "compose.yaml", "-f", "running.yaml", "up", "--wait", "check")
    code, _, errors = shop.run("compose", "-f", "compose.yaml", "up", "--exit-code-from", "check", "check")
    shop.output("service", "rm", "shop_check")
    assert code == 3, errors


def service_names(shop: Project) -> set[str]:
    return {service["Spec"]["Name"] for service in shop.host.call_api("/services")}


def test_one_off_command_has_the_configuration_of_its_service(shop: Project) -> None:
    shop.output("exec", "web", "sh", "-c", "echo stored >/data/file")
    history = shop.output("stack", "history", "--format", "{{.Number}}")
    script = "echo $WORD $EXTRA; cat /run/secrets/key /data/file -; nslookup db. >/dev/null && echo found >&2; exit 5"
    code, output, errors = shop.run(
        "compose", "run", "--rm", "--no-deps", "-e", "EXTRA=x", "web", "sh", "-c", script, stdin="input\n"
    )
    target, _, command_errors = errors.partition("\n")
    assert target.startswith("Stack shop on context alice")
    assert (code, output, command_errors) == (5, "hello x\nsecret\nstored\ninput\n", "found\n")
    assert service_names(shop) == {"shop_web", "shop_db"}
    assert shop.output("stack", "history", "--format", "{{.Number}}") == history


def test_one_off_command_reports_why_it_cannot_start(shop: Project) -> None:
    code, _, errors = shop.run("compose", "run", "check", "missing")
    assert (code, "executable file not found" in errors) == (127, True), errors
    for user, message in (("bob", "access to stack shop is denied"), ("vera", "not allowed to run one-off commands")):
        code, _, errors = shop.run("compose", "run", "check", user=user)
        assert (code, message in errors) == (1, True), errors
    code, _, errors = shop.run("compose", "run", "-v", "/etc:/host", "check")
    assert (code, "is not allowed to mount" in errors) == (1, True), errors


def test_one_off_command_exchanges_files_with_the_client(shop: Project, tmp_path: Path) -> None:
    """The node does not reveal its files to a deploy user, so the client copies them, as it does from another machine."""
    (backups := tmp_path / "backups").mkdir(mode=0o700)
    (backups / "latest").symlink_to("old")
    for name in ("old", "edited", "expired"):
        (backups / name).write_text("one\n")
    (single := tmp_path / "single").write_text("two\n")
    untouched = (backups / "old").stat().st_ino
    volumes = len(shop.host.call_api("/volumes")["Volumes"])

    script = "cd /backup; mkdir sub; cat latest /in/single >sub/new; echo two >edited; rm expired; echo x >>/in/single; exit 4"
    mounts = ("-v", f"{backups}:/backup", "-v", f"{single}:/in/single")
    code, _, errors = shop.run(
        "compose", "run", "--pull=never", "--no-deps", "-u", "70", *mounts, "web", "sh", "-c", script
    )

    assert code == 4, errors
    assert (backups / "sub/new").read_text() == "one\ntwo\n"
    assert (backups / "edited").read_text() == "two\n"
    assert single.read_text() == "two\nx\n"
    assert (backups / "old").stat().st_ino == untouched
    assert (backups / "expired").exists()
    assert f"deleted its copy of {backups}/expired; nothing" in errors
    until(lambda: len(shop.host.call_api("/volumes")["Volumes"]) == volumes, "the node has removed its copy")


def test_stopped_service_keeps_its_logs_and_files(shop: Project) -> None:
    shop.output("exec", "web", "sh", "-c", "echo kept >/report")
    shop.output("compose", "stop", "web")
    assert set(shop.output("compose", "logs", "--no-log-prefix", "--tail", "5", "web").splitlines()) == {"web here"}
    assert shop.output("compose", "ps", "-a", "--format", "{{.State}}", "web") == "exited\n"
    shop.output("compose", "cp", "web:/report", "report")
    assert (shop.directory / "report").read_text() == "kept\n"

    shop.output("compose", "start", "web")
    assert shop.output("exec", "-T", "web", "cat", "/report") == "kept\n"

    def read_tail() -> list[str]:
        return shop.output("compose", "logs", "--no-log-prefix", "--tail", "5", "web").splitlines()

    until(lambda: len(read_tail()) > 1, "the tail has the lines of the new task and of the one that it replaced")


def test_services_are_created_and_removed_one_by_one(shop: Project) -> None:
    before = shop.output("compose", "ps", "-q")
    shop.output("compose", "--ansi", "never", "create", "check")
    assert shop.host.call_api("/services/shop_check")["Stopped"]
    assert not shop.host.call_api("/tasks", filters={"service": ["shop_check"]})

    shop.run("compose", "up", "-d", "--no-recreate", "--scale", "web=2", "web", "check")
    assert shop.run("compose", "wait", "check")[0] == 3
    shop.output("compose", "cp", "check:/bin/sh", "from-exited")
    assert os.path.lexists(shop.directory / "from-exited")
    shop.output("compose", "rm", "-fv")
    assert service_names(shop) == {"shop_web", "shop_db"}
    assert shop.output("compose", "ps", "-q") == before

    shop.run("compose", "down", "web", user="vera")
    assert service_names(shop) == {"shop_web", "shop_db"}
    shop.output("compose", "down", "web")
    assert service_names(shop) == {"shop_db"}
    shop.output("compose", "up", "-d", "--no-recreate")
    assert shop.output("compose", "port", "web", "80") == "0.0.0.0:8080\n"


def test_exec_exits_silently_when_its_reader_exits(shop: Project) -> None:
    with shop.spawn("compose", "exec", "-T", "web", "yes") as client:
        try:
            assert client.stdout.readline() == "y\n"
            client.stdout.close()
            assert client.stderr.read() == ""
        finally:
            client.kill()


def test_one_off_command_fails_with_its_dependency(shop: Project) -> None:
    code, _, errors = shop.run("compose", "run", "report", "true")
    shop.output("service", "rm", "shop_check")
    assert (code, "waiting for check to complete: task: non-zero exit (3)" in errors) == (125, True), errors


def wait_for_failure_warning(shop: Project) -> str:
    """Return the job of the failed command. Other tests can leave problems of their own."""

    def find_problem() -> dict[str, str]:
        problems = json.loads(shop.run("status", "--json")[1])["Problems"]
        return next((each for each in problems if each["Text"].startswith("one-off command")), {})

    problem = until(find_problem, "the status reports the command")
    assert problem["Level"] == "warning"
    return problem["Subject"]


@pytest.mark.parametrize(("terminal", "signum"), [("-t", signal.SIGKILL), ("-T", signal.SIGHUP)])
def test_one_off_command_survives_a_deploy_and_its_client(shop: Project, terminal: str, signum: int) -> None:
    script = "trap 'exit 1' HUP; echo started; cat; echo continued; exit 7"
    master, slave = os.openpty()
    stdin = slave if terminal == "-t" else subprocess.PIPE
    with (
        open(master),
        open(slave),
        shop.spawn("compose", "run", "--rm", terminal, "web", "sh", "-c", script, stdin=stdin) as client,
    ):
        try:
            assert client.stdout.readline() == "started\n"
            shop.output("up", "-d")
            assert len(shop.host.call_api("/containers/json")) == 3
            client.send_signal(signum)
            assert client.wait(timeout=60) == -signum
        finally:
            client.kill()

    job = wait_for_failure_warning(shop)
    assert shop.output("service", "logs", "--raw", job).split() == ["started", "continued"]
    shop.output("service", "rm", job)
    until(lambda: service_names(shop) == {"shop_web", "shop_db"}, "the job is removed")


@pytest.mark.parametrize(
    ("terminal", "signum", "code"), [("-t", signal.SIGTERM, 143), ("-T", signal.SIGTERM, 9), ("-T", signal.SIGINT, 9)]
)
def test_interrupt_stops_a_one_off_command(shop: Project, terminal: str, signum: int, code: int) -> None:
    script = "trap 'exit 9' INT TERM; echo started; sleep 100000 & wait"
    with shop.spawn("compose", "run", "--no-deps", terminal, "-i=false", "web", "sh", "-c", script) as client:
        try:
            assert client.stdout.readline() == "started\n"
            client.send_signal(signum)
            assert client.wait(timeout=60) == code
        finally:
            client.kill()
    until(lambda: len(shop.host.call_api("/containers/json")) == 2, "the command is stopped")
    until(lambda: service_names(shop) == {"shop_web", "shop_db"}, "the job is removed")


def test_one_off_command_continues_and_is_not_repeated_after_a_daemon_crash(shop: Project) -> None:
    script = "echo ran >>/data/runs; echo started; cat; until [ -e /go ]; do sleep 0.1; done; echo continued; exit 7"
    command = ("compose", "run", "--no-deps", "--name", "shop_task", "web", "sh", "-c", script)
    with shop.spawn(*command) as client:
        try:
            assert client.stdout.readline() == "started\n"
            assert shop.host.call_api("/containers/shop_task/json")["State"]["Running"]
            assert 'name "shop_task" is already in use' in shop.run(*command)[2]
            shop.host.kill()
            shop.host.start()
            errors = client.communicate(timeout=60)[1]
        finally:
            client.kill()
    assert (client.returncode != 0, "The command may still be running" in errors) == (True, True), errors
    shop.host.docker("exec", "-d", "shop_task", "touch", "/go")
    assert shop.output("service", "logs", "--raw", wait_for_failure_warning(shop)) == "started\ncontinued\n"

    assert shop.output(*command[:-1], "cat /data/runs") == "ran\n"
    until(lambda: service_names(shop) == {"shop_web", "shop_db"}, "a command of the same name has removed its job")


def test_task_starts_without_its_log_server_and_delivers_its_lines_later(shop: Project, tmp_path: Path) -> None:
    address = f"unixgram://{tmp_path}/log"
    options = ("--log-driver", "syslog", "--log-opt", f"syslog-address={address}", "--stop-signal", "KILL")
    command = ("busybox", "sh", "-c", "echo early; exec sleep 100000")
    shop.output("service", "create", "-d", "--name", "logger", "--no-resolve-image", *options, *command, user="")

    def list_log_problems() -> list[tuple[str, str]]:
        problems = json.loads(shop.run("status", "--all", "--json", user="")[1])["Problems"]
        return [(each["Level"], each["Subject"]) for each in problems if each["Check"] == "logs"]

    assert until(list_log_problems, "the status reports the server") == [("warning", address)]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
        server.bind(str(tmp_path / "log"))
        server.settimeout(60)
        assert server.recv(9999).endswith(b"early\n")
        until(lambda: not list_log_problems(), "the warning clears")
    shop.output("service", "rm", "logger", user="")
    until(lambda: len(shop.host.call_api("/containers/json")) == 2, "the task is stopped")


def test_down_removes_the_images_that_rmi_selects(shop: Project) -> None:
    (directory := shop.directory / "blog").mkdir()
    (directory / "Dockerfile").write_text("FROM busybox\nLABEL blog=1\n")
    base = "command: sleep 100000, stop_signal: KILL"
    services = f"built: {{build: ., {base}}}, named: {{image: blog-named, pull_policy: never, {base}}}"
    (directory / "compose.yaml").write_text(f"services: {{{services}}}")
    shop.host.docker("tag", "busybox", "blog-named")
    compose = ("compose", "--project-directory", "blog")
    shop.output(*compose, "up", "-d", user="")
    for scope, remaining in (("local", ["blog-named"]), ("all", [])):
        shop.output(*compose, "down", "--rmi", scope, user="")
        names = shop.host.docker("images", "--format", "{{.Repository}}").split()
        assert [name for name in names if "blog" in name] == remaining


def test_port_forward_reaches_a_private_port_across_task_replacements(shop: Project) -> None:
    def exchange(port: int, text: str) -> str:
        command = shop.host.inside("busybox", "nc", "127.0.0.1", str(port))
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=60, check=False).stdout

    with shop.spawn("port-forward", "db", "15432:5432", "15433:1") as client:
        try:
            assert client.stdout.readline() == "Forwarding 127.0.0.1:15432 to db:5432\n"
            assert exchange(15433, "") == ""
            assert "cannot connect to port 1 in container shop_db.1" in client.stderr.readline()
            assert exchange(15432, "select\n" * 100_000) == "select\n" * 100_000
            assert "cannot listen on 127.0.0.1 port 15432" in shop.run("port-forward", "db", "15432:5432")[2]
            shop.output("up", "-d", "--force-recreate", "db")
            until(lambda: exchange(15432, "again") == "again", "connections reach the new task")
        finally:
            client.kill()


def test_port_forward_requires_the_permission_to_exec(shop: Project) -> None:
    for user, message in (("bob", "No such container"), ("vera", "not allowed to forward ports")):
        code, out, errors = shop.run("port-forward", "shop_db", "5432", user=user)
        assert (code, out, message in errors) == (1, "", True), errors


def test_logs_of_removed_tasks_are_searchable_under_the_same_roles(shop: Project, tmp_path: Path) -> None:
    compose = tmp_path / "compose.yaml"
    for version in ("first", "second"):
        script = f"echo {version} started; echo {version} timeout >&2; exec sleep 100000"
        service = {"image": "busybox", "pull_policy": "never", "stop_signal": "KILL", "command": ["sh", "-c", script]}
        compose.write_text(json.dumps({"name": "blog", "services": {"app": service}}))
        shop.output("up", "--wait", "-f", str(compose), user="bob")
        until(lambda: f"{version} timeout" in shop.run("logs", "blog", user="bob")[2], "the task has logged")  # noqa: B023
    assert shop.output("logs", "--grep", "^second s", "blog_app.1", user="bob") == "second started\n"
    shop.output("down", "-f", str(compose), user="bob")
    until(lambda: not shop.host.docker("ps", "-aq", "--filter", "name=blog_app"), "the containers are removed")
    shop.host.kill()
    shop.host.start()

    search = ("logs", "--since", "3d", "--grep", "started$")
    expected = "blog_app.1 | first started\nblog_app.1 | second started\n"
    until(lambda: shop.run(*search, "blog", user="bob")[:2] == (0, expected), "the node has reconnected")
    assert shop.output(*search, "blog_app", user="vera") == expected
    assert shop.output("stack", *search, "blog", user="bob") == expected.replace("blog_", "")
    for name in ("blog", "blog_app"):
        assert shop.run(*search, name, user="alice")[:2] == (1, "")
    assert shop.output("logs", "--grep", "^db").splitlines()[-1] == "db.1 | db here"
    code, _, errors = shop.run("logs", "--grep", "(")
    assert (code, "invalid search pattern" in errors) == (1, True)
