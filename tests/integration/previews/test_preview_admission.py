"""Follows the advice of a rejected preview with the real client, on a development node."""

import json
import sys
from pathlib import Path

from tests.harness.daemon import daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop
from tests.harness.preview_admission import extract_override

PREVIEW = ("compose", "-p", "shop-pr-1")


def test_printed_override_and_command_deploy_the_preview(tmp_path: Path) -> None:
    web = {
        "build": ".",
        "command": "httpd -f",
        "stop_signal": "SIGKILL",
        "container_name": "shop",
        "ports": ["8080:80"],
        "mem_limit": "2g",
        "secrets": ["key"],
        "volumes": [
            "./data:/data",
            "./conf:/conf:ro",
            "/etc/localtime:/etc/localtime:ro",
            "/tmp/shop-uploads:/uploads",
        ],
    }
    job = {**BUSYBOX, "command": "true", "x-shoal": {"schedule": "* * * * *"}}
    project = {"services": {"web": web, "job": job}, "secrets": {"key": {"external": True}}}
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal")
        laptop.install()
        laptop.write("shop/compose.yaml", json.dumps(project))
        laptop.write("shop/data/page", "page ")
        laptop.write("shop/conf/site", "site ")
        laptop.write("shop/Dockerfile", "FROM busybox\nRUN false\n")  # the conflicts come before the build
        laptop.run("shop", "preview", "create", "shop-pr", "--domain", "preview.localhost")

        with laptop.terminal("shop", *PREVIEW, "up", "-d") as process:
            _, error = process.communicate(timeout=180)
        laptop.write("shop/compose.preview.yaml", extract_override(error))
        laptop.run("shop", *error.splitlines()[-1].split()[1:])
        laptop.write("shop/Dockerfile", "FROM busybox\n")
        laptop.run("shop", *PREVIEW, "up", "-d", "--wait")

        files = ("/data/page", "/conf/site", "/run/secrets/key")
        assert laptop.run("shop", *PREVIEW, "exec", "-T", "web", "cat", *files) == "page site VALUE"
        laptop.run("shop", "service", "run", "shop-pr-1_job")
        with laptop.terminal("shop", "plan", "-p", "shop-pr-1") as process:
            plan, notes = process.communicate(timeout=180)
        assert "No changes" in plan
        assert "schedule is inactive" in notes
