"""Translating a project reports all errors together, each with the path of its key."""

from typing import Any

import pytest

from common.compose.names import COMPOSE_MODE_LABEL, NO_AUTOMATIC_ROUTE_LABEL
from common.compose.project import translate_project
from common.model import SECOND, BackupSchedule, VolumePlacementSpec
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL
from common.specs.volume_labels import parse_placement_spec


def translation_errors(**sections: Any) -> list[tuple[str, str]]:
    """Return (key path, message) for each error in the project."""
    return [(error.where, error.message) for error in translate_project("shop", sections).errors]


def test_all_errors_are_reported_together() -> None:
    web = {
        "image": "web",
        "hostname": ["b"],
        "ports": ["80:80", "99999", "1:2:3:4", "81:81"],
        "volumes": ["data:/data:maybe", {"type": "bind", "target": "/x"}],
        "deploy": {"replicas": "many", "resources": {"limits": {"memory": "much"}}},
        "healthcheck": {"retries": "x"},
        "nonsense": 1,
    }
    errors = translation_errors(
        services={"web": web, "db": {"tty": "maybe"}}, networks={"default": {"driver": "macvlan"}}
    )
    assert sorted(path for path, _ in errors) == [
        "networks.default.driver",
        "services.db.image",
        "services.db.tty",
        "services.web.deploy.replicas",
        "services.web.deploy.resources.limits.memory",
        "services.web.healthcheck.retries",
        "services.web.hostname",
        "services.web.nonsense",
        "services.web.ports[1]",
        "services.web.ports[2]",
        "services.web.volumes[0]",
        "services.web.volumes[1]",
    ]
    assert "services.web: unsupported key 'nonsense'" in dict(errors)["services.web.nonsense"]


def test_follow_on_errors_are_suppressed() -> None:
    assert translation_errors(services={"a": {"image": ["x"]}}) == [
        ("services.a.image", "services.a.image: must be a string, not a list")
    ]


def test_error_shared_by_several_services_is_reported_once() -> None:
    service = {"image": "x", "volumes": ["v:/v"]}
    errors = translation_errors(services={"a": service, "b": service}, volumes={"v": {"external": "maybe"}})
    assert errors == [("volumes.v.external", "volumes.v.external: must be true or false, not 'maybe'")]


@pytest.mark.parametrize("name", ["a.b", "a[0]", "a"])
def test_error_paths_allow_dots_and_brackets_in_names(name: str) -> None:
    errors = translation_errors(services={name: {"image": "x", "tty": "maybe", "labels": {"x.y": ["z"]}}})
    assert {path for path, _ in errors} == {f"services.{name}.tty", f"services.{name}.labels.x.y"}


def test_valid_project_is_translated_without_errors() -> None:
    translated = translate_project("shop", {"services": {"web": {"image": "web"}}, "secrets": {"key": {}}})
    assert translated.errors == translated.notes == []
    assert translated.services["web"]["Name"] == "shop_web"
    assert translated.networks["default"]["Name"] == "shop_default"
    assert translated.secrets["key"]["Name"] == "shop_key"


def test_a_mode_without_its_comma_and_the_ipv6_driver_option_have_no_effect() -> None:
    services = {"web": {"image": "web", "volumes": ["/srv:/srv:roz"]}}
    networks = {"default": {"driver_opts": {"com.docker.network.enable_ipv6": "false"}}}
    translated = translate_project("shop", {"services": services, "networks": networks})
    plain = translate_project("shop", {"services": {"web": {"image": "web", "volumes": ["/srv:/srv"]}}})
    assert (translated.errors, translated.services, translated.networks) == ([], plain.services, plain.networks)
    assert "use enable_ipv6" in translated.notes[0]


def test_a_bridge_becomes_an_overlay() -> None:
    options = {"com.docker.network.bridge.name": "br-shop", "com.docker.network.driver.mtu": 1400}
    networks = {"default": {"driver": "bridge", "driver_opts": options}}
    translated = translate_project("shop", {"services": {"web": {"image": "web"}}, "networks": networks})
    network = translated.networks["default"]
    assert (translated.errors, network["Driver"]) == ([], "overlay")
    assert network["Options"] == {"com.docker.network.driver.mtu": "1400"}
    assert translated.notes == []


