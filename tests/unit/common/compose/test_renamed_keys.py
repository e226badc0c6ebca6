"""Tests that compose files may use either spelling of a renamed key."""

from pathlib import Path
from typing import Any

import pytest

from common.compose.project import translate_project
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import legacy_normalized_services, normalize_project
from common.errors import InvalidArgument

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
OLD_FILE, CURRENT_FILE = TEMPLATE.format_map({old: old for old in CURRENT_BY_OLD}), TEMPLATE.format_map(CURRENT_BY_OLD)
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


def test_both_spellings_send_the_same_project_with_old_names(tmp_path: Path) -> None:
    old, current = (load(tmp_path, text) for text in (OLD_FILE, CURRENT_FILE))
    project = normalize_project(current)
    legacy = legacy_normalized_services(current, project)
    assert (project, legacy) == (normalize_project(old), legacy_normalized_services(old, project))
    assert legacy
    assert [name for name in CURRENT_BY_OLD.values() if name in repr((project, legacy))] == []


def test_current_spelling_produces_the_released_fields_and_labels(tmp_path: Path) -> None:
    spec = app_spec(load(tmp_path, CURRENT_FILE))
    assert spec["OneByOne"] is True
    assert spec["Canary"] == {"Tasks": 1, "Quiet": 300 * 10**9}
    assert spec["Web"][0].keys() == {"Host", "Also", "Accounts", "Users", "Login", "Errors", "Raw"}
    cache_labels = spec["TaskTemplate"]["ContainerSpec"]["Mounts"][1]["VolumeOptions"]["Labels"]
    assert cache_labels.items() >= {"shoal.anew": "on", "shoal.after": "1m"}.items()
    assert spec["Labels"]["shoal.web.also"] == "c.example.com"
    assert mount_labels(spec).items() >= {"shoal.after": "30s", "shoal.before": "sync", "shoal.behind": "true"}.items()


@pytest.mark.parametrize(("first", "second"), [("after", "failover_after"), ("failover_after", "after")])
@pytest.mark.parametrize("tag", ["", "!override"])
def test_override_file_wins_in_either_spelling(tmp_path: Path, first: str, second: str, tag: str) -> None:
    base = APP + f"volumes: {{data: {{x-shoal: {{{first}: 20s}}}}}}"
    override = f"volumes: {{data: {{x-shoal: {tag} {{{second}: 40s}}}}}}"
    assert mount_labels(app_spec(load(tmp_path, base, override)))["shoal.after"] == "40s"


def test_reset_removes_the_other_spelling(tmp_path: Path) -> None:
    compose = load(tmp_path, OLD_FILE, "volumes: {data: {x-shoal: {pre_copy: !reset null}}}")
    assert "shoal.before" not in mount_labels(app_spec(compose))


@pytest.mark.parametrize(("first", "second"), [("one_by_one", "ordered_start"), ("ordered_start", "one_by_one")])
@pytest.mark.parametrize("extends", ["base", "{file: other.yaml, service: base}"])
def test_extending_service_wins_in_either_spelling(tmp_path: Path, first: str, second: str, extends: str) -> None:
    base = f"services:\n  base: {{image: busybox, x-shoal: {{{first}: true}}}}\n"
    (tmp_path / "other.yaml").write_text(base)
    compose = load(tmp_path, base + f"  app: {{extends: {extends}, x-shoal: {{{second}: false}}}}")
    assert "OneByOne" not in app_spec(compose)


def test_anchor_shared_with_container_labels_is_not_renamed_there(tmp_path: Path) -> None:
    text = "services: {app: {image: busybox, labels: &l {shoal.web.forward_auth: x}, deploy: {labels: *l}}}"
    assert "shoal.web.forward_auth" in app_spec(load(tmp_path, text))["TaskTemplate"]["ContainerSpec"]["Labels"]


def test_both_spellings_in_one_map_are_rejected(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match=r"line 4: volumes\.data\.x-shoal: after and failover_after .* only fail"):
        load(tmp_path, APP + "volumes:\n  data:\n    x-shoal: {after: 1m, failover_after: 1m}")


@pytest.mark.parametrize("key", ["after", "failover_after"])
def test_error_has_the_current_name_and_the_line_of_either_spelling(tmp_path: Path, key: str) -> None:
    compose = load(tmp_path, APP + f"volumes:\n  data:\n    x-shoal:\n      copies: 1\n      {key}: ${{UNSET}}s")
    [message] = error_messages(compose)
    assert "line 6: volumes.data.x-shoal.failover_after: invalid duration" in message
    assert "post_copy" in message
    assert message.endswith("UNSET is not set")


@pytest.mark.parametrize("typo", ["acounts", "basic_auth_secrt"])
def test_typo_of_either_spelling_suggests_the_current_name(tmp_path: Path, typo: str) -> None:
    text = f"services: {{app: {{image: busybox, x-shoal: {{web: {{address: a.example.com, {typo}: x}}}}}}}}"
    [message] = error_messages(load(tmp_path, text))
    assert "did you mean 'basic_auth_secret'?" in message
