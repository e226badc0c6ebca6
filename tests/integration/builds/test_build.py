"""Builds every Dockerfile instruction through the classic endpoint, and checks the resulting image and files."""

import asyncio
import base64
import bz2
import gzip
import hashlib
import io
import json
import lzma
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import pytest
import zstandard
from docker.errors import APIError, BuildError

from tests.harness.builds import BuildClient
from tests.harness.daemon import Daemon
from tests.harness.images import layer
from tests.harness.machine import command_lines, run
from tests.harness.wait import until
from tests.unit.worker.builder.buildkit.fakes import FakeSession
from worker.builder.buildkit.grpc import GrpcClient
from worker.builder.buildkit.http2 import Http2Connection
from worker.builder.buildkit.messages import Empty, ListWorkersResponse, StatusResponse
from worker.builder.buildkit.protobuf import decode_protobuf
from worker.builder.buildkit.session import GrpcTunnel
from worker.builder.buildkit.session_messages import Bytes


@pytest.fixture(scope="module")
def builds(shoald: Daemon) -> Iterator[BuildClient]:
    client = BuildClient(shoald)
    yield client
    client.close()


def test_every_instruction_sets_image_config(builds: BuildClient) -> None:
    built = builds.build(
        """FROM busybox
MAINTAINER me
ARG VERSION=1
ENV APP=x VERSION_OF_APP=$VERSION
LABEL a=1 b="two words"
EXPOSE 80 53/udp 8000-8001
VOLUME ["/data"]
USER nobody:users
WORKDIR /srv
WORKDIR app
STOPSIGNAL SIGINT
SHELL ["/bin/sh", "-ec"]
HEALTHCHECK --interval=5s --retries=2 CMD true
ONBUILD RUN touch /triggered
ENTRYPOINT ["/bin/echo"]
CMD hello
""",
        buildargs={"VERSION": "2"},
        labels={"c": "$three"},
        tag="every:1",
    )
    config = builds.config(built)
    assert "APP=x" in config["Env"]
    assert "VERSION_OF_APP=2" in config["Env"]
    assert config["Labels"] == {"a": "1", "b": "two words", "c": "$three"}
    assert set(config["ExposedPorts"]) == {"80/tcp", "53/udp", "8000/tcp", "8001/tcp"}
    assert config["Volumes"] == {"/data": {}}
    assert (config["User"], config["WorkingDir"], config["StopSignal"]) == ("nobody:users", "/srv/app", "SIGINT")
    assert config["Healthcheck"] == {"Test": ["CMD-SHELL", "true"], "Interval": 5_000_000_000, "Retries": 2}
    assert config["OnBuild"] == ["RUN touch /triggered"]
    assert (config["Entrypoint"], config["Cmd"]) == (["/bin/echo"], ["/bin/sh", "-ec", "hello"])
    assert builds.client.api.inspect_image("every:1")["Author"] == "me"
    history = builds.history(built)
    assert history[0] == "layer 0"
    assert "/bin/sh -c #(nop)  EXPOSE 53/udp 80 8000-8001" in history
    assert "Step 16/17 : CMD hello" in built.text
    assert built.text.endswith(f"Successfully built {built.id[7:19]}\nSuccessfully tagged every:1\n")


def test_dockerfile_edge_cases_match_buildkit(builds: BuildClient) -> None:
    """Covers a mount without a target, ARG after ENV, an inherited ARG, an unknown USER, and the default PATH on scratch."""
    built = builds.build(
        """FROM scratch AS made
COPY --from=busybox / /
ENV PATH=/opt/tool:$PATH
ARG BASE=inherited
RUN mkdir /out && touch /out/tool
FROM made
ENV A=env
ARG A=arg
USER nosuch
WORKDIR /w
USER 0
RUN --mount=from=made,source=/out echo "$A $BASE $(ls) $(stat -c %U .)" > /seen
EXPOSE 8080:80
CMD
"""
    )
    assert builds.run(built, "cat /seen; echo $A $PATH") == (
        "arg inherited tool root\nenv /opt/tool:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n"
    )
    assert set(builds.config(built)["ExposedPorts"]) == {"80/tcp"}
    assert "[Warning] ExposeInvalidFormat" in built.text


