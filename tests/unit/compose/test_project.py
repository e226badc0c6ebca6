"""A whole project: everything that is wrong with it comes at once, each at its key."""

from typing import Any

import pytest

from common.compose.names import AS_PROJECT
from common.compose.project import translated
from common.model import SECOND, BackupPlan, VolumeHomeSpec
from common.model.shared import ALLOWED, EMPTY
from common.volumelabels import home_spec


def wrong(**sections: Any) -> list[tuple[str, str]]:
    """(place, sentence)"""
    return [(fault.where, fault.message) for fault in translated("shop", sections).faults]


def test_every_fault_comes_at_once() -> None:
    web = {
        "image": "web",
        "hostname": ["b"],
        "ports": ["80:80", "99999", "1:2:3:4", "81:81"],
        "volumes": ["data:/data:maybe", {"type": "bind", "target": "/x"}],
        "deploy": {"replicas": "many", "resources": {"limits": {"memory": "much"}}},
        "healthcheck": {"retries": "x"},
        "nonsense": 1,
    }
    found = wrong(services={"web": web, "db": {"tty": "maybe"}}, networks={"default": {"driver": "macvlan"}})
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


def test_what_follows_from_a_fault_is_none() -> None:
    assert wrong(services={"a": {"image": ["x"]}}) == [
        ("services.a.image", "services.a.image: a text is needed, not a list")
    ]


def test_what_several_services_stumble_over_is_told_once() -> None:
    service = {"image": "x", "volumes": ["v:/v"]}
    found = wrong(services={"a": service, "b": service}, volumes={"v": {"external": "maybe"}})
    assert found == [("volumes.v.external", "volumes.v.external: true or false is needed, not 'maybe'")]


@pytest.mark.parametrize("name", ["a.b", "a[0]", "a"])
def test_names_may_look_like_paths(name: str) -> None:
    found = wrong(services={name: {"image": "x", "tty": "maybe", "labels": {"x.y": ["z"]}}})
    assert {place for place, _ in found} == {f"services.{name}.tty", f"services.{name}.labels.x.y"}


def test_a_sound_project_is_translated_whole() -> None:
    found = translated("shop", {"services": {"web": {"image": "web"}}, "secrets": {"key": {}}})
    assert found.faults == found.notes == []
    assert found.services["web"]["Name"] == "shop_web"
    assert found.networks["default"]["Name"] == "shop_default"
    assert found.secrets["key"]["Name"] == "shop_key"


def test_a_bridge_becomes_an_overlay() -> None:
    options = {"com.docker.network.bridge.name": "br-shop", "com.docker.network.driver.mtu": 1400}
    networks = {"default": {"driver": "bridge", "driver_opts": options}}
    found = translated("shop", {"services": {"web": {"image": "web"}}, "networks": networks})
    network = found.networks["default"]
    assert (found.faults, network["Driver"]) == ([], "overlay")
    assert network["Options"] == {"com.docker.network.driver.mtu": "1400"}
    assert [note.partition(": ")[0] for note in found.notes] == ["Ignoring networks.default.driver"]


@pytest.mark.parametrize(
    ("labels", "mount", "note"),
    [
        ({AS_PROJECT: "true"}, "/data", "share the anonymous volume at /data"),
        ({AS_PROJECT: "true"}, "data:/data:ro", ""),
        ({AS_PROJECT: "true"}, "cache:/data", ""),
        ({}, "data:/data", ""),
    ],
)
def test_tasks_that_cannot_share_a_volume_come_one_after_another(labels: dict[str, str], mount: str, note: str) -> None:
    service = {
        "image": "db",
        "volumes": [mount],
        "deploy": {"labels": labels, "update_config": {"order": "start-first"}},
    }
    volumes = {"data": {}, "cache": {"x-shoal": {"empty": "allowed"}}}
    found = translated("shop", {"services": {"db": service}, "volumes": volumes})
    assert found.services["db"]["UpdateConfig"]["Order"] == ("stop-first" if note else "start-first")
    assert [one.partition("cannot ")[2] for one in found.notes] == ([note] if note else [])


@pytest.mark.parametrize("key", ["update_config", "rollback_config"])
def test_start_first_is_refused_where_two_would_write(key: str) -> None:
    deploy = {"labels": {AS_PROJECT: "true"}, key: {"order": "start-first"}}
    service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
    (fault,) = translated("shop", {"services": {"db": service}, "volumes": {"data": {}}}).faults
    assert f"services.db.deploy.{key}.order: with start-first, two tasks would write to volume shop_data" in str(fault)


