"""The wheel works on the host that the manual recommends: Debian 13 with systemd, cgroup v2 and AppArmor. The gate runs this file.

AppArmor attaches the host's profiles to programs by path. With no-new-privileges, it stacks them with the container's profile, which
must still allow signals. Debian has a profile for /usr/bin/crun, so the tests run with crun both in memory and on disk.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from common.version import VERSION
from tests.harness.images import BUSYBOX, archive, busybox_layer, layer
from tests.harness.wait import until
from tests.projects.standin_images import nginx_image, postgres_image
from tests.vms.installed import HTTPD_SCRIPT, PORT, SystemdVm, boot_systemd_vm
from tests.vms.wheel_install import install

pytestmark = pytest.mark.rerun(reason="downloads packages and boots an emulated machine")
COMPOSE_FILE = Path(__file__).with_name("hardened.yaml")
TIMEOUT = 300  # seconds
MEMORY_LIMIT = 64 << 20  # bytes
RUN_HARDENED = ("shoal", "run", "--rm", "--pull=never", "--network=none", "--security-opt=no-new-privileges")
# The shell prints its label, signals itself, and inspects and signals a child that has had the time to execute its program.
SIGNAL_SCRIPT = """
cat /proc/$$/attr/current
trap 'echo trapped' USR1
kill -USR1 $$
mkfifo /tmp/started
sh -c 'echo >/tmp/started; exec sleep 1d' &
read line </tmp/started
readlink /proc/$!/cwd
kill $!
wait $! || echo $?
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdVm]:
    directory = tmp_path_factory.mktemp("smoke")
    profiled_busybox = layer({"usr/bin/busybox": BUSYBOX.read_bytes()})
    images = {
        "box": archive([busybox_layer(), profiled_busybox], []),
        "nginx": nginx_image(),
        "postgres": postgres_image(),
    }
    with boot_systemd_vm(directory) as vm:
        install(vm, VERSION, directory)
        for name, content in images.items():
            file = directory / f"{name}.tar"
            file.write_bytes(content)
            image_id = vm.run("shoal", "load", "--quiet", "--input", vm.copy(file)).split()[-1]
            vm.run("shoal", "tag", image_id, name)
        vm.wait_for_manager()
        yield vm


@pytest.fixture(scope="module", params=["memory", "disk"])
def crun_source(server: SystemdVm, request: pytest.FixtureRequest) -> str:
    """Allow or forbid the guest to execute files in memory, and return where shoald must then run crun from."""
    source: str = request.param
    setting = {"memory": "0", "disk": "2"}[source]
    if server.run("sysctl", "--values", "vm.memfd_noexec").strip() != setting:
        server.run("sysctl", "--write", f"vm.memfd_noexec={setting}")
        server.run("systemctl", "restart", "shoald")
        server.wait_for_manager()
    return source


def fetch(server: SystemdVm, url: str) -> str:
    """Return the body of the response, or "" if the request fails."""
    return server.run("sh", "-c", 'curl --silent --fail --insecure --max-time 60 "$1" || true', "sh", url)


def inspect_task(server: SystemdVm, service: str) -> dict[str, Any]:
    """Return the details of the service's only container."""
    script = 'shoal inspect $(shoal ps --all --quiet --filter "label=com.docker.swarm.service.name=$1")'
    containers: list[dict[str, Any]] = json.loads(server.run("sh", "-ec", script, "sh", service))
    assert len(containers) == 1, "a task was replaced"
    return containers[0]


def test_host_is_debian_13_with_its_own_programs_and_profiles(server: SystemdVm) -> None:
    assert 'VERSION_ID="13"' in server.run("cat", "/etc/os-release").splitlines()
    assert "+deb13" in server.run("uname", "--kernel-release")
    assert server.run("cat", "/proc/1/comm") == "systemd\n"
    assert server.run("stat", "--file-system", "--format=%T", "/sys/fs/cgroup") == "cgroup2fs\n"

    assert server.run("systemctl", "is-active", "apparmor") == "active\n"
    assert server.run("cat", "/sys/module/apparmor/parameters/mode") == "enforce"
    profiles = server.run("cat", "/sys/kernel/security/apparmor/profiles").splitlines()
    assert {"crun (unconfined)", "busybox (unconfined)"} <= set(profiles)

    owners = server.run("sh", "-c", "dpkg --search $(which -a crun haproxy | xargs realpath | sort -u)")
    assert owners == "crun: /usr/bin/crun\nhaproxy: /usr/sbin/haproxy\n"
    assert server.run("crun", "--version").startswith("crun version 1.21\n")
    assert server.run("haproxy", "-v").startswith("HAProxy version 3.0.")


def test_service_keeps_running_within_its_limit_when_systemd_restarts_shoald(server: SystemdVm) -> None:
    options = ["--name", "steady", "--publish", f"{PORT}:80", "--limit-memory", str(MEMORY_LIMIT), "--stop-signal=KILL"]
    server.run("shoal", "service", "create", "--no-resolve-image", *options, "box", "sh", "-c", HTTPD_SCRIPT)
    until(server.is_serving, "the published port responds", timeout=TIMEOUT, every=1)
    before = inspect_task(server, "steady")
    assert server.run("cat", f"/sys/fs/cgroup/docker/{before['Id']}/memory.max") == f"{MEMORY_LIMIT}\n"

    server.run("systemctl", "restart", "shoald")
    server.wait_for_manager()
    assert inspect_task(server, "steady")["State"] == before["State"]
    until(server.is_serving, "the published port still responds", timeout=TIMEOUT, every=1)
    server.run("shoal", "service", "rm", "steady")

    log = server.run("journalctl", "--identifier", "shoald")
    assert "acquired leadership" in log, "a failed upgrade shows this log"
    assert '"shutdown-timeout"' not in log, "the printed settings would hide the cause of a crash"


