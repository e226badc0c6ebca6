"""Deploys a real directory to a real volume directory, with the client's planner and the node's delivery, but without a daemon."""

import io
import shutil
import subprocess
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from common.fs.file_tree import stream_tar
from common.project_paths import AUTOMATIC, DATA_PATH
from common.projectfiles.archive import listing_to_tree
from common.projectfiles.contents import PathSource, choose_read_only_content, choose_volume_content
from common.projectfiles.deployed import DeployedContent, DeployedPaths
from common.projectfiles.generation import GenerationPlanner
from common.projectfiles.listing import Listing
from common.projectfiles.manifest import FilesManifest
from common.projectfiles.unfetched import UnfetchedFiles
from common.protocol.project_files_api import CheckFilesRequest
from worker.volumes.project_check import check_image, check_volume, stream_combined_image
from worker.volumes.project_content import ROOT, deliver_files, is_delivered, prepare_mount_source


def write_files(directory: Path, files: dict[str, str]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content)


def read_files(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


class ProjectVolume:
    """Holds the project path `./app`, its images and its volume."""

    def __init__(self, directory: Path) -> None:
        self.root = directory / "volume"
        self.content = self.root / "content"
        self.checkout = directory / "project/app"
        self.deployed = DeployedContent()
        self.nested: Listing = {}
        self.warnings = ""
        self.unfetched = UnfetchedFiles()
        self.paths = DeployedPaths(volumes=["app"])
        self.is_followed = False
        self.is_read_only = False
        self._deployed_checkout = self.checkout
        self._images = directory / "images"
        for path in (self.root, self.checkout, self._images):
            path.mkdir(parents=True)

    def ignore(self, *patterns: str) -> None:
        (self.checkout.parent / ".gitignore").write_text("\n".join(patterns))

    def git(self, *arguments: str) -> None:
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "protocol.file.allow=always"]
        subprocess.run(["git", *settings, *arguments], cwd=self.checkout.parent, check=True, capture_output=True)

    def commit(self, *forced: str) -> None:
        self.git("init")
        self.git("add", "--all")
        self.git("add", "--force", *forced)
        self.git("commit", "--allow-empty", "-m", "change")

    def clone(self, *options: str) -> None:
        """Continue in another checkout: a clone of the repository, or a copy of a project that has none."""
        project = self.checkout.parent
        target = project.with_name(f"{project.name}-clone")
        if (project / ".git").exists():
            self.git("clone", *options, ".", str(target))
        else:
            shutil.copytree(project, target)
        self.checkout = target / "app"

    def files(self) -> dict[str, str]:
        return read_files(self.content)

    def check_out(self, files: dict[str, str]) -> None:
        shutil.rmtree(self.checkout)
        write_files(self.checkout, files)

    def deploy(self, files: dict[str, str], policy: str = AUTOMATIC) -> str:
        """Deploy a checkout with these files, and return the plan's notes."""
        self.check_out(files)
        return self.up(policy)

    def up(self, policy: str = AUTOMATIC) -> str:
        notes = self.send(policy)
        self.start_task()
        return notes

    def send(self, policy: str = AUTOMATIC) -> str:
        source = PathSource("app", str(self.checkout), "volumes", policy, self.nested, self.deployed, "shop_path.app")
        paths = self.paths._replace(tags=[path.name for path in self._images.iterdir()])
        planner = GenerationPlanner("shop", paths, "registry", self._check, self.is_followed)
        content = choose_read_only_content(source) if self.is_read_only else choose_volume_content(source)
        image = planner.with_image(source, content).image
        for delivery in planner.deliveries:
            if delivery.needs_upload:
                self._store(delivery.tag, stream_archive(delivery.location, delivery.listing, delivery.manifest))
            if tags := delivery.combination:
                self._store(tags["tag"], stream_combined_image(self._deployed_root, self._images / delivery.tag))
        self.deployed = DeployedContent(image, DATA_PATH, content.policy)
        self.warnings = "\n".join(planner.warnings)
        self._deployed_checkout = self.checkout
        self.unfetched = planner.unfetched.get("app", UnfetchedFiles())
        return "\n".join(planner.notes)

    def roll_back(self, generation: DeployedContent) -> None:
        self.deployed = generation
        self.start_task()

    def deliver_to(self, nested: "ProjectVolume", subpath: str) -> None:
        deliver_files(nested.root, self.deployed.image, self._deployed_root, AUTOMATIC, ROOT, subpath)
        nested.deployed = DeployedContent()

    def start_task(self) -> None:
        image = self.deployed.image
        if self.is_read_only:
            self.content = self._deployed_root / "content"
            return
        if image and not is_delivered(self.root, image):
            deliver_files(self.root, image, self._deployed_root, self.deployed.policy, ROOT)
        prepare_mount_source(self.root, "content", ROOT)

    @property
    def _deployed_root(self) -> Path:
        return self._images / self.deployed.image.rpartition(":")[2]

    def _store(self, tag: str, chunks: Iterable[bytes]) -> None:
        with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as archive:
            archive.extraction_filter = lambda member, path: member
            archive.extractall(self._images / tag, numeric_owner=True)

    def _check(self, body: dict) -> dict:
        body = {**body, "IsOtherDirectory": self.checkout != self._deployed_checkout}
        if self.is_read_only:
            return msgspec.to_builtins(check_image(self._deployed_root, msgspec.convert(body, CheckFilesRequest)))
        return msgspec.to_builtins(check_volume(self.root, msgspec.convert(body, CheckFilesRequest)))


def stream_archive(source: str, listing: Listing, manifest: FilesManifest) -> Iterator[bytes]:
    """Yield the tar archive of a listing of `source`. Blocking. Raises InvalidArgument if a file differs from its entry."""
    tree = listing_to_tree(source, listing, manifest)
    yield from stream_tar(tree.entries, tree.read)