@pytest.mark.parametrize(
    ("mode", "volume", "refused"),
    [
        ("replicated", {"name": "data-{{.Task.Slot}}"}, True),
        ("replicated", {"name": "data-{{.Task.ID}}"}, False),
        ("replicated", {"driver": "other"}, False),
        ("replicated", {"labels": {EMPTY: "never"}}, True),
        ("global", {}, False),
    ],
)
def test_start_first_is_refused_by_the_managers_rule(mode: str, volume: dict[str, Any], refused: bool) -> None:
    deploy = {"labels": {AS_PROJECT: "true"}, "mode": mode, "update_config": {"order": "start-first"}}
    service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
    faults = translated("shop", {"services": {"db": service}, "volumes": {"data": volume}}).faults
    assert ["two tasks would write" in str(fault) for fault in faults] == [True] * refused


def with_volume(**entry: Any) -> dict[str, Any]:
    return {"services": {"db": {"image": "db", "volumes": ["data:/data"]}}, "volumes": {"data": entry}}


def test_a_volume_may_begin_empty_at_once_or_after_some_time() -> None:
    for own, wanted in (
        ({"empty": "allowed"}, {EMPTY: ALLOWED}),
        ({"empty": "allowed", "after": "5m"}, {"shoal.after": "5m", "shoal.anew": "on"}),
    ):
        found = translated("shop", with_volume(**{"x-shoal": own}))
        (mount,) = found.services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
        assert {name: value for name, value in mount["VolumeOptions"]["Labels"].items() if "shoal" in name} == wanted


def test_what_is_wanted_of_a_volumes_data_becomes_labels() -> None:
    own = {
        "copies": 2,
        "after": "90s",
        "pause": False,
        "before": "pg_dump -f '/data/a dump'",
        "behind": ["rm", "/data/a dump"],
        "backup": {"to": "offsite", "every": "6h", "keep": {"daily": 7}},
    }
    found = translated("shop", with_volume(**{"x-shoal": own}))
    (mount,) = found.services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    labels = mount["VolumeOptions"]["Labels"]
    assert labels["shoal.pause"] == "off"
    assert home_spec("shop_data", labels) == VolumeHomeSpec(
        name="shop_data",
        copies=2,
        after=90 * SECOND,
        pause=False,
        before=["pg_dump", "-f", "/data/a dump"],
        behind=["rm", "/data/a dump"],
        backup=BackupPlan(to="offsite", every=6 * 3600 * SECOND, keep={"daily": 7}),
    )


@pytest.mark.parametrize(
    ("own", "entry", "words"),
    [
        ({"copies": "many"}, {}, "volumes.data.x-shoal.copies: a number from 0 to 7 is needed, not 'many'"),
        ({"copies": 1, "after": "5s"}, {}, "volumes.data.x-shoal.after: 5s is too short"),
        (
            {"backup": {"every": "1h"}},
            {},
            "volumes.data.x-shoal.backup: invalid backup ' every=1h': its target is missing",
        ),
        ({"copies": 1}, {"driver_opts": {"type": "nfs"}}, "copies cannot stand beside driver_opts"),
        ({"copies": 1}, {"external": True}, "copies cannot stand beside external: write its `name` instead"),
        ({"copies": 1, "empty": "allowed"}, {}, "has no data to keep"),
        ({"copy": 1}, {}, "unsupported key 'copy': did you mean 'copies'"),
    ],
)
def test_what_cannot_be_wanted_of_a_volumes_data(own: dict[str, Any], entry: dict[str, Any], words: str) -> None:
    ((place, sentence),) = wrong(**with_volume(**{**entry, "x-shoal": own}))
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
def test_a_number_that_no_client_could_read_has_its_place(service: dict[str, Any], place: str) -> None:
    found = wrong(services={"web": {"image": "x", **service}}, configs={"c": {"external": True}})
    assert [where for where, _ in found] == [f"services.web.{place}"]


def test_the_largest_size_is_taken_as_it_is() -> None:
    found = translated("shop", {"services": {"web": {"image": "x", "mem_limit": (1 << 63) - 1}}}).services["web"]
    assert found["TaskTemplate"]["Resources"]["Limits"]["MemoryBytes"] == (1 << 63) - 1


def test_web_addresses_are_texts_or_maps() -> None:
    settings = {
        "address": "shop.example.com/api",
        "port": "8080",
        "strip": True,
        "accounts": "people",
        "allow": "::1/128",
    }
    own = {"web": ["http://shop.example.com:80", {**settings, "errors": {503: "sorry"}}]}
    files = {"secrets": {"people": {"external": True}}, "configs": {"sorry": {"content": "Soon"}}}
    found = translated("shop", {"services": {"web": {"image": "x", "x-shoal": own}}, **files})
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
    found = translated("shop", {"services": {"web": {"image": "x", "x-shoal": {"web": "a.example"}}}})
    assert found.services["web"]["Web"] == [{"Host": "a.example"}]