@pytest.mark.parametrize(
    ("command", "labels"),
    [
        (["box", "sh"], {"memory": "docker-default (enforce)", "disk": "crun//&docker-default (mixed)"}),
        (["--init", "box", "sh"], {"memory": "docker-default (enforce)", "disk": "crun//&docker-default (mixed)"}),
        (
            ["box", "env", "/usr/bin/busybox", "sh"],  # only a later exec attaches the program's profile
            {"memory": "docker-default (enforce)", "disk": "busybox//&docker-default (mixed)"},
        ),
    ],
    ids=["shell", "init", "program-with-host-profile"],
)
def test_processes_signal_each_other_without_new_privileges(
    server: SystemdVm, crun_source: str, command: list[str], labels: dict[str, str]
) -> None:
    output = server.run(*RUN_HARDENED, *command, "-ec", SIGNAL_SCRIPT)
    assert output.splitlines() == [labels[crun_source], "trapped", "/", "143"]


@pytest.mark.usefixtures("crun_source")
def test_container_cannot_signal_a_process_of_the_host(server: SystemdVm) -> None:
    script = 'sleep 1d >/dev/null 2>&1 & "$@" kill $! 2>&1; kill $!'
    assert "Permission denied" in server.run("sh", "-c", script, "sh", *RUN_HARDENED, "--pid=host", "box")


def test_hardened_postgres_and_nginx_reload_and_stop_cleanly(server: SystemdVm, crun_source: str) -> None:
    stack = crun_source
    server.run("shoal", "up", "--wait", "--project-name", stack, "--file", server.copy(COMPOSE_FILE))
    db = inspect_task(server, f"{stack}_db")
    web = inspect_task(server, f"{stack}_web")
    for container, uid in ((db, 999), (web, 65534)):
        assert container["State"]["Health"]["Status"] == "healthy"
        check_hardening(server, container, uid)
        check_crun_source(server, container, crun_source)

    check_postgres_reload(server, db["Id"])
    check_nginx_reload(server, web["Id"], f"https://{stack}.localhost/")

    server.run("shoal", "stop", stack)
    for service, last_words in (("db", "database system is shut down"), ("web", "(SIGQUIT) received")):
        container = inspect_task(server, f"{stack}_{service}")
        assert container["State"]["Status"] == "exited"
        assert container["State"]["ExitCode"] == 0
        assert last_words in server.run("sh", "-c", 'shoal logs --tail 10 "$1" 2>&1', "sh", container["Id"])


def check_hardening(server: SystemdVm, container: dict[str, Any], uid: int) -> None:
    """Check that the kernel applies each hardening key, to the main process and to an exec."""
    process = f"/proc/{container['State']['Pid']}"
    expected = {f"Uid:\t{uid}\t{uid}\t{uid}\t{uid}", "NoNewPrivs:\t1", "CapBnd:\t0000000000000000", "Seccomp:\t2"}
    of_main = server.run("cat", f"{process}/status", f"{process}/attr/current")
    of_exec = server.run("shoal", "exec", container["Id"], "cat", "/proc/self/status", "/proc/self/attr/current")
    for output in (of_main, of_exec):
        *status, label = output.splitlines()
        assert expected <= set(status)
        assert "docker-default" in label

    assert server.run("cat", f"{process}/comm") == "docker-init\n"
    assert server.run("cat", f"/sys/fs/cgroup/docker/{container['Id']}/pids.max") == "64\n"
    mounts = server.run("cat", f"{process}/mounts")
    assert " / overlay ro," in mounts
    assert " /tmp tmpfs rw," in mounts


def check_crun_source(server: SystemdVm, container: dict[str, Any], source: str) -> None:
    """Check which file the container's monitor executes as its runtime."""
    monitor = server.run("ps", "-o", "ppid=", str(container["State"]["Pid"])).strip()
    arguments = server.run("cat", f"/proc/{monitor}/cmdline").split("\0")
    [runtime] = [argument for argument in arguments if argument.startswith("/") and argument.endswith("/crun")]
    expected = {"memory": "/memfd:crun (deleted)\n", "disk": "/usr/bin/crun\n"}
    assert server.run("realpath", "--canonicalize-missing", runtime) == expected[source]


def check_postgres_reload(server: SystemdVm, container: str) -> None:
    query = ("shoal", "exec", container, "psql", "--tuples-only", "--no-align", "shop", "--command")
    server.run(*query, "ALTER SYSTEM SET work_mem = '7MB'")
    server.run("shoal", "exec", container, "pg_ctl", "reload")
    until(lambda: server.run(*query, "SHOW work_mem") == "7MB\n", "PostgreSQL has reloaded", timeout=TIMEOUT, every=1)


def check_nginx_reload(server: SystemdVm, container: str, url: str) -> None:
    until(lambda: fetch(server, url) == "started", "HAProxy routes to nginx", timeout=TIMEOUT, every=5)
    script = "echo 'return 200 reloaded;' >/tmp/new.conf && nginx -s reload"
    server.run("shoal", "exec", container, "sh", "-c", script)
    until(lambda: fetch(server, url) == "reloaded", "nginx has reloaded", timeout=TIMEOUT, every=1)
