"""Runs a developer's workflows with `docker compose` or `shoal compose`. Each one continues where the previous one has ended."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.harness.daemon import REPO, Daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.plugins import PLUGINS
from tests.harness.wait import until

DEVELOPMENT_FLAGS = ("--dev", "--registry", "localhost:5000")
BUSYBOX = {"image": "busybox", "pull_policy": "never", "stop_signal": "SIGKILL"}
WEB = {
    "build": ".",
    "ports": ["8000:80"],
    "volumes": ["./src:/www/src"],
    "stdin_open": True,
    "stop_signal": "SIGKILL",
}
MAIN_BRANCH = {"web": WEB}
FEATURE_BRANCH = {
    "web": WEB,
    "db": {**BUSYBOX, "command": "sleep 999", "volumes": ["/data"], "restart": "unless-stopped"},
    "mail": {**BUSYBOX, "command": "sleep 999", "restart": "always"},
}
BLOG = {"web": {**BUSYBOX, "command": "httpd -f -h /www", "volumes": [".:/www"], "ports": ["8000:80"]}}
DOCKERFILE = 'FROM busybox\nCOPY app.sh /\nCMD ["sh", "/app.sh"]\n'
# Like a debugger's prompt, it reads its standard input.
SERVER = "echo {} > /www/index.html; httpd -h /www; while read -r line; do echo $line > /www/typed; done; sleep 999"


class Laptop:
    """Runs one tool against its own daemon. `results` records what the developer sees."""

    def __init__(self, engine: Daemon, directory: Path, *command: str) -> None:
        self.results: dict[str, object] = {}
        self.engine = engine
        self._directory = directory
        self._command = engine.inside(*command)
        self._environment = {
            **os.environ,
            "DOCKER_HOST": engine.url,
            "DOCKER_CONFIG": str(directory),
            "XDG_CACHE_HOME": str(directory / "cache"),
            "PYTHONPATH": str(REPO),
        }
        self.write("bin/systemctl", "#!/bin/sh\necho stopping\n").chmod(0o755)  # stopping the daemon is a shutdown
        (directory / "cli-plugins").symlink_to(PLUGINS)

    def boot(self) -> None:
        self.engine.start(env={"PATH": os.pathsep.join([str(self._directory / "bin"), os.environ["PATH"]])})

    def install(self) -> None:
        self.boot()
        self.engine.docker("load", "-i", str(busybox_archive()))

    def reboot(self) -> None:
        self.engine.stop()
        self.boot()

    def write(self, name: str, content: str) -> Path:
        path = self._directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
        return path

    def check_out(self, project: str, services: dict[str, Any]) -> None:
        self.write(f"{project}/compose.yaml", json.dumps({"services": services}))

    @contextmanager
    def terminal(self, project: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            [*self._command, *arguments],
            cwd=self._directory / project,
            env=self._environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, project: str, *arguments: str) -> str:
        with self.terminal(project, *arguments) as process:
            output, errors = process.communicate(timeout=180)
        assert process.returncode == 0, output + errors
        return output.strip()

    def succeeds(self, project: str, *arguments: str) -> bool:
        with self.terminal(project, *arguments) as process:
            process.communicate(timeout=180)
        return process.returncode == 0

    def fetch(self, path: str = "/", host: str = "127.0.0.1") -> str:
        curl = ("curl", "-sfg", "-m", "3", "--noproxy", "*", f"http://{host}:8000{path}")
        return run(*self.engine.inside(*curl), check=False).strip()

    def wait_for_page(self, expected: str, path: str = "/") -> None:
        until(lambda: self.fetch(path) == expected, f"{self._command} serves {expected!r} at {path}", every=0.2)

    def running(self) -> list[str]:
        labels = (container["Labels"] for container in self.engine.call_api("/containers/json"))
        return sorted(f"{each['com.docker.compose.project']}/{each['com.docker.compose.service']}" for each in labels)


def set_up(laptop: Laptop) -> None:
    laptop.install()
    laptop.check_out("shop", FEATURE_BRANCH)
    laptop.write("shop/Dockerfile", DOCKERFILE)
    laptop.write("shop/app.sh", SERVER.format("first"))
    laptop.write("shop/src/page", "draft")


def edit_while_attached(laptop: Laptop) -> None:
    with laptop.terminal("shop", "up") as up:
        laptop.wait_for_page("first")
        until(lambda: len(laptop.running()) == len(FEATURE_BRANCH), "all services run")
        laptop.results["page on [::1]"] = laptop.fetch(host="[::1]")
        laptop.write("shop/src/page", "edited")
        laptop.results["hot reload"] = laptop.fetch("/src/page")

        with laptop.terminal("shop", "attach", "web") as attach:
            print("continue", file=attach.stdin, flush=True)
            laptop.wait_for_page("continue", "/typed")

        laptop.run("shop", "exec", "-T", "db", "sh", "-c", "echo rows > /data/table")
        up.send_signal(signal.SIGINT)
        up.communicate(timeout=60)
    laptop.results["running after Ctrl-C"] = laptop.running()


def debug(laptop: Laptop) -> None:
    script = "echo debugger > /www/index.html; httpd -h /www; read -r line"
    with laptop.terminal("shop", "run", "--rm", "-T", "--service-ports", "web", "sh", "-c", script) as debugger:
        laptop.wait_for_page("debugger")
        debugger.communicate("quit\n", timeout=60)
    laptop.results["exit code of the debugger"] = debugger.returncode


def share_a_port(laptop: Laptop) -> None:
    laptop.check_out("blog", BLOG)
    laptop.write("blog/index.html", "blog")
    laptop.run("blog", "up", "-d")
    laptop.wait_for_page("blog")
    laptop.results["start with a taken port succeeds"] = laptop.succeeds("shop", "start", "web")
    laptop.results["page after the failed start"] = laptop.fetch()

    laptop.run("blog", "stop")
    laptop.run("shop", "up", "-d")
    laptop.wait_for_page("first")


def switch_branches(laptop: Laptop) -> None:
    laptop.check_out("shop", MAIN_BRANCH)
    laptop.run("shop", "up", "-d")
    laptop.results["running on the main branch"] = laptop.running()

    laptop.check_out("shop", FEATURE_BRANCH)
    laptop.run("shop", "up", "-d")
    laptop.results["data on the feature branch"] = laptop.run("shop", "exec", "-T", "db", "cat", "/data/table")

    laptop.run("shop", "stop", "mail")
    laptop.reboot()
    until(lambda: "shop/db" in laptop.running(), "the database is back")
    until(lambda: laptop.succeeds("shop", "exec", "-T", "db", "true"), "the client finds the new container")
    laptop.results["data after a boot"] = laptop.run("shop", "exec", "-T", "db", "cat", "/data/table")
    laptop.results["running after a boot"] = laptop.running()


def break_the_code(laptop: Laptop) -> None:
    laptop.run("shop", "up", "-d")
    laptop.wait_for_page("first")
    laptop.write("shop/app.sh", "exit 1")
    laptop.results["up -d with crashing code succeeds"] = laptop.succeeds("shop", "up", "-d", "--build")
    until(lambda: "shop/web" not in laptop.running(), "the new code has crashed")
    laptop.results["page after the crash"] = laptop.fetch()
    laptop.results["code that tests run"] = laptop.run("shop", "run", "--rm", "-T", "web", "cat", "/app.sh")

    laptop.check_out("shop", MAIN_BRANCH)
    laptop.run("shop", "down")
    laptop.results["running after down"] = laptop.running()
