"""Tests where builds follow BuildKit rather than its manual or the classic builder, and which steps an image can supply."""

import hashlib
import io
import json
import tarfile
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness.builds import BuildClient
from tests.harness.daemon import Daemon
from tests.harness.images import layer

RANDOM = "cat /proc/sys/kernel/random/uuid >/out"


@dataclass
class Project:
    daemon: Daemon
    directory: Path

    def build(self, steps: str, *flags: str) -> str:
        """Build the image `app` with `shoal build`, and return its ID. The steps can make assertions with RUN."""
        (self.directory / "Dockerfile").write_text(f"FROM busybox AS first\n{steps}\n")
        result = self.daemon.shoal("build", "-t", "app", "--network", "none", *flags, str(self.directory))
        assert result.returncode == 0, result.stderr
        return str(json.loads(self.daemon.curl("/images/app/json"))["Id"])

    def read_output(self, image: str) -> str:
        return self.daemon.docker("run", "--rm", "--network", "none", image, "cat", "/out").strip()

    def prune(self) -> None:
        self.daemon.curl("/build/prune?all=1", "-X", "POST")


@pytest.fixture
def project(shoald: Daemon, tmp_path: Path) -> Project:
    for name in ("a", "b", "[id]", "d/.env", "d/sub/keep", "d/sub/drop", "d/other/drop"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    (tmp_path / "d").chmod(0o700)
    with tarfile.open(tmp_path / "site.tar", "w") as archive:
        archive.add(tmp_path / "d", ".")
    return Project(shoald, tmp_path)


@pytest.fixture
def classic(shoald: Daemon) -> Iterator[BuildClient]:
    with closing(BuildClient(shoald)) as client:
        yield client


STEPS = {
    "several sources": "WORKDIR /app\nCOPY a b /app\nCOPY a b /new\nRUN test -f a -a -f b && cmp b /new",
    "archive root": "WORKDIR /www\nADD site.tar /www/\nRUN test -f .env -a $(stat -c %a .) = 755",
    "unpack of a plain file": "ADD --unpack=true a /\nRUN test -f /a",
    "exclude": "COPY --exclude=./.env --exclude=sub/ --exclude=other --exclude=!*/keep d /d\n"
    'RUN test "$(echo $(find /d))" = "/d /d/sub /d/sub/keep"',
    "link as destination": "RUN touch /real && ln -s real /link\nCOPY a /link\nRUN test -L /link -a -s /real",
    "copied permissions": "COPY --chmod=u=rx,g=u,o= a /\nRUN test $(stat -c %a /a) = 550",
    "heredoc with a space": "RUN cat << 'EOF' >/x\nlisten\nEOF\nCOPY << EOF /y\nlisten\nEOF\n"
    "RUN cmp /x /y && test $((1 << 2)) = 4",
    "tmpfs below a mount": "ARG kind=tmpfs\n"
    "RUN --mount=source=a,target=/t/a --mount=type=$kind,target=/t cp /bin/busybox /t && /t/busybox cat /t/a",
    "lock taken twice": "RUN --mount=type=cache,id=l,target=/x,sharing=locked "
    "--mount=type=cache,id=l,target=/y,sharing=locked touch /x/f && test -f /y/f",
    "cache owner": "RUN --mount=type=cache,target=/c true\nUSER 7\nRUN --mount=type=cache,target=/c,uid=7 touch /c/f",
    "mode of a seeded cache": "RUN mkdir -m 777 /p && mkdir -m 700 /q\nFROM busybox\n"
    "RUN --mount=type=cache,from=first,source=/p,target=/c test $(stat -c %a /c) = 777\n"
    "RUN --mount=type=cache,from=first,source=/q,target=/c test $(stat -c %a /c) = 700",
    "network of the build": "RUN --network=default test ! -e /sys/class/net/eth0",
    "target stage": "ARG TARGETSTAGE\nRUN test $TARGETSTAGE = first",
}


@pytest.mark.parametrize("name", STEPS)
def test_instruction_follows_buildkit(project: Project, name: str) -> None:
    project.build(STEPS[name])


def test_classic_copy_needs_a_slash_even_if_it_is_cached(project: Project, classic: BuildClient) -> None:
    project.build("COPY a b /bin")
    error = classic.build_error("FROM busybox\nCOPY a b /bin", {"a": b"a", "b": b"b"})
    assert "must be a directory and end with a /" in error["message"]


def test_named_contexts_replace_stages_and_images(project: Project) -> None:
    project.build("RUN false", "--build-context", "first=docker-image://busybox")
    steps = "FROM $TARGETARCH AS f\nFROM first\nCOPY --from=f /.env /out"
    flags = ["--build-context", f"files.invalid/f={project.directory}/d"]
    image = project.build(steps, *flags, "--build-arg", "TARGETARCH=files.invalid/f:latest")
    assert project.read_output(image) == "d/.env"


def test_no_cache_empties_a_cache_mount_once(project: Project) -> None:
    run = "RUN --mount=type=cache,target=/fresh"
    for _ in range(2):
        project.build(f"{run} mkdir /fresh/d\n{run} test -d /fresh/d", "--no-cache")


@pytest.mark.parametrize(
    "steps",
    [
        "RUN --mount=source=[id],target=/in cp /in /out",
        "COPY ?id? /s/f\nFROM busybox\nRUN --mount=type=cache,from=first,source=/s,target=/c cp /c/f /out",
        "RUN --mount=target=/in --mount=type=cache,target=/k cp /in/?id? /k/f\n"
        "RUN --mount=type=cache,target=/k cp /k/f /out",
    ],
)
def test_image_supplies_no_step_after_a_mounted_file_changes(project: Project, steps: str) -> None:
    old = project.build(steps)
    (project.directory / "[id]").write_text("edited")
    assert project.read_output(project.build(steps, "--cache-from", old)) == "edited"


def test_imported_step_serves_only_builds_that_name_the_image(project: Project) -> None:
    steps = f"COPY a /\nFROM first\nRUN true\nRUN --mount=source=b,target=/in {RANDOM}"
    image = project.build(steps)
    output = project.read_output(image)
    project.prune()

    assert project.read_output(project.build(steps, "--cache-from", image)) == output
    assert project.read_output(project.build(steps)) != output


def _load_without_keys(client: BuildClient, image: str) -> str:
    """Return a copy of the image as another builder would have written it."""
    with tarfile.open(fileobj=io.BytesIO(b"".join(client.client.api.get_image(image)))) as saved:
        files = {member.name: file.read() for member in saved if (file := saved.extractfile(member))}
    [manifest] = json.loads(files["manifest.json"])
    config = files[manifest["Config"]].replace(b"shoal.step_key", b"unknown")
    contents = {name: files[name] for name in manifest["Layers"]}
    contents["config.json"] = config
    contents["manifest.json"] = json.dumps([{"Config": "config.json", "Layers": manifest["Layers"]}]).encode()
    client.client.images.load(layer(contents))
    return f"sha256:{hashlib.sha256(config).hexdigest()}"


def test_image_without_keys_serves_only_classic_builds(project: Project, classic: BuildClient) -> None:
    image = _load_without_keys(classic, project.build(f"RUN {RANDOM}"))
    output = project.read_output(image)
    project.prune()

    derived = classic.build(f"FROM busybox\nRUN {RANDOM}", cache_from=[image], network_mode="none").id
    assert project.read_output(derived) == output
    assert project.read_output(project.build(f"RUN {RANDOM}", "--cache-from", image, "--cache-from", derived)) != output
