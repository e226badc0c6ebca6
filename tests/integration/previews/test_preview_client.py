"""Tests an admin's preview on a development node, where other stacks get bind mounts and Compose's image names."""

import sys
from pathlib import Path

from tests.harness.daemon import daemon
from tests.harness.laptop import BUSYBOX, DEVELOPMENT_FLAGS, Laptop

IMAGE = "localhost:5000/shop/app"
DOCKERFILE = "FROM busybox\nARG SHOAL_PREVIEW_HOST\nRUN echo $SHOAL_PREVIEW_HOST > /host\n"
WEB = {
    "build": {"context": ".", "args": ["SHOAL_PREVIEW_HOST"], "tags": [f"{IMAGE}:extra"]},
    "image": IMAGE,
    "command": "sleep 999",
    "stop_signal": "SIGKILL",
    "volumes": ["./data:/data"],
    "depends_on": ["db"],
}
PREVIEW = ("compose", "-p", "shop-pr-1")


def test_preview_runs_its_own_build_and_changes_no_other_tag_or_file(tmp_path: Path) -> None:
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal")
        laptop.install()
        laptop.check_out("shop", {"web": WEB, "db": {**BUSYBOX, "command": "sleep 999"}})
        page = laptop.write("shop/data/page", "original")
        laptop.write("shop/Dockerfile", DOCKERFILE)
        laptop.run("shop", "compose", "build")
        laptop.run("shop", "preview", "create", "shop-pr", "--domain", "preview.localhost")

        def read_image_ids() -> str:
            shoald.docker("pull", IMAGE)
            return shoald.docker("inspect", "-f", "{{.Id}}", IMAGE, f"{IMAGE}:extra", "busybox")

        before = read_image_ids()
        laptop.write("shop/Dockerfile", "FROM busybox\nRUN false\n")
        assert not laptop.succeeds("shop", *PREVIEW, "build")
        assert laptop.run("shop", "preview", "ls", "-q") == "shop-pr-1", "a failed first build must expire too"

        laptop.write("shop/Dockerfile", DOCKERFILE)
        assert laptop.run("shop", *PREVIEW, "run", "--rm", "-T", "web", "cat", "/host") == "1.preview.localhost"
        laptop.run("shop", *PREVIEW, "up", "-d")
        laptop.run("shop", *PREVIEW, "exec", "-T", "web", "cp", "/host", "/data/page")
        assert page.read_text() == "original"

        laptop.run("shop", *PREVIEW, "build", "--push")
        laptop.run("shop", *PREVIEW, "push")
        assert shoald.docker("inspect", "-f", "{{.Id}}", IMAGE).strip() == before.split()[0]
        laptop.run("shop", *PREVIEW, "down", "--volumes", "--rmi", "all")
        assert read_image_ids() == before
