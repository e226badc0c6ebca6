"""Tests what the user commands and a rotation of the root CA report about the access that ends or remains."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.wait import until


class Shell:
    """Runs scripts on an admin's machine, by default through the daemon's socket."""

    def __init__(self, shoald: Daemon, home: Path) -> None:
        self._shoald = shoald
        self._home = home
        self.address = shoald.address

    def run(self, script: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        command = ["nsenter", f"--net=/run/netns/{self._shoald.outside}", "bash", "-ec", script]
        path = f"{REPO}/.venv/bin:{os.environ['PATH']}"
        env = {"PATH": path, "HOME": str(self._home), "SHOAL_HOST": self._shoald.url}
        result = subprocess.run(
            command, cwd=self._home, env=env, input="", capture_output=True, text=True, timeout=120, check=False
        )
        assert result.returncode == code, result.stdout + result.stderr
        return result


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    with daemon() as shoald:
        shoald.docker("swarm", "init", "--advertise-addr", shoald.address)
        shoald.call_api("/shoal/v1/cluster/api", "POST", body={})
        until(lambda: shoald.call_api("/shoal/v1/address")["IsListening"], "the port is open")
        yield Shell(shoald, tmp_path)


def test_admin_who_rotates_with_a_context_is_warned_and_can_return(shell: Shell) -> None:
    shell.run("shoal user create ci --role view --token; shoal user create anna --role admin")
    shell.run("shoal context import anna anna.dockercontext")
    listed = shell.run("shoal user ls")
    assert listed.stderr == ""

    errors = shell.run("shoal --context anna swarm ca --rotate", 1).stderr
    assert "anna (you) needs a new context" in errors
    assert "ci needs the new root certificate" in errors
    assert "run `shoal user renew anna`, and import" in errors.splitlines()[-1]
    assert "root CA was rotated, import a new context" in shell.run("shoal --context anna node ls", 1).stderr

    after = shell.run("shoal user ls")
    assert after.stdout == listed.stdout
    assert "certificate of user anna is invalid" in after.stderr
    assert "certificate of user anna is invalid" in shell.run("shoal doctor || true").stdout

    shell.run(shell.run("shoal user renew anna").stdout.splitlines()[-1])
    assert shell.run("shoal --context anna user ls").stderr == ""


def test_rotation_closes_the_open_connections_of_certificates(shell: Shell) -> None:
    shell.run("shoal user create anna --role admin; shoal context import anna anna.dockercontext")
    script = """
        shoal --context anna events --since 1h > events &
        until [ -s events ]; do sleep 0.1; done
        shoal swarm ca --rotate
        wait $! || echo closed
    """
    assert shell.run(script).stdout.endswith("closed\n")


def test_dockers_client_sees_the_end_of_the_rotation_that_cuts_it_off(shell: Shell) -> None:
    shell.run("shoal user create anna --role admin; docker context import anna anna.dockercontext")
    output = shell.run("docker --context anna swarm ca --rotate").stdout
    assert output.endswith(shell.run("shoal swarm ca").stdout)
    shell.run("! docker --context anna node ls")


def test_token_works_with_both_roots_right_after_a_rotation(shell: Shell) -> None:
    """Earlier clients wait for the rotation with only the old root."""
    token = shell.run("shoal user create ci --role view --token").stdout.strip()
    script = f"""
        connect() {{ SHOAL_TOKEN={token} shoal --tlscacert "$1" -H tcp://{shell.address}:2376 version; }}
        shoal swarm ca > old.pem
        shoal swarm ca --rotate > new.pem
        connect old.pem
        connect new.pem
        while connect old.pem; do sleep 1; done
        connect new.pem
    """
    assert "CERTIFICATE_VERIFY_FAILED" in shell.run(script).stderr


def test_import_replaces_a_context_only_with_a_renewal(shell: Shell) -> None:
    shell.run("shoal user create anna --role admin; shoal user create ben --role view")
    shell.run("shoal context import anna anna.dockercontext")
    for file in ("anna", "ben"):
        assert "already exists" in shell.run(f"shoal context import anna {file}.dockercontext", 1).stderr


def test_renew_and_ls_name_the_tokens_that_stay_valid(shell: Shell) -> None:
    shell.run("shoal user create ci --role view --token; shoal user tokens ci --add nightly")
    assert '"nightly"' in shell.run("shoal user ls").stderr

    renewed = shell.run("shoal user renew ci --token")
    assert len(renewed.stdout.split()) == 1
    assert re.findall(r"^  (.*): ", renewed.stderr, re.MULTILINE) == ['token "nightly"']

    commands = re.findall(r"shoal user tokens .*", shell.run("shoal user renew ci").stderr)
    assert len(commands) == 2
    shell.run("\n".join(commands))
    assert shell.run("shoal user tokens ci --format '{{.Kind}}'").stdout == "certificate\n"