def test_squash_produces_one_layer_with_the_net_changes(builds: BuildClient) -> None:
    dockerfile = """FROM busybox
RUN mkdir -p /kept/deep /gone && echo one > /kept/deep/1 && dd if=/dev/zero of=/big bs=1M count=3 && echo hello > /hello
RUN rm -r /big /gone /kept /bin/vi && mkdir /kept && echo two > /kept/2 && ln /hello /kept/link
ENV A=b
RUN rm -r /tmp && ln -s kept /tmp && chmod 700 /kept
"""
    plain, built = builds.build(dockerfile), builds.build(dockerfile, squash="1")
    script = "find /kept /tmp /gone /big /bin/vi 2>/dev/null | sort; stat -c %a /kept; stat -c %h /hello; cat /hello /tmp/link; echo $A"
    assert builds.run(built, script) == "/kept\n/kept/2\n/kept/link\n/tmp\n700\n2\nhello\nhello\nb\n"
    assert builds.run(plain, script) == builds.run(built, script)
    layers, base = (builds.client.api.inspect_image(name)["RootFS"]["Layers"] for name in (built.id, "busybox"))
    assert (layers[:-1], len(layers)) == (base, 2)
    top, *lines = builds.client.api.history(built.id)
    assert (top["CreatedBy"], top["Size"] < 100) == ("squash of the build's steps", True)
    assert [line["CreatedBy"] for line in lines] == [line["CreatedBy"] for line in builds.client.api.history(plain.id)]
    assert builds.build(dockerfile, squash="1").id == built.id


def test_onbuild_runs_in_child_build_and_is_not_inherited(builds: BuildClient) -> None:
    parent = builds.build("FROM busybox\nONBUILD COPY f /from-child\nONBUILD RUN cat /from-child > /seen\n")
    child = builds.build(f"FROM {parent.id}\n", {"f": b"content"})
    assert builds.run(child, "cat /seen") == "content"
    assert not builds.config(child).get("OnBuild")


def test_onbuild_copies_from_images_and_stages(builds: BuildClient) -> None:
    parent = builds.build("FROM busybox\nONBUILD COPY --from=busybox /etc/group /g\nONBUILD COPY --from=made /f /f\n")
    text = "FROM busybox AS deep\nRUN echo deep > /f\nFROM deep AS made\nRUN echo made >> /f\n"
    built = builds.build(f"{text}FROM {parent.id}\nRUN cat /f\n")
    assert builds.run(built, "cat /f; head -n 1 /g") == "deep\nmade\nroot:x:0:\n"
    assert "RUN echo made" in built.text


def test_run_uses_configured_user_and_environment(builds: BuildClient) -> None:
    built = builds.build(
        """FROM busybox
ARG TOKEN
ENV A=1
USER nobody
WORKDIR /tmp
RUN echo "$A $TOKEN $http_proxy $HOME $(id -un) $(pwd) $(hostname)" > out; grep -E '^Cap(Eff|Bnd)|^Seccomp:' /proc/self/status > caps
RUN ["/bin/sh", "-c", "echo $0 exact >> out"]
""",
        buildargs={"TOKEN": "t", "http_proxy": "http://proxy"},
    )
    assert builds.run(built, "cat /tmp/out").split("\n")[:2] == [
        "1 t http://proxy / nobody /tmp buildkitsandbox",
        "/bin/sh exact",
    ]
    caps = dict(line.split(":\t") for line in builds.run(built, "cat /tmp/caps").splitlines())
    assert caps == {"CapEff": "0000000000000000", "CapBnd": "00000000a80425fb", "Seccomp": "2"}
    assert not any("http://proxy" in line for line in builds.history(built))


def test_heredocs(builds: BuildClient) -> None:
    built = builds.build(
        """FROM busybox
ENV who=me
COPY <<one <<"two" /d/
1 $who "q"
one
2 $who
two
RUN <<EOF
set -e
echo $who > /d/three
EOF
RUN cat <<EOF > /d/four && echo more >> /d/four
4 $who
EOF
RUN <<-EOF
\t#!/bin/sh
\techo script > /d/five
\tEOF
RUN <<EOF awk -f - > /d/six
BEGIN { print "six" }
EOF
"""
    )
    assert builds.run(built, "cd /d; cat one two three four five six") == (
        '1 me "q"\n2 $who\nme\n4 me\nmore\nscript\nsix\n'
    )


