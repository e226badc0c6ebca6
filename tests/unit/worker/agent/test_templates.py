"""Tests that service templates support Swarm's fields and functions and reject everything else."""

import msgspec
import pytest

from common.errors import InvalidArgument
from common.model import NodeDescription
from common.model.shared import Platform
from tests.harness.tasks import task
from worker.agent.containers.templates import build_template_context

NODE = NodeDescription(hostname="host1", platform=Platform(architecture="amd64", os="linux"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("plain", "plain"),
        ("{{.Service.Name}}-{{.Task.Slot}}", "web-3"),
        ("{{ .Node.Hostname }}", "host1"),
        ("{{.Node.ID}}/{{.Task.ID}}/{{.Task.Name}}", "node/t1/web.3.t1"),
        ("{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}", "linux/amd64"),
        ('{{index .Service.Labels "tier"}}!', "front!"),
        ('{{index .Service.Labels "absent"}}', ""),
        ("{{index .Service.Labels tier}}{{index .Service.Labels 'tier'}}", "frontfront"),
        ("{{.Task.Slot}} {{ {% x", "3 {{ {% x"),
        ("a {{- .Service.ID -}} b", "aserviceb"),
        ('{{if eq .Task.Slot "3"}}{{join "-" .Service.Name "last"}}{{end}}', "web-last"),
        ("{{range $name, $value := .Service.Labels}}{{$name}}={{$value}}{{end}}", "tier=front"),
    ],
)
def test_template_is_expanded(text: str, expected: str) -> None:
    web_task = msgspec.structs.replace(task(slot=3), service_annotations={"tier": "front"})
    assert build_template_context(web_task, NODE).expand(text) == expected


def test_global_task_uses_its_node_id_as_the_slot() -> None:
    web_task = msgspec.structs.replace(task(slot=0), name="web.node.t1")
    assert build_template_context(web_task, NODE).expand("{{.Service.Name}} {{.Task.Slot}}") == "web node"


def test_template_functions_are_available_only_when_provided() -> None:
    with_env = build_template_context(task(), NODE, {"env": {"HOME": "/root"}.get})
    assert with_env.expand('{{env "HOME"}}') == "/root"
    with pytest.raises(InvalidArgument, match="env"):
        build_template_context(task(), NODE).expand('{{env "HOME"}}')


@pytest.mark.parametrize(
    "text",
    ["{{.Nonsense}}", "{{if .Service.Labels.x}}{{end}}", "{{json .Service}}", "{{'}}", "{{range 1000000000}}{{end}}"],
)
def test_invalid_or_unsupported_template_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="template"):
        build_template_context(task(), NODE).expand(text)
