"""Tests that the old spelling of a renamed key is rejected in compose files, and still used in requests."""

from pathlib import Path
from typing import Any

import pytest

from common.compose.project import translate_project
from common.composefile.document import InvalidFile
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import normalize_project

TEMPLATE = """
services:
  app:
    image: busybox
    volumes:
      - data:/data
      - {{type: volume, source: cache, target: /cache, volume: {{labels: {{shoal.{anew}: "on"}}}}}}
    deploy:
      labels: [shoal.web=b.example.com, shoal.web.{also}=c.example.com]
      update_config: {{canary: 1, {then}: 5m}}
    x-shoal:
      {one_by_one}: true
      web:
        - address: a.example.com
          {also}: www.example.com
          {accounts}: admins
          {users}: ["ann:hash"]
          {login}: https://login.example.com
          {errors}: {{503: sorry}}
          {raw}: [retries 2]
volumes:
  cache:
    labels: {{shoal.{after}: 1m}}
  data:
    x-shoal: {{copies: 1, pause: off, {after}: 30s, {before}: sync, {behind}: "true"}}
secrets: {{admins: {{external: true}}}}
configs: {{sorry: {{external: true}}}}
"""
CURRENT_BY_OLD = {
    "after": "failover_after",
    "before": "pre_copy",
    "behind": "post_copy",
    "anew": "reprovision",
    "one_by_one": "ordered_start",
    "then": "promote_after",
    "also": "redirect_from",
    "accounts": "basic_auth_secret",
    "users": "basic_auth_users",
    "login": "forward_auth",
    "errors": "error_pages",
    "raw": "haproxy_config",
}
CURRENT_FILE = TEMPLATE.format_map(CURRENT_BY_OLD)
APP = "services: {app: {image: busybox, volumes: ['data:/data']}}\n"


