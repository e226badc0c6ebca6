"""Tests redacting secrets from responses for the view role."""

from typing import Any

import pytest

from common.auth.redaction import MASK, without_secrets
from tests.unit.common.compose.specification import KEYS_BY_SECTION


@pytest.mark.parametrize(
    ("response", "redacted"),
    [
        ({"Env": ["A=1", "B"]}, {"Env": [f"A={MASK}", f"B={MASK}"]}),
        ({"environment": {"A": "1"}}, {"environment": {"A": MASK}}),
        ({"Spec": {"Name": "c", "Data": "eA=="}}, {"Spec": {"Name": "c", "Data": MASK}}),
        ({"RegistryToken": "x", "SecretName": "y"}, {"RegistryToken": MASK, "SecretName": "y"}),
        (
            {"Options": {"type": "cifs", "device": "https://a:b@host/x", "o": "username=a,x=b", "secret": "x"}},
            {"Options": {"type": "cifs", "device": MASK, "o": MASK, "secret": MASK}},
        ),
        ({"Options": [["noexec"]]}, {"Options": [["noexec"]]}),
        ({"DriverOpts": {"key": "x"}}, {"DriverOpts": {"key": MASK}}),
        (
            {"LogConfig": {"Type": "splunk", "Config": {"max-size": "1m", "key": "x"}}},
            {"LogConfig": {"Type": "splunk", "Config": {"max-size": "1m", "key": MASK}}},
        ),
        ({"Source": "https://anna:word@host/x"}, {"Source": "https://***@host/x"}),
        ({"OnBuild": ["ENV PASSWORD=x", "RUN make"]}, {"OnBuild": [f"ENV PASSWORD={MASK}", "RUN make"]}),
        ({"CreatedBy": "ENV PASSWORD=a b"}, {"CreatedBy": f"ENV PASSWORD={MASK}"}),
        ({"CreatedBy": "RUN |1 TOKEN=x /bin/sh -c make"}, {"CreatedBy": f"RUN |1 TOKEN={MASK}"}),
        ({"CreatedBy": "RUN make ENVIRONMENT=x"}, {"CreatedBy": "RUN make ENVIRONMENT=x"}),
    ],
)
def test_potential_secrets_are_redacted(response: dict[str, Any], redacted: dict[str, Any]) -> None:
    assert without_secrets(response) == redacted


def test_only_allowlisted_compose_keys_are_shown() -> None:
    _, service = KEYS_BY_SECTION["services.NAME"]
    project = {
        "services": {"web": {**service, "x-account": {"password": "x"}, "build": {"args": {"TOKEN": "x"}}}},
        "configs": {"c": {"name": "shop_c", "content": "password = x"}},
        "volumes": {"v": {"driver_opts": {"type": "nfs", "device": "https://a:b@host"}}},
    }
    redacted = without_secrets({"Project": project})["Project"]
    hidden = {key for key, value in redacted["services"]["web"].items() if value == MASK}
    assert hidden == {
        "annotations", "build", "credential_spec", "develop", "env_file", "extends", "label_file", "models", "provider",
        "pull_refresh_after", "use_api_socket", "x-account",
    }  # fmt: skip
    assert redacted["configs"]["c"] == {"name": "shop_c", "content": MASK}
    assert redacted["volumes"]["v"]["driver_opts"] == {"type": "nfs", "device": MASK}


def test_route_secrets_in_a_compose_project_are_redacted() -> None:
    deploy = {"autoscale": {"url": "http://queue/?token=x"}, "labels": ["shoal.web.users=ann:x", "team=shop"]}
    redacted = without_secrets({"Project": {"services": {"web": {"deploy": deploy}}}})
    assert redacted["Project"]["services"]["web"]["deploy"] == {
        "autoscale": {"url": f"http://queue/?{MASK}"},
        "labels": [f"shoal.web.users={MASK}", "team=shop"],
    }
