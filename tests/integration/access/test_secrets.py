"""Uses every kind of secret, then searches for leaks on disk, in logs, in the process list, and in API responses and errors."""

import base64
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

import pytest

from manager.auth.ca.roots import generate_root_certificate
from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.file_search import unique_files
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.services import Services
from tests.harness.wait import until

SECRET_SOURCES = (
    *("service", "build", "login", "wrong-login", "cache", "file", "passphrase"),
    *("git", "git-token", "add", "import", "context", "proxy", "stack", "stack-file"),
)
FILE_SERVER_SCRIPT = (
    "mkdir /srv; echo x >/srv/file; cd /srv; echo FROM busybox >Dockerfile; "
    "tar -cf x.tar *; exec httpd -f -p 127.0.0.1:8099 -h /srv"
)
SCANNED_API_PATHS = (
    *("info", "version", "events?since=0&until=1", "system/df", "images/json?all=1", "containers/json?all=1"),
    *("networks", "volumes", "services", "tasks", "nodes", "secrets", "configs", "shoal/v1/registry/usage", "metrics"),
    *("shoal/v1/cluster/stacks", "shoal/v1/cluster/stacks/shop"),
)


def secret_marker(source: str) -> str:
    """Return a distinctive secret value for `source` that cannot occur by chance."""
    return f"mark{source.replace('-', '')}0f5b1c7e"


