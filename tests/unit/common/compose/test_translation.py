"""Translating a project reports all errors together, each with the path of its key."""

from typing import Any

import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.compose.project import translate_project
from common.model import SECOND, BackupSchedule, VolumePlacementSpec
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL
from common.specs.volume_labels import parse_placement_spec


def translation_errors(**sections: Any) -> list[tuple[str, str]]:
    """Return (key path, message) for each error in the project."""
    return [(fault.where, fault.message) for fault in translate_project("shop", sections).errors]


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
    found = translation_errors(
        services={"web": web, "db": {"tty": "maybe"}}, networks={"default": {"driver": "macvlan"}}
    )
    assert sorted(place for place, _ in found) == [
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
    assert "services.web: unsupported key 'nonsense'" in dict(found)["services.web.nonsense"]


def test_follow_on_errors_are_suppressed() -> None:
    assert translation_errors(services={"a": {"image": ["x"]}}) == [
        ("services.a.image", "services.a.image: must be a string, not a list")
    ]


def test_error_shared_by_several_services_is_reported_once() -> None:
    service = {"image": "x", "volumes": ["v:/v"]}
    found = translation_errors(services={"a": service, "b": service}, volumes={"v": {"external": "maybe"}})
    assert found == [("volumes.v.external", "volumes.v.external: must be true or false, not 'maybe'")]


@pytest.mark.parametrize("name", ["a.b", "a[0]", "a"])
def test_error_paths_allow_dots_and_brackets_in_names(name: str) -> None:
    found = translation_errors(services={name: {"image": "x", "tty": "maybe", "labels": {"x.y": ["z"]}}})
    assert {place for place, _ in found} == {f"services.{name}.tty", f"services.{name}.labels.x.y"}


def test_valid_project_is_translated_without_errors() -> None:
    found = translate_project("shop", {"services": {"web": {"image": "web"}}, "secrets": {"key": {}}})
    assert found.errors == found.notes == []
    assert found.services["web"]["Name"] == "shop_web"
    assert found.networks["default"]["Name"] == "shop_default"
    assert found.secrets["key"]["Name"] == "shop_key"


def test_a_bridge_becomes_an_overlay() -> None:
    options = {"com.docker.network.bridge.name": "br-shop", "com.docker.network.driver.mtu": 1400}
    networks = {"default": {"driver": "bridge", "driver_opts": options}}
    found = translate_project("shop", {"services": {"web": {"image": "web"}}, "networks": networks})
    network = found.networks["default"]
    assert (found.errors, network["Driver"]) == ([], "overlay")
    assert network["Options"] == {"com.docker.network.driver.mtu": "1400"}
    assert [note.partition(": ")[0] for note in found.notes] == ["Ignoring networks.default.driver"]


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
    found = translate_project("shop", {"services": {"db": service}, "volumes": volumes})
    assert found.services["db"]["UpdateConfig"]["Order"] == ("stop-first" if note else "start-first")
    assert [one.partition("cannot ")[2] for one in found.notes] == ([note] if note else [])


@pytest.mark.parametrize("key", ["update_config", "rollback_config"])
def test_start_first_is_rejected_if_two_tasks_would_write_one_volume(key: str) -> None:
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, key: {"order": "start-first"}}
    service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
    (fault,) = translate_project("shop", {"services": {"db": service}, "volumes": {"data": {}}}).errors
    assert f"services.db.deploy.{key}.order: start-first would let two tasks write to volume shop_data" in str(fault)


@pytest.mark.parametrize(
    ("mode", "volume", "refused"),
    [
        ("replicated", {"name": "data-{{.Task.Slot}}"}, True),
        ("replicated", {"name": "data-{{.Task.ID}}"}, False),
        ("replicated", {"driver": "other"}, False),
        ("replicated", {"labels": {EMPTY_LABEL: "never"}}, True),
        ("global", {}, False),
    ],
)
def test_start_first_check_matches_the_manager_rule(mode: str, volume: dict[str, Any], refused: bool) -> None:
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, "mode": mode, "update_config": {"order": "start-first"}}
    service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
    faults = translate_project("shop", {"services": {"db": service}, "volumes": {"data": volume}}).errors
    assert ["would let two tasks write" in str(fault) for fault in faults] == [True] * refused