def test_copy_handles_owners_modes_and_globs(builds: BuildClient) -> None:
    files = {
        "a.txt": b"a",
        "b.txt": b"b",
        "c.md": b"c",
        "d": None,
        "d/e": b"e",
        "d/s": b"s",
        "d/link": "e",
        "run": b"x",
    }
    built = builds.build(
        """FROM busybox
COPY *.txt /one/
COPY d /two
COPY d/ /three/
COPY --chown=nobody:users a.txt /four/deep/file
COPY --chown=7 a.txt /seven
COPY --chmod=0600 d /six
COPY --chmod=go-r,u+x a.txt /symbolic
COPY ["c.md", "/with space/"]
COPY run /usr/bin
COPY nothing* a.txt /maybe/
COPY --exclude=s --exclude=l* d /excluded/
COPY --parents d/e ./c.md /parents/
""",
        files,
        modes={"a.txt": 0o644, "d": 0o750},
    )
    script = (
        "stat -c '%n %a %u:%g %F' /one /one/a.txt /two /two/e /two/link /four/deep /four/deep/file /seven /six/e /six"
    )
    assert builds.run(built, script).splitlines() == [
        "/one 755 0:0 directory",
        "/one/a.txt 644 0:0 regular file",
        "/two 755 0:0 directory",
        "/two/e 755 0:0 regular file",
        "/two/link 777 0:0 symbolic link",
        "/four/deep 755 65534:100 directory",
        "/four/deep/file 644 65534:100 regular file",
        "/seven 644 7:7 regular file",
        "/six/e 600 0:0 regular file",
        "/six 600 0:0 directory",
    ]
    listing = "ls /one /maybe /excluded /three; find /parents -type f | sort; cat '/with space/c.md' /usr/bin/run; stat -c %a /symbolic"
    assert builds.run(built, listing).split() == [
        "/excluded:", "e", "/maybe:", "a.txt", "/one:", "a.txt", "b.txt", "/three:", "e", "link", "s",
        "/parents/c.md", "/parents/d/e", "cx700",
    ]  # fmt: skip


def test_copy_cannot_escape_context_or_rootfs(builds: BuildClient) -> None:
    files = {"out": "/etc", "up": "../../../../etc/shadow", "d": None, "d/abs": "/etc/hostname", "ok": b"mine"}
    for source in ("out/shadow", "up", "../../etc/shadow"):
        assert "not found" in builds.build_error(f"FROM busybox\nCOPY {source} /x\n", files)["message"]
    built = builds.build(
        "FROM busybox\nRUN ln -s /../../../../tmp/esc /esc && mkdir -p /tmp/esc\nCOPY ok /esc/f\nCOPY d /links\n", files
    )
    assert builds.run(built, "cat /tmp/esc/f; readlink /links/abs") == "mine/etc/hostname\n"
    assert not Path("/tmp/esc").exists()


def test_copy_rejects_file_and_directory_conflicts(builds: BuildClient) -> None:
    files = {"d": None, "d/etc": b"x", "f": b"x"}
    assert "cannot overwrite directory" in builds.build_error("FROM busybox\nCOPY d /\n", files)["message"]
    assert "is not a directory" in builds.build_error("FROM busybox\nCOPY f /bin/busybox/\n", files)["message"]
    assert "must be a directory" in builds.build_error("FROM busybox\nCOPY f d /x\n", files)["message"]


def test_add_extracts_archives_of_all_kinds(builds: BuildClient) -> None:
    plain = layer({"in": None, "in/f": b"content"}, modes={"in/f": 0o640})
    files = {
        "a.tar": plain,
        "a.tgz": gzip.compress(plain),
        "a.bz2": bz2.compress(plain),
        "a.xz": lzma.compress(plain),
        "a.zst": zstandard.compress(plain),
        "no.gz": gzip.compress(b"no archive"),
    }
    lines = [f"ADD {name} /x/{name}/" for name in files]
    built = builds.build(
        "\n".join(["FROM busybox", *lines, "COPY a.tgz /kept/", "ADD --chown=5:6 a.tar /owned"]), files
    )
    paths = " ".join(f"/x/{name}/in/f" for name in files if name != "no.gz")
    assert builds.run(built, f"cat {paths}; stat -c '%a %u:%g' /owned/in/f; ls /x/no.gz /kept") == (
        "content" * 5 + "640 5:6\n/kept:\na.tgz\n\n/x/no.gz:\nno.gz\n"
    )


