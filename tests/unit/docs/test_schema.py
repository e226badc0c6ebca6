"""Checks that the published JSON Schema agrees with the compose parser."""

import json
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft7Validator

from common.compose import schedule
from common.composefile.document import parse_yaml_documents
from common.notation import autoscale, web
from docs.schema import render_schema
from tests.harness.example_checks import is_accepted_by_shoal

REPO = Path(__file__).parents[3]
SCHEMA_FILE = REPO / "docs/reference/x-shoal.schema.json"
EXAMPLES = sorted(REPO.glob("examples/**/compose.yaml"))


@pytest.fixture(scope="module")
def validator() -> Draft7Validator:
    return Draft7Validator(json.loads(SCHEMA_FILE.read_text()))


def project_with(place: str, settings: str) -> dict[str, Any]:
    """Return a project with the YAML `settings` in the x-shoal of a service or a volume, or in `deploy`."""
    value = parse_yaml_documents(f"value: {settings}", "test")[0].content["value"]
    service = {"service": {"x-shoal": value}, "deploy": {"deploy": value}}.get(place, {})
    return {
        "services": {"app": {"image": "busybox", "volumes": ["data:/data"], **service}},
        "volumes": {"data": {"x-shoal": value} if place == "volume" else {}},
        "secrets": {"admins": {"external": True}},
        "configs": {"sorry": {"external": True}},
    }


def test_published_schema_is_valid_and_up_to_date() -> None:
    assert SCHEMA_FILE.read_text() == render_schema(), "run python docs/generate.py"
    Draft7Validator.check_schema(json.loads(SCHEMA_FILE.read_text()))


@pytest.mark.parametrize("table", [web.ROUTE_SETTINGS, schedule.KEYS, autoscale.KEYS])
def test_generation_fails_for_a_key_without_description(table: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(table, "brand_new", next(iter(table.values())))
    with pytest.raises(LookupError, match="brand_new"):
        render_schema()


def test_schema_accepts_the_examples(validator: Draft7Validator) -> None:
    assert EXAMPLES
    for path in EXAMPLES:
        validator.validate(parse_yaml_documents(path.read_text(), path.name)[0].content)


@pytest.mark.parametrize(
    ("place", "settings"),
    [
        ("volume", "{copies: 2, failover_after: 1m30s, pause: off, pre_copy: sync, post_copy: [rm, /tmp/x]}"),
        ("volume", "{copies: '2', failover_after: 60s, pause: False, x-note: anything}"),
        ("volume", "{empty: allowed}"),
        ("volume", "{backup: offsite every=6h daily=7}"),
        ("volume", "{backup: {to: offsite, every: 6h, keep: {last: 3, daily: 7}}}"),
        ("volume", "null"),
        ("service", "{ordered_start: true, on_change: SIGHUP, on_unhealthy: replace}"),
        ("service", "{ordered_start: yes, web: null}"),
        ("service", "{schedule: '0 3 * * *'}"),
        ("service", "{schedule: {cron: '@daily', timezone: Europe/Berlin, overlap: forbid, start_deadline: 1h}}"),
        ("service", "{web: [a.example.com, {address: b.example.com, port: 80, tls: off, max_body: 10m, rate: 20/s}]}"),
        ("service", "{web: {address: a.example.com, redirect_from: [b.example.com], error_pages: {503: sorry}}}"),
        (
            "service",
            "{web: {address: a.example.com, redirect_from: b.example.com, basic_auth_secret: admins, headers: [A=b]}}",
        ),
        ("deploy", "{replicas: 2, update_config: {canary: 1, promote_after: approve, order: stop-first}}"),
        ("deploy", "{update_config: {x-canary: 1, x-promote_after: 5m}}"),
        ("deploy", "{x-autoscale: {min: 2, max: 10, cpu: 70%, down_after: 1m}}"),
    ],
)
def test_schema_accepts_what_shoal_accepts(validator: Draft7Validator, place: str, settings: str) -> None:
    project = project_with(place, settings)
    assert is_accepted_by_shoal(project)
    validator.validate(project)


@pytest.mark.parametrize(
    ("place", "settings"),
    [
        ("volume", "{copys: 2}"),
        ("volume", "{copies: two}"),
        ("volume", "{copies: 8}"),
        ("volume", "{failover_after: 60}"),
        ("volume", "{failover_after: sh -c sync}"),
        ("volume", "{pause: sometimes}"),
        ("volume", "{empty: true}"),
        ("volume", "{backup: {to: offsite, daily: 7}}"),
        ("volume", "{backup: {to: offsite, keep: 7}}"),
        ("volume", "{backup: {to: offsite, keep: {days: 7}}}"),
        ("volume", "{web: a.example.com}"),
        ("volume", "[copies: 2]"),
        ("service", "{copies: 2}"),
        ("service", "{on_unhealthy: restart}"),
        ("service", "{schedule: {cron: '@daily', overlap: skip}}"),
        ("service", "{schedule: {cron: '@daily', time_zone: UTC}}"),
        ("service", "{web: [{port: 80}]}"),
        ("service", "{web: {host: a.example.com}}"),
        ("service", "{web: {address: a.example.com, port: http}}"),
        ("service", "{web: {address: a.example.com, port: 70000}}"),
        ("service", "{web: {address: a.example.com, tls: true}}"),
        ("service", "{web: {address: a.example.com, rate: 20}}"),
        ("service", "{web: {address: a.example.com, max_body: large}}"),
        ("deploy", "{autoscale: {min: 1, maximum: 3}}"),
        ("deploy", "{autoscale: {max: 3, cpu: 0.7}}"),
        ("deploy", "{update_config: {canary: 1, promote_after: later}}"),
    ],
)
def test_schema_rejects_what_shoal_rejects(validator: Draft7Validator, place: str, settings: str) -> None:
    project = project_with(place, settings)
    assert not is_accepted_by_shoal(project)
    assert not validator.is_valid(project)


@pytest.mark.parametrize(
    ("place", "settings"),
    [
        ("volume", "{after: 1m}"),
        ("service", "{one_by_one: true}"),
        ("service", "{web: [{address: a.example.com, also: b.example.com}]}"),
    ],
)
def test_schema_rejects_old_spellings(validator: Draft7Validator, place: str, settings: str) -> None:
    assert not validator.is_valid(project_with(place, settings))


def test_schema_accepts_variables_and_partial_overrides(validator: Draft7Validator) -> None:
    validator.validate(project_with("volume", "{copies: '${COPIES:-2}', failover_after: $TIMEOUT, pause: $PAUSE}"))
    validator.validate(project_with("service", "{web: {tls: '${TLS}', port: $PORT}}"))
