"""Tests which edits replace the published image of a service that also has a build section."""

import pytest

from cli.stack.build import image_sources
from cli.stack.deployed.node import DeployTargetNode
from manager.stacks import revisions
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

COMPOSE = "services: {web: {image: 'vendor/app:1', build: ., env_file: mail.cfg, restart: always}, db: {image: db}}"
DOWNLOAD = "ARG URL=https://example.com/app.tar\nADD ${URL} /\nCOPY init.sh /"


@pytest.fixture(autouse=True)
def published(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_sources, "resolve_image_digest", lambda *_: {"Digest": "sha256:" + "a" * 64})


def files(instructions: str) -> dict[str, str]:
    dockerfile = f"FROM scratch\n{instructions}\nLABEL image=1"
    return {"compose.yaml": COMPOSE, "Dockerfile": dockerfile, "mail.cfg": "MAIL=log", "init.sh": "1"}


def commit_files(checkout: Checkout, contents: dict[str, str]) -> None:
    repository = GitRepository(checkout.directory / "repository")
    checkout.directory = repository.directory
    checkout.write(contents)
    repository.commit({})


def is_built_after(checkout: Checkout, edits: dict[str, str]) -> bool:
    checkout.write(edits)
    checkout.shoal("up --wait")
    return not checkout.container()["Image"].startswith("vendor/app")


@pytest.mark.parametrize("instructions", ["COPY . /", DOWNLOAD, "ARG FILE=init.sh\nADD $FILE /", "COPY $OF_BASE /"])
def test_only_code_replaces_a_published_image(laptop: Checkout, clone: Checkout, instructions: str) -> None:
    assert not is_built_after(laptop, files(instructions))
    laptop.shoal("up --wait --scale db=2 db")
    assert not is_built_after(laptop, {"mail.cfg": "MAIL=smtp", ".env.staging": "A=1", "compose.yaml": COMPOSE + "\n"})

    laptop.shoal("env import --as mail.cfg mail.cfg")
    laptop.shoal("up --wait")
    clone.write(files(instructions))
    assert "No changes" in clone.shoal("plan")
    assert is_built_after(laptop, {"init.sh": "2"})


def test_download_does_not_make_other_files_code(laptop: Checkout) -> None:
    assert not is_built_after(laptop, files(DOWNLOAD))
    assert not is_built_after(laptop, {"nginx.conf": "edited"})


@pytest.mark.parametrize(
    ("instructions", "file", "is_built"),
    [
        ("COPY . /", "init.sh", True),
        ("COPY . /", "new.sh", True),
        ("COPY . /", "mail.cfg", False),
        (DOWNLOAD, "mail.cfg", False),
    ],
)
def test_revision_of_an_earlier_release(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, instructions: str, file: str, is_built: bool
) -> None:
    monkeypatch.setattr(revisions, "build_input_keys", list)
    if instructions != DOWNLOAD:
        commit_files(laptop, files(instructions))
    assert not is_built_after(laptop, files(instructions))
    assert is_built_after(laptop, {file: "MAIL=smtp"}) == is_built


@pytest.mark.parametrize(("ignored", "flag"), [("", "--pull always"), ("generated", "--build")])
def test_unknown_change_since_an_earlier_release_needs_a_flag(laptop: Checkout, ignored: str, flag: str) -> None:
    commit_files(laptop, files("COPY . /") | {".gitignore": ignored})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(revisions, "build_input_keys", list)
        assert not is_built_after(laptop, {"generated": "1"})

    laptop.write({"mail.cfg": "MAIL=smtp"})
    assert f"shoal up {flag} web" in laptop.shoal("up --wait --yes", 1)
    assert laptop.revision() == 1

    laptop.shoal(f"up --wait {flag} web")
    assert is_built_after(laptop, {"mail.cfg": "MAIL=none"}) == (flag == "--build")


def test_declaring_or_dropping_a_settings_file_keeps_the_image(laptop: Checkout) -> None:
    assert not is_built_after(laptop, files("COPY . /") | {"existing.cfg": "A=1"})
    assert not is_built_after(laptop, {"compose.yaml": COMPOSE.replace("mail.cfg", "existing.cfg")})
    assert not is_built_after(laptop, {"compose.yaml": COMPOSE.replace("mail.cfg", "new.cfg"), "new.cfg": "B=1"})


def test_mounted_settings_are_not_code(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeployTargetNode, "receives_project_paths", lambda *_: False)
    compose = COMPOSE.replace("build: .", "build: ., volumes: ['./conf:/conf:ro']")
    compose = compose.replace("image: db", "image: db, volumes: ['./db.conf:/db.conf:ro', './src:/src:ro']")
    for name in ("conf", "src"):
        (laptop.directory / name).mkdir()
    laptop.write(files("COPY . /"))

    assert not is_built_after(laptop, {"compose.yaml": compose, "conf/app": "1", "db.conf": "1", "src/main": "1"})
    assert not is_built_after(laptop, {"conf/app": "2", "db.conf": "2"})
    assert is_built_after(laptop, {"src/main": "2"})
