"""Tasks of a compose project get literal braces and Compose's labels. Other tasks do not."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.compose.service_names import SERVICE_KEY_LABEL
from common.errors import InvalidArgument
from common.model import NodeDescription
from common.one_off import ATTACHED, ONE_OFF_LABEL
from tests.harness.tasks import task
from worker.agent.containers.compose_project import compose_labels
from worker.agent.containers.templates import build_template_context

NODE = NodeDescription(hostname="host1")
LABELS = {COMPOSE_MODE_LABEL: "true", STACK_LABEL: "shop", "tier": "front"}
COMPOSE_TASK = replace(task(slot=3), name="shop_web.3.t1", service_annotations=LABELS)
SWARM_TASK = replace(COMPOSE_TASK, service_annotations={STACK_LABEL: "shop"})


@pytest.mark.parametrize(
    "text",
    [
        "Hi {{ .Name }}",
        "{{ created_year }}/{{ correspondent }}",
        "{{ .Task.Title }} {{ .Build.Node.ID }}",
        '{{ . }} {{ "a" }} {{ 1 }} {{/* note */}} {{}}',
        "{{ if .Admin }}a{{ else }}b{{ end }}",
        '{"a":{"b":{}}} {{ {{{',
    ],
)
def test_application_braces_stay_literal(text: str) -> None:
    context = build_template_context(COMPOSE_TASK, NODE)
    assert context.expand(text) == text
    assert context.expand("{{.Task.Slot}} " + text + " {{ .Node.Hostname }}") == f"3 {text} host1"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{{index .Service.Labels "tier"}} {{ x }}', "front {{ x }}"),
        ('{"slot":{{.Task.Slot}}} {{{.Task.Slot}}}', '{"slot":3} {3}'),
        ("a {{- .Task.Slot -}} b", "a3b"),
        ('{{if eq .Task.Slot "3"}}last{{else}}other{{end}}', "last"),
        ("{{$slot := .Task.Slot}}{{$slot}}", "3"),
    ],
)
def test_swarm_placeholders_are_expanded(text: str, expected: str) -> None:
    assert build_template_context(COMPOSE_TASK, NODE).expand(text) == expected


def test_swarm_services_and_template_files_stay_strict() -> None:
    for context in (build_template_context(SWARM_TASK, NODE), build_template_context(COMPOSE_TASK, NODE, {"env": str})):
        with pytest.raises(InvalidArgument):
            context.expand("{{ .Name }}")


def test_labels_identify_the_container_without_handing_it_to_docker_compose() -> None:
    assert compose_labels(SWARM_TASK) == {}
    assert compose_labels(COMPOSE_TASK) == {
        "com.docker.compose.project": "shop",
        "com.docker.compose.service": "web",
        "com.docker.compose.container-number": "3",
        "com.docker.compose.oneoff": "False",
    }


def test_one_off_is_labeled_with_its_service() -> None:
    annotations = {**LABELS, ONE_OFF_LABEL: ATTACHED, SERVICE_KEY_LABEL: "web"}
    labels = compose_labels(replace(COMPOSE_TASK, name="shop_web-run-1.3.t1", service_annotations=annotations))
    assert labels["com.docker.compose.service"] == "web"
    assert labels["com.docker.compose.oneoff"] == "True"
