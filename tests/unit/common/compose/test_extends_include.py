"""Tests `extends` and `include` in compose files."""

from pathlib import Path
from typing import Any

import pytest

from common.composefile.load import load_compose
from common.errors import InvalidArgument


def load_services(tmp_path: Path, **files: str) -> dict[str, Any]:
    """Write the files and return the services of `compose`. "__" in a file name stands for a slash."""
    for name, text in files.items():
        path = tmp_path / f"{name.replace('__', '/')}.yaml"
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
    return load_compose([str(tmp_path / "compose.yaml")], {"TAG": "7"})["services"]


BASE = """
services:
  app:
    image: app:${TAG}
    environment: {A: 1, B: 1}
    env_file: app.env
    build: {context: src}
    volumes: ["./data:/data", "named:/n"]
    extends: {service: root}
  root: {image: root, user: "5"}
"""


def test_a_service_extends_one_of_another_file(tmp_path: Path) -> None:
    web = "services: {web: {extends: {file: common/base.yaml, service: app}, environment: {B: 2}}}"
    assert load_services(tmp_path, compose=web, common__base=BASE)["web"] == {
        "image": "app:7",
        "user": "5",
        "environment": {"A": 1, "B": 2},
        "env_file": "./common/app.env",
        "build": {"context": "./common/src"},
        "volumes": ["./common/data:/data", "named:/n"],
    }


def test_a_file_is_included_with_its_own_variables_and_paths(tmp_path: Path) -> None:
    (tmp_path / "db").mkdir()
    (tmp_path / "db/.env").write_text("TAG=1\nNAME='postgres' # said\n")
    db = "services: {db: {image: '${NAME}:${TAG}', volumes: ['../shared:/s']}}\nsecrets: {key: {file: key.txt}}"
    services = load_services(tmp_path, compose="include: [db/db.yaml]\nservices: {web: {image: x}}", db__db=db)
    assert services == {"web": {"image": "x"}, "db": {"image": "postgres:7", "volumes": ["./shared:/s"]}}


def test_build_paths_are_relative_to_the_included_file(tmp_path: Path) -> None:
    build = "{additional_contexts: {a: ./x, b: 'service:web', c: 'docker-image://y'}, ssh: [default, own=key]}"
    services = load_services(tmp_path, compose="include: [db/db.yaml]", db__db=f"services: {{db: {{build: {build}}}}}")
    assert services["db"]["build"] == {
        "context": "./db",
        "additional_contexts": {"a": "./db/x", "b": "service:web", "c": "docker-image://y"},
        "ssh": {"default": None, "own": "./db/key"},
    }


def test_an_error_in_an_included_file_names_its_line(tmp_path: Path) -> None:
    (tmp_path / "more.yaml").write_text("services:\n  db:\n    image: x\n    tty: maybe\n")
    (tmp_path / "compose.yaml").write_text("include: [more.yaml]\nservices: {web: {image: x}}")
    assert load_compose([str(tmp_path / "compose.yaml")], {}).location("services.db.tty").endswith("more.yaml, line 4")


@pytest.mark.parametrize(
    ("compose", "message"),
    [
        ("services: {a: {extends: b}, b: {extends: a}}", "extends itself"),
        ("services: {a: {extends: c}}", "services.a.extends: service 'c' is not defined in this file"),
        ("services: {a: {extends: {file: more.yaml, service: c}}}", "service 'c' is not defined in more.yaml"),
        ("include: [compose.yaml]\nservices: {a: {image: x}}", "circular reference to"),
        (
            "include: [more.yaml, other.yaml]",
            "services.m conflicts with a different definition in the included file",
        ),
        ("include: [{env_file: x}]\nservices: {a: {image: x}}", "include[0]: path is required"),
        ("include: [none.yaml]\nservices: {a: {image: x}}", "cannot read"),
    ],
)
def test_invalid_extends_or_include_is_rejected(tmp_path: Path, compose: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        load_services(tmp_path, compose=compose, more="services: {m: {image: x}}", other="services: {m: {image: y}}")
    assert message in str(caught.value)


def test_file_adds_settings_to_a_service_that_it_includes(tmp_path: Path) -> None:
    compose = "include: [more.yaml]\nservices: {db: {user: own, ports: !reset []}}"
    services = load_services(tmp_path, compose=compose, more="services: {db: {image: x, user: base, ports: [80]}}")
    assert services == {"db": {"image": "x", "user": "own"}}