def load(directory: Path, *texts: str) -> MergedComposeFiles:
    paths = [directory / f"{index}.yaml" for index in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
    return load_compose([*map(str, paths)], {}, compose_mode=True)


def app_spec(compose: MergedComposeFiles) -> dict[str, Any]:
    translated = translate_project("shop", normalize_project(compose))
    assert not translated.errors
    return translated.services["app"]


def mount_labels(spec: dict[str, Any]) -> dict[str, str]:
    return spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"]


def error_messages(compose: MergedComposeFiles) -> list[str]:
    return [compose.format_error(error) for error in translate_project("shop", normalize_project(compose)).errors]


def rejections(directory: Path, *texts: str) -> list[tuple[str, int, str]]:
    with pytest.raises(InvalidFile) as raised:
        load(directory, *texts)
    return [(Path(file).name, line, text) for file, line, text in raised.value.problems]


@pytest.mark.parametrize(("old", "current"), CURRENT_BY_OLD.items())
def test_each_old_spelling_is_rejected_on_each_of_its_lines(tmp_path: Path, old: str, current: str) -> None:
    problems = rejections(tmp_path, TEMPLATE.format_map(CURRENT_BY_OLD | {old: old}))

    lines = [number for number, line in enumerate(TEMPLATE.split("\n"), 1) if f"{{{old}}}" in line]
    assert [(file, line) for file, line, _ in problems] == [("0.yaml", line) for line in lines]
    assert all(f"{old} was renamed: use " in text and text.endswith(current) for _, _, text in problems)


@pytest.mark.parametrize(
    ("text", "line", "current"),
    [
        ("services:\n  app:\n    deploy:\n      update_config: {x-then: 5m}", 4, "x-promote_after"),
        ("services:\n  off:\n    profiles: [debug]\n    x-shoal: {one_by_one: true}", 4, "ordered_start"),
        ("services:\n  app:\n    x-shoal:\n      web: {address: a.example.com, raw: x}", 4, "haproxy_config"),
        ("x-base: &base\n  after: 1m\nvolumes:\n  data: {x-shoal: *base}", 2, "failover_after"),
        ("x-base: &base\n  after: 1m\nvolumes:\n  data: {x-shoal: {<<: *base, copies: 1}}", 2, "failover_after"),
        ("volumes:\n  data:\n    x-shoal: !override\n      before: sync", 4, "pre_copy"),
        ("volumes:\n  data:\n    x-shoal:\n      behind: !reset null", 4, "post_copy"),
        ("volumes:\n  data:\n    labels:\n      - 1\n      - shoal.before=sync", 5, "shoal.pre_copy"),
        ("volumes:\n  data:\n    labels:\n      - ${LABEL:-shoal.behind=sync}", 4, "shoal.post_copy"),
        ("services:\n  app:\n    deploy:\n      labels: {shoal.web.login: x}", 4, "shoal.web.forward_auth"),
        ("x-shoal:\n  paths:\n    ./data:\n      after: 1m", 4, "failover_after"),
    ],
)
def test_old_spelling_in_an_override_file_is_located(tmp_path: Path, text: str, line: int, current: str) -> None:
    [(file, reported_line, message)] = rejections(tmp_path, CURRENT_FILE, text)
    assert (file, reported_line) == ("1.yaml", line)
    assert message.endswith(f"was renamed: use {current}")


@pytest.mark.parametrize(
    "text", ["include: [other.yaml]", "services: {app: {extends: {file: other.yaml, service: base}}}"]
)
def test_old_spelling_in_a_referenced_file_is_located(tmp_path: Path, text: str) -> None:
    (tmp_path / "other.yaml").write_text("services:\n  base: {image: busybox, x-shoal: {one_by_one: true}}")
    message = "services.base.x-shoal: one_by_one was renamed: use ordered_start"
    assert rejections(tmp_path, text) == [("other.yaml", 2, message)]


def test_old_names_are_allowed_where_shoal_does_not_read_them(tmp_path: Path) -> None:
    settings = "environment: {users: a}, labels: {shoal.after: a}, x-notes: {then: a}"
    route = "{address: a.example.com, headers: {also: a}}"
    spec = app_spec(load(tmp_path, f"services: {{app: {{image: busybox, {settings}, x-shoal: {{web: {route}}}}}}}"))
    assert spec["Web"][0]["Headers"] == {"also": "a"}


def test_project_is_loaded_with_current_names_and_sent_with_old_ones(tmp_path: Path) -> None:
    compose = load(tmp_path, CURRENT_FILE)
    assert [name for name in CURRENT_BY_OLD.values() if name in repr(normalize_project(compose))] == []
    assert compose["volumes"]["cache"]["labels"] == {"shoal.failover_after": "1m"}


def test_current_spelling_produces_the_released_fields_and_labels(tmp_path: Path) -> None:
    spec = app_spec(load(tmp_path, CURRENT_FILE))
    assert spec["OneByOne"] is True
    assert spec["Canary"] == {"Tasks": 1, "Quiet": 300 * 10**9}
    assert spec["Web"][0].keys() == {"Host", "Also", "Accounts", "Users", "Login", "Errors", "Raw"}
    cache_labels = spec["TaskTemplate"]["ContainerSpec"]["Mounts"][1]["VolumeOptions"]["Labels"]
    assert cache_labels.items() >= {"shoal.anew": "on", "shoal.after": "1m"}.items()
    assert spec["Labels"]["shoal.web.also"] == "c.example.com"
    assert mount_labels(spec).items() >= {"shoal.after": "30s", "shoal.before": "sync", "shoal.behind": "true"}.items()


def test_override_file_replaces_a_label_that_has_dashes(tmp_path: Path) -> None:
    override = "services: {app: {deploy: {labels: {shoal.web.redirect-from: d.example.com}}}}"
    assert app_spec(load(tmp_path, CURRENT_FILE, override))["Labels"]["shoal.web.also"] == "d.example.com"


def test_anchor_shared_with_container_labels_is_not_renamed_there(tmp_path: Path) -> None:
    text = "services: {app: {image: busybox, labels: &l {shoal.web.forward_auth: x}, deploy: {labels: *l}}}"
    assert "shoal.web.forward_auth" in app_spec(load(tmp_path, text))["TaskTemplate"]["ContainerSpec"]["Labels"]


def test_error_has_the_current_name_and_its_line(tmp_path: Path) -> None:
    compose = load(tmp_path, APP + "volumes:\n  data:\n    x-shoal:\n      copies: 1\n      failover_after: ${UNSET}s")
    [message] = error_messages(compose)
    assert "line 6: volumes.data.x-shoal.failover_after: invalid duration" in message
    assert "post_copy" in message
    assert message.endswith("UNSET is not set")


@pytest.mark.parametrize("typo", ["acounts", "basic_auth_secrt"])
def test_typo_of_either_spelling_suggests_the_current_name(tmp_path: Path, typo: str) -> None:
    text = f"services: {{app: {{image: busybox, x-shoal: {{web: {{address: a.example.com, {typo}: x}}}}}}}}"
    [message] = error_messages(load(tmp_path, text))
    assert "did you mean 'basic_auth_secret'?" in message
