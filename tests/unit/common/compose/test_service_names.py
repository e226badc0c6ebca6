"""Every key that Compose accepts gets a valid name in the cluster, and can be recovered from the service."""

import msgspec
import pytest

from common.compose.names import STACK_LABEL
from common.compose.project import translate_project
from common.compose.service_names import SERVICE_KEY_LABEL, cluster_service_name, compose_service_key
from common.model import ServiceSpec
from common.validation.names import check_service_name
from manager.store.indices import qualify_service_name

UNUSUAL_KEYS = ("laravel.test", "laravel-test", "laravel.test.", "web_", "web-", "x" * 59, "x" * 60, "." * 200)


@pytest.mark.parametrize("key", ["web", "_web", "Web_2-b", "x" * 58])
def test_valid_name_is_unchanged_and_needs_no_label(key: str) -> None:
    spec = translate_project("shop", {"services": {key: {"image": "x"}}}).services[key]
    assert spec["Name"] == f"shop_{key}"
    assert SERVICE_KEY_LABEL not in spec["Labels"]


def test_unusual_keys_get_distinct_valid_names_and_are_recovered() -> None:
    translated = translate_project("shop", {"services": {key: {"image": "x"} for key in UNUSUAL_KEYS}})
    specs = {key: msgspec.convert(spec, ServiceSpec) for key, spec in translated.services.items()}
    assert len({spec.name for spec in specs.values()}) == len(UNUSUAL_KEYS)
    for key, spec in specs.items():
        check_service_name(spec.name)
        assert spec.name.startswith("shop_")
        assert spec.task_template.networks[0].aliases == [key]
        assert compose_service_key(spec.name, spec.labels) == key
        assert qualify_service_name(spec, key) == spec.name


def test_derivation_is_stable() -> None:
    assert cluster_service_name("shop", "laravel.test") == "shop_laravel-test-97c878"


def test_label_cannot_claim_the_key_of_another_service() -> None:
    assert compose_service_key("shop_web", {STACK_LABEL: "shop", SERVICE_KEY_LABEL: "db"}) == "web"
