"""Tests the parts of a development node's `shoal up` that need real processes. tests/release/development compares it with Compose."""

import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from select import select

import pytest

from tests.harness.daemon import daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop, debug, edit_while_attached, set_up
from tests.harness.wait import until

pytestmark = pytest.mark.long


def test_attached_up_stops_on_interrupt_frees_its_port_and_follows_broken_code(tmp_path: Path) -> None:
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
        for workflow in (set_up, edit_while_attached, debug):
            workflow(laptop)

        laptop.write("shop/app.sh", "echo Traceback; sleep 999")  # like a development server, it never listens
        with laptop.terminal("shop", "up") as up:
            assert up.stdout is not None
            assert select([up.stdout], [], [], 60)[0], "up printed no logs"
            assert "Traceback" in up.stdout.readline()
            up.send_signal(signal.SIGINT)
            assert "is still starting" not in up.communicate(timeout=60)[1]

    assert laptop.results == {
        "page on [::1]": "first",
        "hot reload": "edited",
        "running after Ctrl-C": [],
        "exit code of the debugger": 0,
    }


def test_explicit_ipv6_loopback_port_is_relayed_until_a_second_interrupt_kills_its_service(tmp_path: Path) -> None:
    script = "trap 'echo stopping > /www/index.html' TERM; echo up > /www/index.html; httpd -h /www; while :; do sleep 0.1; done"
    stubborn = {"command": ["sh", "-c", script], "stop_signal": "SIGTERM", "stop_grace_period": "1h"}
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
        laptop.install()
        laptop.check_out("shop", {"web": {**BUSYBOX, **stubborn, "tmpfs": ["/www"], "ports": ["[::1]:8000:80"]}})

        def wait_for_page(expected: str) -> None:
            until(lambda: laptop.fetch(host="[::1]") == expected, f"[::1] serves {expected}", every=0.2)

        laptop.run("shop", "up", "-d")
        wait_for_page("up")
        assert laptop.fetch() == ""
        laptop.run("shop", "kill")

        with laptop.terminal("shop", "up") as up:
            wait_for_page("up")
            up.send_signal(signal.SIGINT)
            wait_for_page("stopping")
            up.send_signal(signal.SIGINT)
            assert "Traceback" not in up.communicate(timeout=60)[1]
        assert laptop.running() == []


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laptop]:
    """Provide a node on which each test uses a project of its own."""
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path_factory.mktemp("laptop"), sys.executable, "-m", "shoal", "compose")
        laptop.install()
        yield laptop


def service(script: str, **keys: object) -> dict[str, object]:
    return {**BUSYBOX, "command": ["sh", "-c", script], **keys}


def test_up_of_a_service_neither_follows_nor_stops_its_dependency(laptop: Laptop) -> None:
    web = "trap 'seq 3000; exit' TERM; echo ready; while :; do sleep 0.1; done"
    services = {
        "db": service("while :; do echo query; sleep 0.1; done"),
        "setup": service("seq 20000; printf done", depends_on=["db"]),
        "web": service(web, depends_on=["db"], stop_signal="SIGTERM"),
    }
    laptop.check_out("named", services)
    assert laptop.run("named", "up", "--no-log-prefix", "setup").split() == [*map(str, range(1, 20001)), "done"]

    with laptop.terminal("named", "up", "--timestamps", "web") as up:
        assert re.fullmatch(r"web\.1 \| \S+Z ready\n", up.stdout.readline())
        up.send_signal(signal.SIGINT)
        assert up.communicate(timeout=60)[0].endswith(" 3000\n")
    assert [name for name in laptop.running() if name.startswith("named/")] == ["named/db"]


def test_abort_on_failure_ignores_a_success_and_prints_the_last_burst(laptop: Laptop) -> None:
    services = {
        "db": service("sleep 999"),
        "seed": service("true"),
        "tests": service("seq 20000; exit 7", depends_on={"seed": {"condition": "service_completed_successfully"}}),
    }
    laptop.check_out("abort", services)
    with laptop.terminal("abort", "up", "--abort-on-container-failure", "--no-log-prefix") as up:
        output, errors = up.communicate(timeout=180)
    assert (up.returncode, output.split()) == (7, [*map(str, range(1, 20001))]), errors
    assert "service tests exited with code 7" in errors
    assert "abort/db" not in laptop.running()