@pytest.mark.parametrize(
    ("labels", "mount", "note"),
    [
        ({COMPOSE_MODE_LABEL: "true"}, "/data", "share the anonymous volume at /data"),
        ({COMPOSE_MODE_LABEL: "true"}, "data:/data:ro", ""),
        ({COMPOSE_MODE_LABEL: "true"}, "cache:/data", ""),
        ({}, "data:/data", ""),
    ],
)
def test_start_first_becomes_stop_first_with_anonymous_volume(labels: dict[str, str], mount: str, note: str) -> None:
    service = {
        "image": "db",
        "volumes": [mount],
        "deploy": {"labels": labels, "update_config": {"order": "start-first"}},
    }
    volumes = {"data": {}, "cache": {"x-shoal": {"empty": "allowed"}}}
    translated = translate_project("shop", {"services": {"db": service}, "volumes": volumes})
    assert translated.services["db"]["UpdateConfig"]["Order"] == ("stop-first" if note else "start-first")
    assert [warning.partition("cannot ")[2] for warning in translated.notes] == ([note] if note else [])


@pytest.mark.parametrize("key", ["update_config", "rollback_config"])
def test_start_first_is_rejected_if_two_tasks_would_write_one_volume(key: str) -> None:
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, key: {"order": "start-first"}}
    service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
    (error,) = translate_project("shop", {"services": {"db": service}, "volumes": {"data": {}}}).errors
    assert f"services.db.deploy.{key}.order: start-first would let two tasks write to volume shop_data" in str(error)


@pytest.mark.parametrize(
    ("mode", "volume", "rejected"),
    [
        ("replicated", {"name": "data-{{.Task.Slot}}"}, True),
        ("replicated", {"name": "data-{{.Task.ID}}"}, False),
        ("replicated", {"driver": "other"}, False),
        ("replicated", {"labels": {EMPTY_LABEL: "never"}}, True),
        ("global", {}, False),
    ],
)
def test_start_first_check_matches_the_manager_rule(mode: str, volume: dict[str, Any], rejected: bool) -> None:
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, "mode": mode, "update_config": {"order": "start-first"}}
    service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
    errors = translate_project("shop", {"services": {"db": service}, "volumes": {"data": volume}}).errors
    assert ["would let two tasks write" in str(error) for error in errors] == [True] * rejected


def project_with_volume(**entry: Any) -> dict[str, Any]:
    return {"services": {"db": {"image": "db", "volumes": ["data:/data"]}}, "volumes": {"data": entry}}


def test_empty_allowed_becomes_labels_with_or_without_timeout() -> None:
    for extension, expected in (
        ({"empty": "allowed"}, {EMPTY_LABEL: EMPTY_ALLOWED}),
        ({"empty": "allowed", "after": "5m"}, {"shoal.after": "5m", "shoal.anew": "on"}),
    ):
        translated = translate_project("shop", project_with_volume(**{"x-shoal": extension}))
        (mount,) = translated.services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
        assert {name: value for name, value in mount["VolumeOptions"]["Labels"].items() if "shoal" in name} == expected


def test_volume_replication_and_backup_options_become_labels() -> None:
    extension = {
        "copies": 2,
        "after": "90s",
        "pause": False,
        "before": "pg_dump -f '/data/a dump'",
        "behind": ["rm", "/data/a dump"],
        "backup": {"to": "offsite", "every": "6h", "keep": {"daily": 7}},
    }
    translated = translate_project("shop", project_with_volume(**{"x-shoal": extension}))
    (mount,) = translated.services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    labels = mount["VolumeOptions"]["Labels"]
    assert labels["shoal.pause"] == "off"
    assert parse_placement_spec("shop_data", labels) == VolumePlacementSpec(
        name="shop_data",
        copies=2,
        failover_after=90 * SECOND,
        pause=False,
        pre_copy=["pg_dump", "-f", "/data/a dump"],
        post_copy=["rm", "/data/a dump"],
        backup=BackupSchedule(to="offsite", every=6 * 3600 * SECOND, keep={"daily": 7}),
    )