def encoded_forms(value: str) -> Iterator[str]:
    """Yield the plain value, then its Base64 encoding at each of the three possible alignments."""
    yield value
    for offset in range(3):
        encoded = base64.b64encode(b"x" * offset + value.encode()).decode()
        yield encoded[4 if offset else 0 : len(encoded) // 4 * 4 - 4]


@pytest.fixture
def shoald(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """Run a daemon with a password-protected registry and a pull-through cache for an unreachable upstream."""
    directory = tmp_path_factory.mktemp("registry")
    ca = CertificateAuthority(directory / "ca")
    with daemon(start=False) as node:
        registry = f"{node.address}:5443"
        certificate, key = ca.issue("registry", use="server", address=node.address)
        (directory / "users").write_text(run("htpasswd", "-nbB", "-C", "4", "me", secret_marker("login")))
        (directory / "certs" / registry).mkdir(parents=True)
        (directory / "certs" / registry / "ca.crt").write_bytes(ca.file.read_bytes())
        node.flags = (
            *("--registry", "localhost:5000", "--registry", registry),
            *(
                "--registry-cert",
                str(certificate),
                "--registry-key",
                str(key),
                "--registry-users",
                str(directory / "users"),
            ),
            *("--registry-caches", f"corp=http://me:{secret_marker('cache')}@127.0.0.1:1"),
            *("--registry-certs", str(directory / "certs"), "--log-level", "debug"),
        )
        node.start()
        node.docker("load", "-i", str(busybox_archive()))
        yield node


def test_secrets_never_leak_to_disk_logs_or_api(
    shoald: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", f"{tmp_path}/docker")
    outputs = [shoald.shoal("swarm", "init", "--autolock", "--advertise-addr", shoald.address).stderr]
    root, key = generate_root_certificate()
    (tmp_path / "ca.pem").write_text(root)
    (tmp_path / "key.pem").write_text(key)
    rotated = shoald.shoal("swarm", "ca", "--rotate", f"--ca-cert={tmp_path}/ca.pem", f"--ca-key={tmp_path}/key.pem")
    assert root in rotated.stdout, rotated.stderr
    outputs += [rotated.stdout, rotated.stderr]
    swarm = json.loads(shoald.curl("/swarm"))
    tokens = [token.rpartition("-")[2] for token in swarm["JoinTokens"].values()]
    unlock = json.loads(shoald.curl("/swarm/unlockkey"))["UnlockKey"]
    values = [
        *map(secret_marker, SECRET_SOURCES),
        *tokens,
        unlock,
        unlock.removeprefix("SWMKEY-1-"),
        key.splitlines()[1],
    ]

    with closing(Services(shoald)) as services:
        outputs += _use_secrets(shoald, services, tmp_path) + _fetch_with_credentials(shoald, tmp_path)
        outputs += _deploy_with_secrets(shoald, services, tmp_path)
        outputs.append(_join_and_check_node(shoald, swarm["JoinTokens"]["Worker"], values))
        exposed = {path: shoald.curl(f"/{path}") for path in SCANNED_API_PATHS}
        for kind, objects in (("services", services.api.services()), ("tasks", services.api.tasks())):
            exposed |= {f"{kind}/{item['ID']}": shoald.curl(f"/{kind}/{item['ID']}") for item in objects}
        exposed |= {c["Id"]: shoald.curl(f"/containers/{c['Id']}/json") for c in services.api.containers(all=True)}
        exposed |= {"errors": "\n".join(outputs), "log": shoald.log.read_text(), "processes": run("ps", "-eo", "args")}
        exposed["check"] = run(*shoald.inside("python", "-m", "shoal", "daemon", "--check", *shoald.flags), check=False)
        assert '"registry-caches"' in exposed["check"]
        (tmp_path / "shoald.toml").write_text(
            f'registry-caches = ["corp=http://me:{secret_marker("file")}@127.0.0.1:1"]\n'
        )
        read = shoald.inside("python", "-m", "shoal", "daemon", "--check", "--config", str(tmp_path / "shoald.toml"))
        exposed["file"] = run(*read)
        assert "127.0.0.1:1" in exposed["file"]
        exposed |= {
            name: shoald.curl(f"/images/{name}/{endpoint}")
            for name in ("built", "imported")
            for endpoint in ("json", "history")
        }
        (tmp_path / "passphrase").write_text(secret_marker("passphrase"))
        (tmp_path / "backup").mkdir()
        backup = shoald.shoal(
            "cluster", "backup", "--passphrase-file", f"{tmp_path}/passphrase", f"{tmp_path}/backup/one"
        )
        assert backup.returncode == 0, backup.stderr
        patterns = tmp_path / "patterns"
        patterns.write_text("\n".join(form for value in values for form in encoded_forms(value)))
        for name, text in exposed.items():
            assert [value for value in patterns.read_text().split() if value in text] == [], name
        assert _grep_patterns(tmp_path, patterns), "the search finds secrets that are present"
        assert not _grep_patterns(shoald.root, patterns)
        assert not _grep_patterns(tmp_path / "backup", patterns)
        services.remove_all()


def _grep_patterns(path: Path, patterns: Path) -> str:
    """Return grep's matches for the patterns in a file or directory tree."""
    files = unique_files(path) if path.is_dir() else [path]
    return run("grep", "-aoFHf", str(patterns), os.devnull, *map(str, files), check=False)


def test_build_secret_stays_in_memory_while_in_use(shoald: Daemon, tmp_path: Path) -> None:
    context = tmp_path / "context"
    context.mkdir()
    (context / "Dockerfile").write_text("FROM busybox\nRUN --mount=type=secret,id=a,env=A sleep 98765\n")
    (tmp_path / "value").write_text(secret_marker("build"))
    command = [sys.executable, "-m", "shoal", "-H", shoald.url, "build", "--secret", f"id=a,src={tmp_path}/value"]
    with subprocess.Popen([*command, str(context)], cwd=REPO, stderr=subprocess.DEVNULL) as build:
        try:
            until(lambda: "\nsleep 98765\n" in run("ps", "-eo", "args"), "the build step is running")
            assert _grep_patterns(shoald.state, tmp_path / "value")
            assert not _grep_patterns(shoald.root, tmp_path / "value")
            assert secret_marker("build") not in run("ps", "-eo", "args")
        finally:
            build.terminate()
    until(lambda: "\nsleep 98765\n" not in run("ps", "-eo", "args"), "the build step has stopped")


def _use_secrets(shoald: Daemon, services: Services, directory: Path) -> list[str]:
    """Use secrets for registry logins, a service, builds and a cached pull, and return the commands' output."""
    registry, config_flags = f"{shoald.address}:5443", ("--config", str(directory / "docker"))
    image = f"{registry}/app:1"
    outputs = [
        shoald.docker(*config_flags, "login", "-u", "me", "--password-stdin", registry, stdin=secret_marker("login"))
    ]
    shoald.docker("tag", "busybox", image)
    outputs.append(shoald.docker(*config_flags, "push", image))
    failed_login = shoald.docker_result(
        "--config", str(directory / "x"), "login", "-u", "me", "-p", secret_marker("wrong-login"), registry
    )
    assert failed_login.returncode == 1

    shoald.docker("secret", "create", "own", "-", stdin=secret_marker("service"))
    create = (
        "service",
        "create",
        "-d",
        "--with-registry-auth",
        "--name",
        "web",
        "--secret",
        "own",
        "--stop-signal",
        "KILL",
        image,
        "sleep",
        "99999",
    )
    outputs.append(shoald.docker(*config_flags, *create))
    (task,) = services.until_running("web", 1)
    assert services.exec(task, "cat", "/run/secrets/own") == secret_marker("service")

    script = '[ -n "$A" ] && [ "$(cat /run/secrets/a)" = "$A" ]'
    (directory / "Dockerfile").write_text(
        f"FROM busybox\nRUN --mount=type=secret,id=a,env=A --mount=type=secret,id=a {script}\n"
        "RUN --mount=type=secret,id=a,env=A exit 3\n"
    )
    (directory / "value").write_text(secret_marker("build"))
    failed = shoald.shoal("build", "--secret", f"id=a,src={directory}/value", str(directory))
    assert "exit 3' returned a non-zero code: 3" in failed.stderr
    (directory / "Dockerfile").write_text(f"FROM busybox\nADD http://me:{secret_marker('git')}@127.0.0.1:1/x.git /x\n")
    failed_fetch = shoald.shoal("build", str(directory))
    unreachable = shoald.docker_result("pull", "localhost:5000/corp/app:1")
    assert 0 not in (failed.returncode, failed_fetch.returncode, unreachable.returncode)
    return [*outputs, failed_login.stderr, failed.stderr, failed.stdout, failed_fetch.stderr, unreachable.stderr]


def _fetch_with_credentials(shoald: Daemon, directory: Path) -> list[str]:
    """Build and import with credentials in URLs, proxy settings and a Git token, and return the commands' output."""

    def url_with_credentials(source: str, port: int = 8099) -> str:
        return f"http://me:{secret_marker(source)}@127.0.0.1:{port}"

    shoald.docker("run", "-d", "--name", "server", "--network", "host", "busybox", "sh", "-c", FILE_SERVER_SCRIPT)
    until(
        lambda: run(*shoald.inside("curl", "-s", "http://127.0.0.1:8099/file"), check=False) == "x\n",
        "the file server responds",
    )
    proxy = ("--build-arg", f"HTTP_PROXY={url_with_credentials('proxy')}")
    (directory / "Dockerfile").write_text(
        f'FROM busybox\nADD {url_with_credentials("add")}/file /file\nRUN [ -n "$HTTP_PROXY" ]\n'
    )
    built = shoald.shoal("build", "--no-cache", *proxy, "-t", "built", str(directory))
    assert built.returncode == 0, built.stderr
    (directory / "token").write_text(secret_marker("git-token"))
    (directory / "Dockerfile").write_text("FROM busybox\nADD http://127.0.0.1:8099/x.git /x\n")
    failed_fetch = shoald.shoal("build", "--secret", f"id=GIT_AUTH_TOKEN,src={directory}/token", str(directory))
    assert "failed to fetch http://127.0.0.1:8099/x.git" in failed_fetch.stderr
    imported = shoald.docker("import", f"{url_with_credentials('import')}/x.tar", "imported")
    unreachable = shoald.docker_result("import", f"{url_with_credentials('import', 1)}/x.tar")
    assert unreachable.returncode == 1
    remote = [
        shoald.curl(f"/build?remote={quote(url_with_credentials('context', port) + '/x.tar')}", "-X", "POST")
        for port in (8099, 1)
    ]
    assert ["Successfully built" in result for result in remote] == [True, False], remote
    shoald.docker("rm", "-f", "server")
    return [*(result.stdout + result.stderr for result in (built, failed_fetch, unreachable)), imported, *remote]


def _deploy_with_secrets(shoald: Daemon, services: Services, directory: Path) -> list[str]:
    """Deploy a compose project with secrets from a variable and a file, twice to create revisions, and return the output."""
    project = directory / "shop"
    project.mkdir()
    (project / ".env").write_text(f"VALUE={secret_marker('stack')}\n")
    (project / "file").write_text(secret_marker("stack-file"))
    (project / "compose.yaml").write_text(
        f"services: {{app: {{image: '{shoald.address}:5443/app:1', command: sleep 98763, stop_signal: KILL, secrets: [one, two]}}}}\n"
        "secrets: {one: {environment: VALUE}, two: {file: ./file}}\n"
    )
    results = [shoald.shoal("up", "-d", "-f", str(project / "compose.yaml"), *options) for options in ((), ("--json",))]
    assert [result.returncode for result in results] == [0, 0], results
    (task,) = services.until_running("shop_app", 1)
    assert "@sha256:" in task["Spec"]["ContainerSpec"]["Image"], (
        "the node resolved the image with the user's credentials"
    )
    assert services.exec(task, "cat", "/run/secrets/one", "/run/secrets/two") == secret_marker("stack") + secret_marker(
        "stack-file"
    )
    return [result.stdout + result.stderr for result in results]


def _join_and_check_node(shoald: Daemon, token: str, values: list[str]) -> str:
    """Join a second node, check that no secret is on its disk or in its log, and return the join command's output."""
    with daemon(beside=shoald) as other:
        output = other.docker("swarm", "join", "--token", token, f"{shoald.address}:2377")
        node = other.docker("info", "-f", "{{.Swarm.NodeID}}").strip()
        patterns = other.directory / "patterns"
        patterns.write_text("\n".join(form for value in values for form in encoded_forms(value)))
        assert not _grep_patterns(other.root, patterns)
        assert not _grep_patterns(other.log, patterns)
        patterns.unlink()
        other.docker("swarm", "leave")
    until(lambda: shoald.docker_result("node", "rm", "--force", node).returncode == 0, "the node is removed")
    return output


def test_container_environment_is_not_in_process_list(shoald: Daemon) -> None:
    value = secret_marker("environment")
    shoald.docker("run", "-d", "--name", "web", "-e", f"A={value}", "busybox", "sleep", "98765")
    shoald.docker("exec", "-d", "-e", f"B={value}", "web", "sleep", "98764")
    until(lambda: "\nsleep 98764\n" in run("ps", "-eo", "args"), "both processes are running")
    assert value not in run("ps", "-eo", "args")
    shoald.docker("rm", "-f", "web")


def test_cluster_key_rotation_keeps_secrets_and_join_tokens(shoald: Daemon) -> None:
    def stored_keys() -> tuple[str, list[str]]:
        """Return the current cluster key and the other keys stored on the node's disk."""
        keys = json.loads((shoald.root / "swarm" / "identity.json").read_bytes())["keys"]
        return keys["cluster"], keys.get("others", [])

    shoald.docker("swarm", "init", "--autolock", "--advertise-addr", shoald.address)
    shoald.docker("swarm", "update", "--autolock=false")
    until(
        lambda: json.loads((shoald.root / "swarm" / "identity.json").read_bytes()).get("keys"), "autolock is disabled"
    )
    shoald.docker("secret", "create", "kept", "-", stdin="hush")
    before, _ = stored_keys()
    tokens = json.loads(shoald.curl("/swarm"))["JoinTokens"]
    rotated = shoald.shoal("swarm", "rotate-key")
    assert rotated.returncode == 0, rotated.stderr
    assert json.loads(shoald.curl("/swarm"))["JoinTokens"] == tokens
    assert shoald.stop() == 0
    shoald.start()
    with closing(Services(shoald)) as services:
        services.create("after", "--secret", "kept")
        (task,) = services.until_running("after", 1)
        assert services.exec(task, "cat", "/run/secrets/kept") == "hush"
        services.remove_all()
    after, others = stored_keys()
    assert before in (after, *others)
    assert len({after, *others}) == 2
