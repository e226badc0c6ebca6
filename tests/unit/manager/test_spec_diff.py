"""Tests which fields a plan lists as changed."""

import msgspec

from common.model import ServiceSpec
from manager.stacks.plans.spec_diff import diff_service_specs


def test_defaults_that_a_client_sent_back_are_not_changes():
    port = {"TargetPort": 80, "PublishedPort": 80, "Protocol": "tcp", "PublishMode": "ingress"}
    stored = {"EndpointSpec": {"Mode": "vip", "Ports": [port]}}
    desired = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 81}]}}
    old, new = (msgspec.json.decode(msgspec.json.encode(spec), type=ServiceSpec) for spec in (stored, desired))

    changes = diff_service_specs(None, old, new)

    assert [(change.old, change.new) for change in changes] == [("80", "81")]