def test_add_rejects_archive_that_escapes_its_destination(builds: BuildClient) -> None:
    for name in ("../up", "/../../up"):
        with pytest.raises(BuildError, match=r"contains '\.\.'"):
            builds.build("FROM busybox\nADD a.tar /x/\n", {"a.tar": layer({name: b"x"})})
    with pytest.raises(BuildError, match="is a dangling symbolic link"):
        builds.build("FROM busybox\nADD a.tar /x/\n", {"a.tar": layer({"l": "/etc", "l/f": b"x"})})


@pytest.fixture
def site(shoald: Daemon, tmp_path: Path) -> Iterator[str]:
    """Yield the URL of a web server outside the daemon's host that serves one file."""
    (tmp_path / "file.txt").write_text("fetched")
    command = ["nsenter", f"--net=/run/netns/{shoald.outside}", "--", "busybox", "httpd", "-f", "-h", str(tmp_path)]
    process = subprocess.Popen([*command, "-p", f"{shoald.outside_address}:8080"])
    until(
        lambda: "busybox" in run("nsenter", f"--net=/run/netns/{shoald.outside}", "--", "ss", "-ltnp"),
        "the web server is listening",
    )
    yield f"http://{shoald.outside_address}:8080"
    process.kill()
    process.wait()


def test_add_downloads_url(builds: BuildClient, site: str) -> None:
    digest = hashlib.sha256(b"fetched").hexdigest()
    text = f"FROM busybox\nADD --checksum=sha256:{digest} {site}/file.txt /x/\nADD --chmod=755 {site}/file.txt /y\n"
    built = builds.build(text)
    assert builds.run(built, "cat /x/file.txt /y; stat -c %a /x/file.txt /y") == "fetchedfetched600\n755\n"
    assert f"[{'=' * 50}]  7B/7B" in [message.get("progress") for message in built.messages]
    assert builds.build(text).cached == 2
    bad = f"FROM busybox\nADD --checksum=sha256:{digest[::-1]} {site}/file.txt /x/\n"
    assert "digest mismatch" in builds.build_error(bad)["message"]
    assert "responded with status 404" in builds.build_error(f"FROM busybox\nADD {site}/none /x\n")["message"]


def test_add_unpacks_only_local_archives(builds: BuildClient, site: str, tmp_path: Path) -> None:
    (tmp_path / "remote.tar").write_bytes(layer({"packed": b""}))
    text = f"FROM busybox\nARG site={site}\nADD $site/remote.tar local.tar /x/\n"
    built = builds.build(text, {"local.tar": layer({"unpacked": b""})})
    assert builds.run(built, "ls /x") == "remote.tar\nunpacked\n"


def test_cached_add_with_checksum_needs_no_download(builds: BuildClient, site: str, tmp_path: Path) -> None:
    text = f"FROM busybox\nADD --checksum=sha256:{hashlib.sha256(b'fetched').hexdigest()} {site}/file.txt /pinned\n"
    builds.build(text)
    (tmp_path / "file.txt").unlink()
    assert builds.build(text).cached == 1