@pytest.mark.parametrize(
    ("extension", "entry", "expected"),
    [
        ({"copies": "many"}, {}, "volumes.data.x-shoal.copies: must be an integer from 0 to 7, not 'many'"),
        ({"copies": 1, "after": "5s"}, {}, "volumes.data.x-shoal.failover_after: 5s is too short"),
        (
            {"backup": {"every": "1h"}},
            {},
            "volumes.data.x-shoal.backup: backup ' every=1h' has no target",
        ),
        ({"copies": 1}, {"driver_opts": {"type": "nfs"}}, "copies cannot be combined with driver_opts"),
        ({"copies": 1}, {"external": True}, "copies cannot be combined with external: set `name` instead"),
        ({"copies": 1, "empty": "allowed"}, {}, "has no data to protect"),
        ({"copy": 1}, {}, "unsupported key 'copy': did you mean 'copies'"),
    ],
)
def test_invalid_volume_options_are_rejected(extension: dict[str, Any], entry: dict[str, Any], expected: str) -> None:
    ((path, message),) = translation_errors(**project_with_volume(**{**entry, "x-shoal": extension}))
    assert path.startswith("volumes.data.x-shoal")
    assert expected in message


@pytest.mark.parametrize(
    ("service", "path"),
    [
        ({"mem_limit": 1 << 63}, "mem_limit"),
        ({"mem_limit": "1e400"}, "mem_limit"),
        ({"mem_limit": "9223372036854775807p"}, "mem_limit"),
        ({"cpus": "1e300"}, "cpus"),
        ({"pids_limit": 1 << 63}, "pids_limit"),
        ({"deploy": {"replicas": -1}}, "deploy.replicas"),
        ({"deploy": {"restart_policy": {"max_attempts": -1}}}, "deploy.restart_policy.max_attempts"),
        ({"deploy": {"update_config": {"max_failure_ratio": "inf"}}}, "deploy.update_config.max_failure_ratio"),
        ({"healthcheck": {"test": "true", "retries": 1 << 63}}, "healthcheck.retries"),
        ({"configs": [{"source": "c", "mode": 1 << 32}]}, "configs[0].mode"),
    ],
)
def test_out_of_range_number_is_reported_at_its_key(service: dict[str, Any], path: str) -> None:
    errors = translation_errors(services={"web": {"image": "x", **service}}, configs={"c": {"external": True}})
    assert [where for where, _ in errors] == [f"services.web.{path}"]


def test_maximum_size_is_preserved_exactly() -> None:
    translated = translate_project("shop", {"services": {"web": {"image": "x", "mem_limit": (1 << 63) - 1}}}).services[
        "web"
    ]
    assert translated["TaskTemplate"]["Resources"]["Limits"]["MemoryBytes"] == (1 << 63) - 1


def test_routes_accept_strings_and_mappings() -> None:
    settings = {
        "address": "shop.example.com/api",
        "port": "8080",
        "strip": True,
        "accounts": "people",
        "allow": "::1/128",
    }
    extension = {"web": ["http://shop.example.com:80", {**settings, "errors": {503: "sorry"}}]}
    files = {"secrets": {"people": {"external": True}}, "configs": {"sorry": {"content": "Soon"}}}
    translated = translate_project("shop", {"services": {"web": {"image": "x", "x-shoal": extension}}, **files})
    assert translated.services["web"]["Web"] == [
        {"Host": "shop.example.com", "Port": 80, "TLS": "off"},
        {
            "Host": "shop.example.com",
            "Path": "/api",
            "Port": 8080,
            "Strip": True,
            "Accounts": "people",
            "Allow": ["::1/128"],
            "Errors": {"503": "shop_sorry"},
        },
    ]
    translated = translate_project("shop", {"services": {"web": {"image": "x", "x-shoal": {"web": "a.example"}}}})
    assert translated.services["web"]["Web"] == [{"Host": "a.example"}]


def test_one_by_one_option_is_translated() -> None:
    for options, expected in (("true", True), (False, None), (None, None)):
        translated = translate_project("shop", {"services": {"db": {"image": "x", "x-shoal": {"one_by_one": options}}}})
        assert translated.services["db"].get("OneByOne") is expected
    errors = dict(translation_errors(services={"db": {"image": "x", "x-shoal": {"one_by_one": 2}}}))
    assert "must be true or false" in errors["services.db.x-shoal.ordered_start"]


def test_canary_options_are_translated() -> None:
    for options, expected in (
        ({"canary": 1}, {"Tasks": 1}),
        ({"canary": "2", "promote_after": "approve"}, {"Tasks": 2, "Quiet": 0}),
        ({"canary": 1, "promote_after": "5m"}, {"Tasks": 1, "Quiet": 300 * 10**9}),
        ({"canary": 0, "promote_after": "5m"}, None),
        ({"x-canary": 1, "x-promote_after": "5m"}, {"Tasks": 1, "Quiet": 300 * 10**9}),
    ):
        translated = translate_project(
            "shop", {"services": {"web": {"image": "x", "deploy": {"update_config": options}}}}
        )
        assert translated.services["web"].get("Canary") == expected