def project_with_volume(**entry: Any) -> dict[str, Any]:
    return {"services": {"db": {"image": "db", "volumes": ["data:/data"]}}, "volumes": {"data": entry}}


def test_empty_allowed_becomes_labels_with_or_without_timeout() -> None:
    for own, wanted in (
        ({"empty": "allowed"}, {EMPTY_LABEL: EMPTY_ALLOWED}),
        ({"empty": "allowed", "after": "5m"}, {"shoal.after": "5m", "shoal.anew": "on"}),
    ):
        found = translate_project("shop", project_with_volume(**{"x-shoal": own}))
        (mount,) = found.services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
        assert {name: value for name, value in mount["VolumeOptions"]["Labels"].items() if "shoal" in name} == wanted


def test_volume_replication_and_backup_options_become_labels() -> None:
    own = {
        "copies": 2,
        "after": "90s",
        "pause": False,
        "before": "pg_dump -f '/data/a dump'",
        "behind": ["rm", "/data/a dump"],
        "backup": {"to": "offsite", "every": "6h", "keep": {"daily": 7}},
    }
    found = translate_project("shop", project_with_volume(**{"x-shoal": own}))
    (mount,) = found.services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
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
    ("own", "entry", "words"),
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
def test_invalid_volume_options_are_rejected(own: dict[str, Any], entry: dict[str, Any], words: str) -> None:
    ((place, sentence),) = translation_errors(**project_with_volume(**{**entry, "x-shoal": own}))
    assert place.startswith("volumes.data.x-shoal")
    assert words in sentence


