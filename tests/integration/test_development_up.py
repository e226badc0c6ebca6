"""Tests the parts of a development node's `shoal up` that need real processes. tests/release/development compares it with Compose."""

import signal
import sys
from pathlib import Path
from select import select

from tests.harness.daemon import daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop, debug, edit_while_attached, set_up
from tests.harness.wait import until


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
