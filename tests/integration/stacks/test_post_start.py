"""Tests that `up -d` and `depends_on` wait for `post_start` hooks."""

import json
from pathlib import Path
from subprocess import CompletedProcess

from tests.harness.services import IMAGE, Services
from tests.harness.wait import until

SLEEPER = {"image": IMAGE, "command": "sleep 100000", "stop_signal": "SIGKILL"}


def up(services: Services, directory: Path, name: str, hook: str) -> CompletedProcess[str]:
    """Deploy `db` with the hook, and `app`, which depends on it and records the files that exist when it starts."""
    shared = {**SLEEPER, "volumes": [f"{directory}:/shared"]}
    db = {**shared, "post_start": [{"command": ["sh", "-c", hook]}]}
    app = {**shared, "command": "sh -c 'ls /shared >/seen; exec sleep 100000'", "depends_on": ["db"]}
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"services": {"db": db, "app": app}}))
    return services.daemon.shoal("up", "-d", "-p", name, "-f", str(file))


def test_detached_up_fails_if_post_start_hook_fails(services: Services, tmp_path: Path) -> None:
    result = up(services, tmp_path, "broken", "sleep 1; exit 3")

    assert result.returncode == 1
    assert "exited with status 3" in result.stderr
    assert not services.running("broken_app")


def test_dependent_starts_after_post_start_hook(services: Services, tmp_path: Path) -> None:
    result = up(services, tmp_path, "seeded", "sleep 1; touch /shared/seeded")

    assert result.returncode == 0, result.stderr
    [app] = services.until_running("seeded_app", 1)
    until(lambda: "seeded" in services.exec(app, "sh", "-c", "cat /seen; true"), "app has seen the hook's file")


def test_hook_that_outlasts_ready_timeout_is_reported(services: Services, tmp_path: Path) -> None:
    db = {**SLEEPER, "post_start": [{"command": "sleep 100000"}], "x-shoal": {"ready_timeout": "1s"}}
    file = tmp_path / "compose.yaml"
    file.write_text(json.dumps({"services": {"db": db}}))
    result = services.daemon.shoal("stack", "deploy", "--detach=true", "-c", str(file), "stuck")
    assert result.returncode == 0, result.stderr

    reason = "its post_start hooks have not finished within 1s"
    until(lambda: reason in " ".join(services.daemon.shoal("status", "stuck").stdout.split()), "the hook is reported")