def test_add_clones_git_repository(builds: BuildClient, site: str, tmp_path: Path) -> None:
    directory = tmp_path / "r.git"
    (directory / "sub").mkdir(parents=True)
    (directory / "sub" / "f").write_text("from git")
    git = ["git", "-C", str(directory), "-c", "user.name=n", "-c", "user.email=e@x"]
    for command in ("init -qb main", "add .", "commit -qm m", "tag v1", "update-server-info"):
        run(*git, *command.split())
    (directory / ".git").rename(tmp_path / "bare")
    shutil.rmtree(directory)
    (tmp_path / "bare").rename(directory)
    commit = run(*git[:3], "rev-parse", "HEAD").strip()
    text = f"""FROM busybox
ADD --checksum={commit[:12]} {site}/r.git /a
ADD --keep-git-dir=true {site}/r.git?branch=main /k
ADD {site}/r.git?ref=v1&subdir=sub /s/
"""
    built = builds.build(text)
    assert builds.run(built, "cat /a/sub/f /s/f; ls -A /a; ls -A /k") == "from gitfrom gitsub\n.git\nsub\n"
    assert "failed to fetch" in builds.build_error(f"FROM busybox\nADD {site}/r.git#none /a\n")["message"]
    other = f"FROM busybox\nADD --checksum={commit[::-1]} {site}/r.git#main /a\n"
    assert f"is at commit {commit}" in builds.build_error(other)["message"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("ADD --checksum=sha256:00 https://example.com/x.git /x", "invalid commit"),
        ("COPY http://example.com/x /x", "can't be a URL"),
        ("ADD --checksum=sha256:00 f /x", "local sources"),
    ],
)
def test_invalid_add_and_copy_sources_are_rejected(builds: BuildClient, line: str, error: str) -> None:
    assert error in builds.build_error(f"FROM busybox\n{line}\n", {"f": b""})["message"]


def test_multi_stage_build_with_target_and_copy_from(builds: BuildClient) -> None:
    text = """FROM busybox AS one
RUN mkdir -p /out && echo one > /out/f && chown 7:8 /out/f
FROM busybox AS two
RUN echo two > /two
FROM scratch AS last
COPY --from=one /out/ /
COPY --from=two /two /two
COPY --from=busybox /bin/busybox /bin/sh
COPY --from=busybox --chown=1:1 /etc/passwd /etc/
"""
    built = builds.build(text)
    assert builds.run(built, "exec /bin/sh -c 'echo $(cat /f /two)'") == "one two\n"
    image = builds.client.api.inspect_image(built.id)
    assert len(image["RootFS"]["Layers"]) == 4
    earlier = [message["aux"]["ID"] for message in built.messages if "aux" in message][:-1]
    configs = [builds.client.api.history(id)[0]["CreatedBy"] for id in earlier]
    assert [config.split("echo ")[1][:3] for config in configs] == ["one", "two"]
    two = builds.build(text, target="two")
    assert "last" not in two.text
    assert builds.run(two, "cat /two; ls /out 2>&1 || true").startswith("two\n")
    with pytest.raises(APIError, match="target stage 'none' could not be found"):
        builds.build(text, target="none")


def test_failure_in_unused_stage_does_not_fail_build(builds: BuildClient, shoald: Daemon) -> None:
    """Docker's classic builder runs unused stages, and its clients expect that. A failure in one must not fail the build."""
    text = "FROM busybox AS never\nCOPY missing /\nFROM busybox\nENV A=1\n"
    result = shoald.shoal("build", "-q", "-", stdin=text)
    assert result.returncode == 0, result.stderr
    built = builds.build(text)
    assert "A=1" in builds.client.api.inspect_image(built.id)["Config"]["Env"]


def test_copy_from_stage_preserves_owner_and_mode(builds: BuildClient) -> None:
    built = builds.build(
        "FROM busybox AS a\nRUN mkdir /o && touch /o/f && chown -R 7:8 /o && chmod 4755 /o/f\nFROM busybox\nCOPY --from=a /o /o\n"
    )
    assert builds.run(built, "stat -c '%u:%g %a' /o/f") == "7:8 4755\n"


def test_scratch_image_contains_no_builder_files(builds: BuildClient, shoald: Daemon) -> None:
    built = builds.build("FROM scratch\nCOPY f /etc/f\nWORKDIR /w\n", {"f": b"x"})
    copy = builds.build(f"FROM busybox\nCOPY --from={built.id} / /all/\n")
    assert builds.run(copy, "cd /all; find . | sort").split() == [".", "./etc", "./etc/f", "./w"]