def test_autoscale_key_accepts_x_prefix() -> None:
    translated = [
        translate_project("shop", {"services": {"web": {"image": "x", "deploy": {key: {"max": 3, "cpu": "70%"}}}}})
        for key in ("autoscale", "x-autoscale")
    ]
    assert translated[0].services["web"]["Autoscale"] == translated[1].services["web"]["Autoscale"] != {}


def test_canary_errors_are_reported_at_their_keys() -> None:
    path = "services.web.deploy.update_config"
    for options, where, reason in (
        ({"promote_after": "5m"}, f"{path}.promote_after", "requires canary"),
        (
            {"canary": 1, "promote_after": "soon"},
            f"{path}.promote_after",
            "use approve, or a duration such as 5m that canary tasks must run without failing",
        ),
        ({"canary": 1, "promote_after": "0s"}, f"{path}.promote_after", "use approve"),
        ({"canary": -1}, f"{path}.canary", "-1"),
    ):
        errors = dict(translation_errors(services={"web": {"image": "x", "deploy": {"update_config": options}}}))
        assert reason in errors[where]
    errors = dict(translation_errors(services={"web": {"image": "x", "deploy": {"rollback_config": {"canary": 1}}}}))
    assert "unsupported key 'canary'" in errors["services.web.deploy.rollback_config.canary"]


def test_a_service_with_a_schedule_is_a_job() -> None:
    full_options = {"cron": "@daily", "timezone": "Europe/Berlin", "overlap": "forbid", "start_deadline": "1h"}
    full_schedule = {"Cron": "@daily", "Timezone": "Europe/Berlin", "Overlap": "forbid", "StartDeadline": 3600 * 10**9}
    for options, expected in (("0 3 * * *", {"Cron": "0 3 * * *"}), (full_options, full_schedule)):
        service = translate_project(
            "shop", {"services": {"db": {"image": "x", "x-shoal": {"schedule": options}}}}
        ).services["db"]
        assert service["Schedule"] == expected
        assert service["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    errors = dict(translation_errors(services={"db": {"image": "x", "x-shoal": {"schedule": {"corn": "@daily"}}}}))
    assert "cron" in errors["services.db.x-shoal.schedule.corn"]


def test_autoscale_options_are_translated() -> None:
    rule = {"min": 0, "max": "8", "cpu": "70%", "url": "http://queue/length", "per_task": 20, "down_after": "1m"}
    translated = translate_project("shop", {"services": {"web": {"image": "x", "deploy": {"autoscale": rule}}}})
    assert translated.services["web"]["Autoscale"] == {
        "Min": 0,
        "Max": 8,
        "CPU": 70,
        "URL": "http://queue/length",
        "PerTask": 20.0,
        "DownAfter": 60 * 10**9,
    }
    errors = dict(translation_errors(services={"web": {"image": "x", "deploy": {"autoscale": {"cpu": "much"}}}}))
    assert "expected an integer such as 70%" in errors["services.web.deploy.autoscale.cpu"]


@pytest.mark.parametrize("value", [False, "false"])
def test_web_false_means_no_route(value: object) -> None:
    spec = translate_project("shop", {"services": {"web": {"image": "x", "x-shoal": {"web": value}}}}).services["web"]
    assert "Web" not in spec
    assert NO_AUTOMATIC_ROUTE_LABEL in spec["Labels"]


def test_web_true_is_rejected() -> None:
    [(_, message)] = translation_errors(services={"web": {"image": "x", "x-shoal": {"web": True}}})
    assert "needs a hostname" in message


def test_route_errors_are_reported_at_their_keys() -> None:
    extension = {
        "web": [
            {"port": 80},
            "a b",
            {"address": "a.example", "accounts": "nobody"},
            {"address": "b.example", "strp": 1},
        ]
    }
    path = "services.web.x-shoal.web"
    errors = dict(translation_errors(services={"web": {"image": "x", "x-shoal": extension}}))
    assert errors.keys() == {f"{path}[0]", f"{path}[1]", f"{path}[2].basic_auth_secret", f"{path}[3].strp"}
    assert errors[f"{path}[3].strp"].endswith("did you mean 'strip'?")