def test_replicas_come_one_by_one_where_the_file_says_so() -> None:
    for wish, kept in (("true", True), (False, None), (None, None)):
        found = translated("shop", {"services": {"db": {"image": "x", "x-shoal": {"one_by_one": wish}}}})
        assert found.services["db"].get("OneByOne") is kept
    said = dict(wrong(services={"db": {"image": "x", "x-shoal": {"one_by_one": 2}}}))
    assert "true or false is needed" in said["services.db.x-shoal.one_by_one"]


def test_an_update_begins_with_a_canary_where_the_file_says_so() -> None:
    for wish, kept in (
        ({"canary": 1}, {"Tasks": 1}),
        ({"canary": "2", "then": "approve"}, {"Tasks": 2, "Quiet": 0}),
        ({"canary": 1, "then": "5m"}, {"Tasks": 1, "Quiet": 300 * 10**9}),
        ({"canary": 0, "then": "5m"}, None),
        ({"x-canary": 1, "x-then": "5m"}, {"Tasks": 1, "Quiet": 300 * 10**9}),
    ):
        found = translated("shop", {"services": {"web": {"image": "x", "deploy": {"update_config": wish}}}})
        assert found.services["web"].get("Canary") == kept


def test_what_docker_compose_would_refuse_may_have_x_in_front() -> None:
    made = [
        translated("shop", {"services": {"web": {"image": "x", "deploy": {key: {"max": 3, "cpu": "70%"}}}}})
        for key in ("autoscale", "x-autoscale")
    ]
    assert made[0].services["web"]["Autoscale"] == made[1].services["web"]["Autoscale"] != {}


def test_faults_of_canaries_have_their_places() -> None:
    place = "services.web.deploy.update_config"
    for wish, where, reason in (
        ({"then": "5m"}, f"{place}.then", "canary is needed"),
        ({"canary": 1, "then": "soon"}, f"{place}.then", "write approve, or for how long no task may fail, as 5m"),
        ({"canary": 1, "then": "0s"}, f"{place}.then", "write approve"),
        ({"canary": -1}, f"{place}.canary", "-1"),
    ):
        said = dict(wrong(services={"web": {"image": "x", "deploy": {"update_config": wish}}}))
        assert reason in said[where]
    said = dict(wrong(services={"web": {"image": "x", "deploy": {"rollback_config": {"canary": 1}}}}))
    assert "unsupported key 'canary'" in said["services.web.deploy.rollback_config.canary"]


def test_a_service_with_a_schedule_is_a_job() -> None:
    whole = {"cron": "@daily", "timezone": "Europe/Berlin", "overlap": "forbid", "start_deadline": "1h"}
    made = {"Cron": "@daily", "Timezone": "Europe/Berlin", "Overlap": "forbid", "StartDeadline": 3600 * 10**9}
    for wish, kept in (("0 3 * * *", {"Cron": "0 3 * * *"}), (whole, made)):
        service = translated("shop", {"services": {"db": {"image": "x", "x-shoal": {"schedule": wish}}}}).services["db"]
        assert service["Schedule"] == kept
        assert service["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    said = dict(wrong(services={"db": {"image": "x", "x-shoal": {"schedule": {"corn": "@daily"}}}}))
    assert "cron" in said["services.db.x-shoal.schedule.corn"]


def test_the_number_of_tasks_follows_the_load_where_the_file_says_so() -> None:
    rule = {"min": 0, "max": "8", "cpu": "70%", "url": "http://queue/length", "per_task": 20, "down_after": "1m"}
    found = translated("shop", {"services": {"web": {"image": "x", "deploy": {"autoscale": rule}}}})
    assert found.services["web"]["Autoscale"] == {
        "Min": 0,
        "Max": 8,
        "CPU": 70,
        "URL": "http://queue/length",
        "PerTask": 20.0,
        "DownAfter": 60 * 10**9,
    }
    said = dict(wrong(services={"web": {"image": "x", "deploy": {"autoscale": {"cpu": "much"}}}}))
    assert "write a whole number of percent" in said["services.web.deploy.autoscale.cpu"]


def test_faults_of_web_addresses_have_their_places() -> None:
    own = {
        "web": [
            {"port": 80},
            "a b",
            {"address": "a.example", "accounts": "nobody"},
            {"address": "b.example", "strp": 1},
        ]
    }
    place = "services.web.x-shoal.web"
    found = dict(wrong(services={"web": {"image": "x", "x-shoal": own}}))
    assert found.keys() == {f"{place}[0]", f"{place}[1]", f"{place}[2].accounts", f"{place}[3].strp"}
    assert found[f"{place}[3].strp"].endswith("did you mean 'strip'?")