def test_build_without_changes_returns_base_image(builds: BuildClient) -> None:
    base = builds.client.images.get("busybox")
    assert builds.build("FROM busybox AS a\nFROM a\n", tag="same:1").id == base.id
    assert "same:1" in builds.client.images.get("busybox").tags
    assert builds.build("FROM busybox\n", labels={"a": "1"}).id != base.id


def test_write_to_etc_hostname_persists_across_steps(builds: BuildClient) -> None:
    built = builds.build("FROM busybox\nRUN echo mine > /etc/hostname\nRUN cat /etc/hostname > /seen\n")
    assert builds.run(built, "cat /seen") == "mine\n"


def test_whiteouts_and_empty_layers(builds: BuildClient) -> None:
    built = builds.build(
        "FROM busybox\nRUN mkdir /d && touch /d/a /d/b\nRUN rm -rf /d/a /home && mkdir /home\nRUN true\nRUN true\n"
    )
    assert builds.run(built, "ls /d /home") == "/d:\nb\n\n/home:\n"
    assert len(builds.client.api.inspect_image(built.id)["RootFS"]["Layers"]) == 3


def test_args_before_from_and_platform_args(builds: BuildClient) -> None:
    text = "ARG TAG=nope\nARG KEEP=kept\nFROM busybox:$TAG\nARG KEEP\nARG TARGETARCH\nARG TAG\nRUN echo $KEEP $TARGETARCH $TAG > /a\n"
    built = builds.build(text, buildargs={"TAG": "latest", "UNUSED": "1"})
    assert builds.run(built, "cat /a") == "kept amd64 latest\n"
    assert "[UNUSED] were not consumed" in built.text


def test_source_date_epoch_sets_image_timestamps(builds: BuildClient) -> None:
    text = "FROM scratch\nCOPY f /epoch\nENV a=1\n"
    built = [builds.build(text, {"f": b""}, buildargs={"SOURCE_DATE_EPOCH": "86400"}, nocache=True) for _ in range(2)]
    assert built[0].id == built[1].id
    assert "consumed" not in built[0].text
    assert builds.client.api.inspect_image(built[0].id)["Created"].startswith("1970-01-02T00:00:00")
    assert {row["Created"] for row in builds.client.api.history(built[0].id)} == {86400}
    with pytest.raises(APIError, match="invalid SOURCE_DATE_EPOCH"):
        builds.build(text, {"f": b""}, buildargs={"SOURCE_DATE_EPOCH": "soon"})


def _build_with_trace(shoald: Daemon, query: str, *options: str) -> tuple[str, list[StatusResponse]]:
    """POST /build?version=2 and return the image ID and the BuildKit status messages."""
    response = [
        json.loads(row) for row in shoald.curl(f"/build?version=2&{query}", "-X", "POST", *options).splitlines()
    ]
    assert response[-1]["id"] == "moby.image.id", response
    traces = [base64.b64decode(entry["aux"]) for entry in response if entry["id"] == "moby.buildkit.trace"]
    return response[-1]["aux"]["ID"], [decode_protobuf(trace, StatusResponse) for trace in traces]


def test_version_2_build_streams_buildkit_status(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "c.tar").write_bytes(layer({"Dockerfile": b"FROM busybox\nRUN echo said\n"}))
    id, statuses = _build_with_trace(
        shoald, "t=two", "-H", "Content-Type: application/x-tar", "--data-binary", f"@{tmp_path}/c.tar"
    )
    assert shoald.docker("image", "inspect", "-f", "{{.Id}}", "two").strip() == id
    assert "[2/2] RUN echo said" in {vertex.name for status in statuses for vertex in status.vertexes}
    assert b"".join(entry.msg for status in statuses for entry in status.logs) == b"said\n"