@pytest.mark.parametrize(
    ("service", "place"),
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
def test_out_of_range_number_is_reported_at_its_key(service: dict[str, Any], place: str) -> None:
    found = translation_errors(services={"web": {"image": "x", **service}}, configs={"c": {"external": True}})
    assert [where for where, _ in found] == [f"services.web.{place}"]


def test_maximum_size_is_preserved_exactly() -> None:
    found = translate_project("shop", {"services": {"web": {"image": "x", "mem_limit": (1 << 63) - 1}}}).services["web"]
    assert found["TaskTemplate"]["Resources"]["Limits"]["MemoryBytes"] == (1 << 63) - 1


def test_routes_accept_strings_and_mappings() -> None:
    settings = {
        "address": "shop.example.com/api",
        "port": "8080",
        "strip": True,
        "accounts": "people",
        "allow": "::1/128",
    }
    own = {"web": ["http://shop.example.com:80", {**settings, "errors": {503: "sorry"}}]}
    files = {"secrets": {"people": {"external": True}}, "configs": {"sorry": {"content": "Soon"}}}
    found = translate_project("shop", {"services": {"web": {"image": "x", "x-shoal": own}}, **files})
    assert found.services["web"]["Web"] == [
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
    found = translate_project("shop", {"services": {"web": {"image": "x", "x-shoal": {"web": "a.example"}}}})
    assert found.services["web"]["Web"] == [{"Host": "a.example"}]


def test_one_by_one_option_is_translated() -> None:
    for wish, kept in (("true", True), (False, None), (None, None)):
        found = translate_project("shop", {"services": {"db": {"image": "x", "x-shoal": {"one_by_one": wish}}}})
        assert found.services["db"].get("OneByOne") is kept
    said = dict(translation_errors(services={"db": {"image": "x", "x-shoal": {"one_by_one": 2}}}))
    assert "must be true or false" in said["services.db.x-shoal.ordered_start"]


def test_canary_options_are_translated() -> None:
    for wish, kept in (
        ({"canary": 1}, {"Tasks": 1}),
        ({"canary": "2", "then": "approve"}, {"Tasks": 2, "Quiet": 0}),
        ({"canary": 1, "then": "5m"}, {"Tasks": 1, "Quiet": 300 * 10**9}),
        ({"canary": 0, "then": "5m"}, None),
        ({"x-canary": 1, "x-then": "5m"}, {"Tasks": 1, "Quiet": 300 * 10**9}),
    ):
        found = translate_project("shop", {"services": {"web": {"image": "x", "deploy": {"update_config": wish}}}})
        assert found.services["web"].get("Canary") == kept


def test_autoscale_key_accepts_x_prefix() -> None:
    made = [
        translate_project("shop", {"services": {"web": {"image": "x", "deploy": {key: {"max": 3, "cpu": "70%"}}}}})
        for key in ("autoscale", "x-autoscale")
    ]
    assert made[0].services["web"]["Autoscale"] == made[1].services["web"]["Autoscale"] != {}


def test_canary_errors_are_reported_at_their_keys() -> None:
    place = "services.web.deploy.update_config"
    for wish, where, reason in (
        ({"then": "5m"}, f"{place}.then", "requires canary"),
        (
            {"canary": 1, "then": "soon"},
            f"{place}.then",
            "use approve, or a duration such as 5m that canary tasks must run without failing",
        ),
        ({"canary": 1, "then": "0s"}, f"{place}.then", "use approve"),
        ({"canary": -1}, f"{place}.canary", "-1"),
    ):
        said = dict(translation_errors(services={"web": {"image": "x", "deploy": {"update_config": wish}}}))
        assert reason in said[where]
    said = dict(translation_errors(services={"web": {"image": "x", "deploy": {"rollback_config": {"canary": 1}}}}))
    assert "unsupported key 'canary'" in said["services.web.deploy.rollback_config.canary"]


def test_a_service_with_a_schedule_is_a_job() -> None:
    whole = {"cron": "@daily", "timezone": "Europe/Berlin", "overlap": "forbid", "start_deadline": "1h"}
    made = {"Cron": "@daily", "Timezone": "Europe/Berlin", "Overlap": "forbid", "StartDeadline": 3600 * 10**9}
    for wish, kept in (("0 3 * * *", {"Cron": "0 3 * * *"}), (whole, made)):
        service = translate_project(
            "shop", {"services": {"db": {"image": "x", "x-shoal": {"schedule": wish}}}}
        ).services["db"]
        assert service["Schedule"] == kept
        assert service["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    said = dict(translation_errors(services={"db": {"image": "x", "x-shoal": {"schedule": {"corn": "@daily"}}}}))
    assert "cron" in said["services.db.x-shoal.schedule.corn"]


def test_autoscale_options_are_translated() -> None:
    rule = {"min": 0, "max": "8", "cpu": "70%", "url": "http://queue/length", "per_task": 20, "down_after": "1m"}
    found = translate_project("shop", {"services": {"web": {"image": "x", "deploy": {"autoscale": rule}}}})
    assert found.services["web"]["Autoscale"] == {
        "Min": 0,
        "Max": 8,
        "CPU": 70,
        "URL": "http://queue/length",
        "PerTask": 20.0,
        "DownAfter": 60 * 10**9,
    }
    said = dict(translation_errors(services={"web": {"image": "x", "deploy": {"autoscale": {"cpu": "much"}}}}))
    assert "expected an integer such as 70%" in said["services.web.deploy.autoscale.cpu"]


def test_route_errors_are_reported_at_their_keys() -> None:
    own = {
        "web": [
            {"port": 80},
            "a b",
            {"address": "a.example", "accounts": "nobody"},
            {"address": "b.example", "strp": 1},
        ]
    }
    place = "services.web.x-shoal.web"
    found = dict(translation_errors(services={"web": {"image": "x", "x-shoal": own}}))
    assert found.keys() == {f"{place}[0]", f"{place}[1]", f"{place}[2].basic_auth_secret", f"{place}[3].strp"}
    assert found[f"{place}[3].strp"].endswith("did you mean 'strip'?")
