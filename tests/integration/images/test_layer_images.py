"""Tests containers whose layers are mounted EROFS images, across daemon crashes."""

from pathlib import Path

from tests.harness.daemon import daemon
from tests.harness.image_store import requires_erofs
from tests.harness.images import busybox_archive

DISK = Path("/var/tmp")  # EROFS images cannot be mounted from tmpfs


@requires_erofs
def test_layers_are_mounted_once_and_only_while_in_use() -> None:
    with daemon("--layer-format", "erofs", disk=DISK) as node:
        clean = node.snapshot()
        node.docker("load", "-i", str(busybox_archive()))
        node.docker("run", "-d", "--name", "one", "busybox", "sleep", "1000")
        node.docker("run", "-d", "--name", "two", "busybox", "sleep", "1000")
        layers = [point for point in node.snapshot().mounts if point.startswith(f"{node.root}/layers/")]
        assert len(layers) == 1
        node.docker("exec", "one", "sh", "-c", "rm /etc/group && echo x >/etc/passwd")
        node.kill()
        node.start()
        assert [point for point in node.snapshot().mounts if point in layers] == layers
        assert node.docker("exec", "one", "cat", "/etc/passwd") == "x\n"
        assert node.docker("diff", "one").split("\n")[:3] == ["C /etc", "D /etc/group", "C /etc/passwd"]
        node.docker("rm", "-f", "one")
        assert node.docker("exec", "two", "cat", "/etc/group").startswith("root:")
        node.docker("stop", "-t", "0", "two")
        assert not [point for point in node.snapshot().mounts if point in layers]
        assert node.docker("diff", "two") == ""
        node.docker("start", "two")
        node.kill()
        node.start()
        node.docker("commit", "two", "again")
        assert node.docker("run", "--rm", "again", "head", "-c4", "/etc/group") == "root"
        node.docker("rm", "-f", "two")
        node.docker("rmi", "again", "busybox")
        assert node.snapshot().mounts == clean.mounts
        assert not list((node.root / "layers").glob("*/layer.json"))


def test_auto_layer_format_falls_back_to_files_on_tmpfs() -> None:
    with daemon() as node:  # on tmpfs
        node.docker("load", "-i", str(busybox_archive()))
        assert not list((node.root / "layers").glob("*/layer.erofs"))
        refused = daemon("--layer-format", "erofs", start=False)
        with refused as other:
            other.start(wait=False)
            assert other.process is not None
            assert other.process.wait(30) == 1
            assert "use --layer-format files or auto" in other.tail()
