"""Generates stored-data fixtures with one object of every kind: `python tests/data/make_root.py VERSION`.

tests/integration/versions/test_stored_data.py opens them with every later version. Run this from a checkout of the release, and commit its
output: root-VERSION.tar.xz (the daemon's root directory) and backup-VERSION (from `shoal cluster backup`, with the passphrase
"words").
"""

import io
import os
import subprocess
import sys
import tarfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, os.getcwd())

from examples.lab.cluster import Cluster  # noqa: E402
from examples.lab.hosts import Lab  # noqa: E402
from examples.lab.layout import Blueprint, Folder  # noqa: E402
from tests.harness.images import archive, layer  # noqa: E402


def compile_tiny_binary() -> bytes:
    """Compile a tiny static binary that prints "stored words" and waits."""
    target = Path("/dev/shm") / f"tiny-{os.getpid()}"
    flags = ["-nostdlib", "-static", "-Os", "-s", "-fno-asynchronous-unwind-tables", "-Wl,--build-id=none"]
    subprocess.run(["gcc", *flags, "-o", target, HERE / "tiny.c"], check=True)
    data = target.read_bytes()
    target.unlink()
    return data


def make_build_context(dockerfile: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in (("Dockerfile", dockerfile), ("note", "from the context\n")):
            info = tarfile.TarInfo(name)
            info.size = len(text)
            tar.addfile(info, io.BytesIO(text.encode()))
    return buffer.getvalue()


def main(version: str) -> None:
    lab_dir = Folder(Path("/dev/shm/shoal-stored"))
    lab = Lab.up(lab_dir, Blueprint(managers=1, workers=0, disk=1 << 28, flags=["--layer-format", "files"]))
    try:
        host = lab.managers[0]
        files = {
            "tiny": compile_tiny_binary(),
            "etc": None,
            "etc/words": b"in the image\n",
            "data": None,
            "data/first": b"1\n",
        }
        tiny = archive([layer(files)], ["tiny:latest"], {"Cmd": ["/tiny"]})
        (lab_dir.path / "tiny.tar").write_bytes(tiny)
        host.docker("load", "-i", str(lab_dir.path / "tiny.tar"))
        cluster = Cluster(lab.hosts)
        cluster.form()

        def docker(*arguments: str, stdin: str | None = None) -> None:
            host.docker(*arguments, stdin=stdin)

        (lab_dir.path / "context.tar").write_bytes(make_build_context("FROM tiny\nCOPY note /note\nLABEL built=yes\n"))
        curl = ["curl", "-sS", "--fail", "--unix-socket", host.url[7:], "-T", str(lab_dir.path / "context.tar")]
        subprocess.run(
            [*curl, "-X", "POST", "http://d/build?t=localhost:5000/built:1"], check=True, capture_output=True
        )
        docker("push", "localhost:5000/built:1")
        docker("network", "create", "--ipv6", "--label", "kind=local", "near")
        docker("network", "create", "-d", "overlay", "--attachable", "far")
        docker("network", "create", "-d", "overlay", "--opt", "encrypted", "sealed")
        docker("volume", "create", "--label", "kept=yes", "data")
        docker("run", "-d", "--name", "kept", "--restart", "always", "--network", "near", "-p", "8088:80", "-v", "data:/data",
               "--hostname", "kept", "-e", "WORD=stored", "--memory", "64m", "tiny")  # fmt: skip
        docker("run", "-d", "--name", "ended", "--health-cmd", "/tiny", "--log-opt", "max-size=1m", "tiny")
        docker("kill", "ended")
        docker("commit", "ended", "committed")
        docker("rename", "ended", "over")
        docker("secret", "create", "--label", "a=b", "password", "-", stdin="hunter2")
        docker("config", "create", "settings", "-", stdin="colour = blue\n")
        docker("node", "update", "--label-add", "zone=a", host.name)
        docker("service", "create", "--detach", "--name", "web", "--replicas", "2", "--publish", "8089:80", "--network", "far",
               "--secret", "password", "--config", "source=settings,target=/etc/settings", "--constraint",
               "node.labels.zone==a", "--update-parallelism", "2", "--no-resolve-image", "tiny")  # fmt: skip
        docker("service", "create", "--detach", "--name", "job", "--mode", "replicated-job", "--constraint",
               "node.labels.zone==b", "--no-resolve-image", "tiny")  # fmt: skip
        cluster.until_running("web", 2)
        docker("service", "update", "--detach", "--label-add", "changed=yes", "web")
        docker("swarm", "update", "--autolock=true")  # produces an encrypted log and a snapshot
        docker("swarm", "update", "--autolock=false", "--task-history-limit", "3")
        passphrase_file = lab_dir.path / "words"
        passphrase_file.write_text("words")
        backup = HERE / f"backup-{version}"
        backup.unlink(missing_ok=True)
        host.shoal("cluster", "backup", "--passphrase-file", str(passphrase_file), str(backup))
        docker("service", "create", "--detach", "--name", "last", "--replicas", "0", "tiny")  # after the snapshot
        disk = lab_dir.path / "root"
        host.run("sync")
        host.stop()
        subprocess.run(["cp", "-a", f"{host.root}/var/lib/shoal", disk], check=True)
        packed = HERE / f"root-{version}.tar.xz"
        flags = ["--xattrs", "--xattrs-include=*", "--numeric-owner", "--sort=name", "--exclude=./*/*/merged/*"]
        subprocess.run(["tar", *flags, "-cJf", packed, "-C", disk, "."], check=True)
        print(packed, packed.stat().st_size, backup.stat().st_size)
    finally:
        lab.down()


if __name__ == "__main__":
    main(sys.argv[1])