def test_service_runs_an_image_by_its_bare_id(laptop: Laptop) -> None:
    image_id = laptop.engine.docker("inspect", "-f", "{{.Id}}", "busybox").strip().removeprefix("sha256:")
    laptop.check_out("identified", {"job": service("echo found", image=image_id)})
    assert laptop.run("identified", "up", "--no-log-prefix").strip() == "found"
    assert laptop.run("identified", "run", "job").strip() == "found"


def test_attached_up_fails_with_the_migration_of_its_service(laptop: Laptop) -> None:
    web = service("sleep 999", depends_on={"migrate": {"condition": "service_completed_successfully"}})
    laptop.check_out("migration", {"web": web, "migrate": service("echo no such table; exit 1")})
    with laptop.terminal("migration", "up", "web") as up:
        errors = up.communicate(timeout=180)[1]
    assert up.returncode == 1
    assert "no such table" in errors
    assert "service web cannot start" in errors


def test_build_shows_its_output_gets_its_name_and_keeps_its_argument(laptop: Laptop) -> None:
    dockerfile = "FROM busybox\nARG UID=1000\nRUN echo uid-$UID | tee /uid\n"
    laptop.write("built/Dockerfile", dockerfile)
    web = {"build": ".", "image": "127.0.0.1:5999/app", "command": "sleep 999", "stop_signal": "SIGKILL"}
    laptop.check_out("built", {"web": web})

    def build() -> str:
        with laptop.terminal("built", "build", "--progress", "plain", "--build-arg", "UID=1234") as process:
            return process.communicate(timeout=180)[1]

    def deploy(*flags: str) -> str:
        laptop.run("built", "up", "-d", *flags)
        return laptop.run("built", "exec", "web", "cat", "/uid")

    def read_tagged_image() -> str:
        return laptop.engine.docker("run", "--rm", "--pull=never", "127.0.0.1:5999/app", "cat", "/uid").strip()

    assert "uid-1234" in build()
    assert [read_tagged_image(), deploy(), deploy()] == ["uid-1234"] * 3
    assert [deploy("--build"), read_tagged_image()] == ["uid-1000"] * 2

    build()
    laptop.write("built/Dockerfile", f"{dockerfile}LABEL edited=1\n")
    assert deploy() == "uid-1000"

    laptop.run("built", "down", "--rmi", "all")
    assert "127.0.0.1:5999/app" not in laptop.engine.docker("images")


def test_attached_up_exits_once_the_reader_of_its_output_has_exited(laptop: Laptop) -> None:
    laptop.check_out("piped", {"web": service("while :; do echo ready; sleep 0.1; done")})
    with laptop.terminal("piped", "up") as up:
        up.stdout.readline()
        up.stdout.close()
        up.wait(timeout=60)
        assert "Traceback" not in up.stderr.read()
    assert "piped/web" in laptop.running()
    laptop.run("piped", "down")


def test_exec_uses_a_one_off_command_only_if_no_replica_runs(laptop: Laptop) -> None:
    laptop.check_out("debug", {"web": service("sleep 999", environment={"MODE": "service"})})
    laptop.run("debug", "run", "-d", "-e", "MODE=one-off", "web")
    assert laptop.run("debug", "exec", "web", "sh", "-c", "echo $MODE") == "one-off"
    assert not laptop.succeeds("debug", "exec", "--index", "1", "web", "true")

    laptop.run("debug", "up", "-d")
    assert laptop.run("debug", "exec", "web", "sh", "-c", "echo $MODE") == "service"


def test_global_dry_run_deploys_nothing(laptop: Laptop) -> None:
    laptop.check_out("planned", {"web": service("sleep 999")})
    assert "web" in laptop.run("planned", "--dry-run", "up", "-d")
    assert not laptop.run("planned", "ps", "-aq")


def test_exited_service_can_be_saved_until_wait_removes_its_project(laptop: Laptop) -> None:
    laptop.check_out("awaited", {"tests": service("echo passed > /result"), "db": service("sleep 999")})
    laptop.run("awaited", "-p", "named", "up", "-d")
    laptop.run("awaited", "-p", "named", "wait", "tests")
    laptop.run("awaited", "-p", "named", "commit", "tests", "localhost/result")
    assert laptop.engine.docker("run", "--rm", "localhost/result", "cat", "/result") == "passed\n"

    laptop.run("awaited", "-p", "named", "wait", "--down-project", "tests")
    assert not laptop.run("awaited", "-p", "named", "ps", "-aq")