async def test_buildkit_session_supplies_files_and_secrets(shoald: Daemon) -> None:
    tree = {
        "Dockerfile": b"FROM busybox\nCOPY f /\nRUN --mount=type=secret,id=s cat /run/secrets/s > /seen\n",
        "f": b"F",
    }
    files = FakeSession({"context": tree, "dockerfile": tree}, secrets={"s": b"geheim"})
    reader, writer = await asyncio.open_unix_connection(shoald.socket)
    writer.write(
        b"POST /session HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n"
        b"X-Docker-Expose-Session-Uuid: mine\r\n\r\n"
    )
    assert b"101" in await reader.readuntil(b"\r\n\r\n")
    serving = asyncio.create_task(Http2Connection(_Socket(reader, writer), files.serve).run())
    query = "session=mine&remote=client-session&t=three"
    _, statuses = await asyncio.to_thread(_build_with_trace, shoald, query)
    await asyncio.to_thread(_build_with_trace, shoald, f"{query}&outputs=" + quote('[{"Type":"tar"}]'))
    writer.close()
    await serving
    assert "[internal] load build context" in {vertex.name for status in statuses for vertex in status.vertexes}
    assert shoald.docker("run", "--rm", "--network=none", "three", "cat", "/f", "/seen") == "Fgeheim"
    with tarfile.open(fileobj=io.BytesIO(files.received)) as archive:
        assert "seen" in archive.getnames()


async def test_buildkit_client_with_http2_prior_knowledge(shoald: Daemon) -> None:
    """The session is tunneled through the client's only connection."""
    reader, writer = await asyncio.open_unix_connection(shoald.socket)
    link = Http2Connection(_Socket(reader, writer))
    serving = asyncio.create_task(link.run())
    await asyncio.sleep(0)  # let the HTTP/2 preface go out first
    response = await GrpcClient(link).call("/moby.buildkit.v1.Control/ListWorkers", Empty(), ListWorkersResponse)
    assert [worker.platforms[0].os for worker in response.record] == ["linux"]
    tree = {"Dockerfile": b"FROM busybox\nCOPY f /\n", "f": b"x" * 3_000_000}
    files = FakeSession({"context": tree, "dockerfile": tree})
    metadata = [("x-docker-expose-session-uuid", "inside")]
    async with GrpcClient(link).open_stream("/moby.buildkit.v1.Control/Session", Bytes, metadata) as pipe:
        session_task = asyncio.create_task(Http2Connection(GrpcTunnel(pipe), files.serve).run())
        await asyncio.to_thread(_build_with_trace, shoald, "session=inside&remote=client-session&t=four")
        await pipe.end()
        await session_task
    writer.close()
    await serving
    assert shoald.docker("run", "--rm", "--network=none", "four", "wc", "-c", "/f") == "3000000 /f\n"


def test_build_with_separately_uploaded_context_can_be_canceled(shoald: Daemon, tmp_path: Path) -> None:
    """Without buildx, the Docker CLI uploads the context in a second request and cancels the build in a third."""
    (tmp_path / "c.tar").write_bytes(layer({"Dockerfile": b"FROM busybox\nRUN sleep 3333\n"}))
    body = ("-X", "POST", "-H", "Content-Type: application/x-tar", "--data-binary", f"@{tmp_path}/c.tar")
    with ThreadPoolExecutor() as pool:
        build = pool.submit(shoald.curl, "/build?version=2&buildid=b&remote=upload-request", "-X", "POST")
        assert shoald.curl("/build?version=2&buildid=upload-request:b", *body) == ""
        until(lambda: "sleep\x003333" in command_lines(), "the RUN command has started")
        shoald.curl("/build/cancel?id=b", "-X", "POST")
        assert "build canceled" in build.result(20)
    assert "sleep\x003333" not in command_lines()


class _Socket:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def read(self) -> bytes:
        return await self._reader.read(1 << 16)

    async def send(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()


def test_long_arguments(builds: BuildClient) -> None:
    text = "FROM busybox\nARG LONG\nRUN echo ${#LONG} > /a\n"
    assert builds.run(builds.build(text, buildargs={"LONG": "x" * 60_000}), "cat /a") == "60000\n"


def test_cross_build_records_target_platform(builds: BuildClient) -> None:
    text = (
        "FROM --platform=$BUILDPLATFORM busybox AS build\nARG TARGETARCH\nRUN echo $TARGETARCH > /a\n"
        "FROM scratch\nCOPY --from=build /a /a\n"
    )
    image = builds.client.api.inspect_image(builds.build(text, platform="linux/arm/v7").id)
    assert (image["Os"], image["Architecture"], image["Variant"]) == ("linux", "arm", "v7")


def test_failing_run_reports_exit_code(builds: BuildClient) -> None:
    detail = builds.build_error("FROM busybox\nRUN echo so far && exit 3\n")
    assert detail == {
        "code": 3,
        "message": "The command '/bin/sh -c echo so far && exit 3' returned a non-zero code: 3",
    }
    assert "executable file not found" in builds.build_error('FROM busybox\nRUN ["nothere"]\n')["message"]


def test_intermediate_containers_honor_rm_and_forcerm(builds: BuildClient) -> None:
    """As in the classic builder, a failed container stays unless --force-rm is set, and the others stay with --rm=false."""
    dockerfile = """FROM busybox
ARG WHO=me
VOLUME /data
ENTRYPOINT ["/bin/false"]
RUN echo one > /one
RUN echo $WHO was here; echo two > /two; echo bad >&2; exit 3
"""
    docker = builds.daemon.docker
    for options, codes in (({"forcerm": True}, []), ({"rm": True}, [3]), ({"rm": False}, [0, 3])):
        messages = builds.messages(dockerfile, nocache=True, **{"forcerm": False, **options})
        output = "".join(message.get("stream", "") for message in messages)
        names = re.findall("Running in ([0-9a-f]{12})\n", output)
        assert len(names) == 2
        existing = docker("ps", "-aq").split()
        remaining = [name for name in names if name in existing]
        assert [json.loads(docker("inspect", name))[0]["State"]["ExitCode"] for name in remaining] == codes
        assert output.count("Removed intermediate container") == (options != {"rm": False})
        for name in remaining[:-1]:
            docker("rm", name)
    failed = builds.daemon.docker_result("logs", remaining[-1])
    assert (failed.stdout, failed.stderr) == ("me was here\n", "bad\n")
    assert docker("diff", remaining[-1]) == "A /two\n"
    docker("commit", remaining[-1], "looked:into")
    assert docker("run", "--rm", "looked:into", "cat", "/one", "/two") == "one\ntwo\n"
    assert builds.daemon.docker_result("start", "-a", remaining[-1]).returncode == 3
    docker("rm", "-v", *docker("ps", "-aq").split())


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("FROM busybox\nNOPE\n", "line 2: unknown instruction: NOPE"),
        ("# syntax=mine\nFROM busybox\n", "is not supported"),
    ],
)
def test_invalid_dockerfile_is_rejected_before_building(builds: BuildClient, text: str, error: str) -> None:
    with pytest.raises(APIError, match=error):
        builds.messages(text)


def test_invalid_build_request_is_rejected(builds: BuildClient, shoald: Daemon) -> None:
    for query, error in (
        ("outputs=x", "outputs require BuildKit"),
        ("colour=red&platform=x/y/z/a", "invalid platform"),
        ("version=3", "unsupported builder version"),
        ("memory=1", "memory"),
        ("platform=what/is/this/now", "invalid platform"),
        ("buildargs=[]", "invalid request"),
    ):
        assert error in shoald.curl(f"/build?{query}", "-X", "POST", "--data-binary", "FROM busybox\n"), query
    assert "is empty" in shoald.curl("/build", "-X", "POST")
    assert "Cannot locate specified Dockerfile: other" in shoald.curl(
        "/build?dockerfile=other", "-X", "POST", "--data-binary", f"@{_write_context_tar(shoald)}"
    )


def _write_context_tar(shoald: Daemon) -> Path:
    path = shoald.directory / "context.tar"
    path.write_bytes(layer({"f": b"x"}))
    return path


def test_quiet_build_of_bare_dockerfile_returns_only_image_id(builds: BuildClient, shoald: Daemon) -> None:
    response = shoald.curl("/build?q=1&t=lone:1", "-X", "POST", "--data-binary", "FROM busybox\nENV lone=1\n")
    assert response == '{"stream":"' + builds.client.api.inspect_image("lone:1")["Id"] + '\\n"}\n'


def test_dockerignore_can_exclude_itself_and_the_dockerfile(builds: BuildClient) -> None:
    files = {".dockerignore": b"Dockerfile\n.dockerignore\n", "f": b"x"}
    built = builds.build("FROM busybox\nCOPY . /c/\n", files)
    assert builds.run(built, "ls -A /c", "--user", "nobody") == "f\n"
