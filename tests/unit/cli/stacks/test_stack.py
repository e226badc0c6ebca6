"""Tests `shoal up` and related commands without a cluster: project discovery, plan output and waiting for services."""

import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.find import ComposeProject, ComposeProjectOptions, load_compose_project
from cli.service.health import ServiceHealth
from cli.show.status_area import StatusLines
from cli.stack.build import images
from cli.stack.commit.plan import format_deploy_plan
from cli.stack.commit.request import validate_project
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.watch import monitor
from cli.stack.watch.addresses import print_service_addresses, service_addresses
from cli.stack.watch.monitor import DeploymentMonitor
from common.compose.labels import STACK_LABEL
from common.composefile.dotenv import read_dotenv
from common.composefile.load import MergedComposeFiles
from common.errors import InvalidArgument
from common.model.stack import DEPLOYING, STABLE
from common.text.update_failure import format_update_failure
from tests.unit.cli.fake import fake_daemon, json_response


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("A=1\n# no\n\nexport B = two words # said\n", {"A": "1", "B": "two words"}),
        ("A='$X # kept'\nB=\"a\\nb $X\"\nC=$X${A:-}", {"A": "$X # kept", "B": "a\nb shell", "C": "shell$X # kept"}),
        ('A="first\nsecond"\nB=', {"A": "first\nsecond", "B": ""}),
        ("X\nNOWHERE\n", {"X": "shell"}),
        ("A=a#b\nB=pa$%5", {"A": "a#b", "B": "pa$%5"}),
        ('A: 1\nB.c-d[0] =2\nexport\tC="3"# said\n', {"A": "1", "B.c-d[0]": "2", "C": "3"}),
        (r"""A="x\$B \"q\" \0101\z" B='it\'s \n' C=\$X""", {"A": 'x$B "q" A\\z', "B": r"it's \n", "C": r"\shell"}),
    ],
)
def test_dotenv_file_is_parsed(tmp_path: Path, text: str, expected: dict[str, str]) -> None:
    (tmp_path / ".env").write_text(text)
    assert read_dotenv(str(tmp_path / ".env"), {"X": "shell"}) == expected


@pytest.mark.parametrize(
    ("invalid_line", "message"),
    [
        ("no variable", "expected NAME=VALUE"),
        ("=1", "expected NAME=VALUE"),
        ("MY B=1", "variable name 'MY B' contains a space"),
        ("B='never ends\n\n", "unbalanced quotes in the value: close the quote"),
        ('B="x"y"', "unbalanced quotes in the value"),
    ],
)
def test_invalid_dotenv_line_is_reported_with_line_number(tmp_path: Path, invalid_line: str, message: str) -> None:
    (tmp_path / ".env").write_text(f"A=1\n{invalid_line}\n")
    with pytest.raises(InvalidArgument, match=rf"\.env, line 2: {message}"):
        read_dotenv(str(tmp_path / ".env"), {})


def test_unescaped_dollar_in_dotenv_value_warns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "compose.yaml").write_text("services: {a: {image: x}}")
    (tmp_path / ".env").write_text("A=1\nPASSWORD=pa$word\n")
    monkeypatch.chdir(tmp_path)
    load_compose_project(ComposeProjectOptions(), {})
    assert (
        capsys.readouterr().err
        == f"{tmp_path}/.env, line 2: variable word is not set, defaulting to an empty string (use $$ for a literal $)\n"
    )


def test_project_files_name_and_profiles_are_discovered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = tmp_path / "My Shop!"
    (directory / "deep" / "er").mkdir(parents=True)
    (directory / "compose.yaml").write_text("services: {a: {image: '${IMAGE}'}, b: {image: b, profiles: [p]}}")
    (directory / "compose.override.yaml").write_text("services: {a: {hostname: over$}}")
    (directory / ".env").write_text("IMAGE=file\nOTHER=file\n")
    monkeypatch.chdir(directory / "deep" / "er")
    project = load_compose_project(ComposeProjectOptions(), {})
    assert (project.name, project.compose["services"]) == ("myshop", {"a": {"image": "file", "hostname": "over$"}})
    project = load_compose_project(ComposeProjectOptions(profiles=["p"], name="other"), {"IMAGE": "shell"})
    assert (project.name, [*project.compose["services"]]) == ("other", ["a", "b"])
    assert project.compose["services"]["a"]["image"] == "shell"
    assert (
        load_compose_project(ComposeProjectOptions(), {"COMPOSE_PROJECT_NAME": "env", "COMPOSE_PROFILES": "p"}).name
        == "env"
    )
    (directory / "compose.yaml").write_text("name: own\nservices: {a: {image: x}}")
    assert load_compose_project(ComposeProjectOptions(), {}).name == "own"


def test_missing_compose_file_exits_with_14_like_docker_compose(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(CliError) as caught:
        load_compose_project(ComposeProjectOptions(), {})
    assert caught.value.exit_code == 14


def test_plan_is_formatted_as_readable_diff() -> None:
    digest = "web:1@sha256:" + "a" * 64
    steps = [
        {"Kind": "service", "Name": "shop_web", "Action": "update", "Restarts": 1, "Why": ["image"],
         "Fields": [{"Name": "image", "Old": "web:1", "New": digest}, {"Name": "environment.A", "Old": "1"}]},
        {"Kind": "service", "Name": "shop_new", "Action": "create", "Trouble": "no suitable node",
         "Fields": [{"Name": "image", "New": "new"}, {"Name": "command", "New": "x"}], "Shown": [{"Name": "image", "New": "new"}]},
        {"Kind": "service", "Name": "shop_ports", "Action": "create", "Shown": [{"Name": "ports", "New": "80:80"}]},
        {"Kind": "service", "Name": "shop_init", "Action": "keep", "Restarts": 2},
        {"Kind": "service", "Name": "shop_same", "Action": "keep"},
        {"Kind": "secret", "Name": "shop_old", "Action": "remove"},
    ]  # fmt: skip
    assert format_deploy_plan({"Name": "shop", "Steps": steps}) == [
        "- secret shop_old",
        "~ service shop_web",
        "    image          web:1 → web:1@aaaaaaaaaaaa",
        "    environment.A  1 → none",
        "    1 task will restart: image",
        "+ service shop_new",
        "    image  new",
        "    no suitable node",
        "+ service shop_ports",
        "    ports  80:80",
        "> service shop_init",
        "    2 tasks exited and will run again",
        "2 to create, 1 to change, 1 to remove, 1 to run again; 1 running task will restart",
    ]
    assert format_deploy_plan({"Name": "shop", "Steps": steps[4:5]}) == ["No changes: stack shop is up to date"]


def test_health_text_shows_progress_and_reason() -> None:
    assert (
        ServiceHealth("troubled", "no suitable node", desired=2, ready=1, completed=0).summary
        == "1/2 running: no suitable node"
    )
    assert ServiceHealth("well", "", desired=2, ready=2, completed=2).summary == "2/2 complete"
    updating = ServiceHealth("changing", "", desired=3, ready=1, completed=0, outdated=3)
    assert updating.summary == "3/3 running, 1 updated"


def test_service_has_not_ended_while_tasks_run_or_restart() -> None:
    assert ServiceHealth("failed", "exit 3", desired=1, ready=0, completed=0, running=0).has_ended
    assert not ServiceHealth("failed", "unhealthy", desired=1, ready=0, completed=0, running=1).has_ended
    assert not ServiceHealth("failing", "exit 3", desired=1, ready=0, completed=0, running=0).has_ended


@pytest.mark.parametrize(("action", "failure"), [("update", "exit 1 (update rolled back)"), ("keep", "")])
def test_rollback_is_a_failure_only_for_services_the_deploy_updated(action: str, failure: str) -> None:
    update = {"State": "rollback_completed", "Message": format_update_failure("update rolled back", "t1", "exit 1")}
    health = {"State": "well", "Why": "", "Wanted": 1, "Ready": 1, "Done": 0, "Running": 1}
    client: Any = SimpleNamespace(
        clock=time, get=lambda *_, **__: [{"Spec": {"Name": "shop_web"}, "UpdateStatus": update, "Health": health}]
    )
    plan = {"Name": "shop", "Steps": [{"Kind": "service", "Name": "shop_web", "Action": action}]}
    assert DeploymentMonitor(client, plan).poll_health()["web"].failure_reason == failure


def test_wait_requires_new_tasks_to_stay_up(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The stability period is the same as for `service create`. Without a terminal, only the outcome is printed."""
    now, exited = [0.0], [False]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", lambda _: now.__setitem__(0, now[0] + 1))
    monkeypatch.setattr(monitor.StackWatch, "wait_for_change", lambda *_: None)

    def list_services(*_: object, **__: object) -> list[dict[str, Any]]:
        state, reason = ("failed", "exit 3") if exited[0] and now[0] > 24 else ("well", "")
        state, reason = ("changing", "pulling image") if now[0] < 21 else (state, reason)
        health = {"State": state, "Why": reason, "Wanted": 1, "Ready": int(state == "well"), "Done": 0, "Running": 0}
        return [{"Spec": {"Name": "shop_web"}, "Health": health}]

    client: Any = SimpleNamespace(clock=time, get=list_services)
    plan = {"Name": "shop", "Steps": [{"Kind": "service", "Name": "shop_web", "Action": "create"}]}
    assert DeploymentMonitor(client, plan).wait_until_converged(StatusLines(["web"], live=False))
    assert now[0] == 26
    assert capsys.readouterr().err.splitlines() == ["web  1/1 running"]
    now[0], exited[0] = 21, True
    with pytest.raises(CliError, match=r"^service web: exit 3$"):
        DeploymentMonitor(client, plan).wait_until_converged(StatusLines(["web"], live=False), strict=True)
    assert "exit 3" not in capsys.readouterr().err, "the failure must be reported only once"


@pytest.mark.parametrize(
    ("state", "reason", "seconds", "error"),
    [
        ("changing", "pulling image", 20, ""),
        ("failing", "exec: not found", 0, "service web: exec: not found"),
        ("troubled", "no suitable node", 30, "could not start for 30s:\nservice web: no suitable node"),
    ],
)
def test_detached_up_returns_once_containers_have_started(
    monkeypatch: pytest.MonkeyPatch, state: str, reason: str, seconds: int, error: str
) -> None:
    """The command waits for a slow image pull, and fails if a task stays unschedulable."""
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", lambda _: now.__setitem__(0, now[0] + 1))
    monkeypatch.setattr(monitor.StackWatch, "wait_for_change", lambda *_: None)

    def list_services(*_: object, **__: object) -> list[dict[str, Any]]:
        health = {
            "State": state,
            "Why": reason,
            "Wanted": 1,
            "Ready": 0,
            "Done": 0,
            "Running": 0,
            "Started": state == "changing" and now[0] >= 20,
        }
        return [{"Spec": {"Name": "shop_web"}, "Health": health}]

    plan = {"Name": "shop", "Steps": [{"Kind": "service", "Name": "shop_web", "Action": "create"}]}
    watch = DeploymentMonitor(SimpleNamespace(clock=time, get=list_services), plan)  # type: ignore[arg-type]
    with pytest.raises(CliError, match=error) if error else nullcontext():
        watch.wait_until_started(StatusLines(["web"], live=False))
    assert now[0] == seconds


@pytest.mark.parametrize("required", [True, False])
def test_detached_up_fails_only_if_a_failed_dependency_is_required(
    required: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    counts = {"Wanted": 1, "Ready": 0, "Done": 0}
    blocked = {"State": "troubled", "Why": "waiting for migrate: exit 1", "Started": False, "DependencyFailed": True}
    states = {
        "shop_migrate": {"State": "failed", "Why": "exit 1"},
        "shop_web": blocked if required else {"State": "changing", "Why": ""},
    }
    services = [{"Spec": {"Name": name}, "Health": counts | health} for name, health in states.items()]
    client: Any = SimpleNamespace(clock=time, get=lambda *_, **__: services)
    steps = [{"Kind": "service", "Name": name, "Action": "create"} for name in states]
    monitor = DeploymentMonitor(client, {"Name": "shop", "Steps": steps})
    if required:
        with pytest.raises(CliError, match="service web: waiting for migrate: exit 1"):
            monitor.wait_until_started(StatusLines(()))
    else:
        monitor.wait_until_started(StatusLines(()))
        assert "WARNING: service migrate has failed: exit 1" in capsys.readouterr().err


@pytest.mark.parametrize("has_stayed_up", [True, False])
def test_wait_ends_if_a_service_keeps_exiting_with_zero(has_stayed_up: bool) -> None:
    counts = {"Wanted": 1, "Ready": 0, "Done": 0}
    health = {"State": "changing", "Why": "it keeps exiting with 0", "Cause": "keeps_completing", **counts}
    progress = {"State": STABLE if has_stayed_up else DEPLOYING}
    services = [{"Spec": {"Name": "shop_setup"}, "Health": health, "Progress": progress}]
    client: Any = SimpleNamespace(clock=time, get=lambda *_, **__: services)
    step = {"Kind": "service", "Name": "shop_setup", "Key": "services.setup", "Action": "create"}
    watch = DeploymentMonitor(client, {"Name": "shop", "Steps": [step]})

    watch.wait_until_started(StatusLines(()))
    with nullcontext() if has_stayed_up else pytest.raises(CliError, match=r"^service setup: it keeps exiting with 0$"):
        assert watch.wait_until_converged(StatusLines(["setup"], live=False), timeout=1e-9, strict=True)


def test_up_does_not_wait_for_the_approval_of_a_dependency(capsys: pytest.CaptureFixture[str]) -> None:
    health = {
        "State": "changing",
        "Why": "approve db",
        "Wanted": 1,
        "Ready": 0,
        "Done": 0,
        "Started": False,
        "Unapproved": True,
    }
    client: Any = SimpleNamespace(clock=time, get=lambda *_, **__: [{"Spec": {"Name": "shop_web"}, "Health": health}])
    plan = {"Name": "shop", "Steps": [{"Kind": "service", "Name": "shop_web", "Action": "create"}]}
    watch = DeploymentMonitor(client, plan)
    assert watch.wait_until_converged(StatusLines(["web"], live=False), timeout=0.01, strict=True)
    DeploymentMonitor(client, plan).wait_until_started(StatusLines(["web"], live=False))
    assert "".join(capsys.readouterr()).count("approve db") == 2


@pytest.mark.parametrize(("published", "expected"), [([8081], "web  http://localhost:8081\n"), ([], "")])
def test_addresses_wait_until_changed_ports_are_allocated(
    published: list[int], expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def ports(numbers: list[int]) -> dict[str, Any]:
        port = {"Protocol": "tcp", "PublishMode": "ingress", "TargetPort": 80}
        return {"Ports": [{**port, "PublishedPort": number} for number in numbers]}

    def service(allocated: list[int]) -> dict[str, Any]:
        spec = {"Name": "shop_web", "Labels": {STACK_LABEL: "shop"}, "EndpointSpec": ports(published)}
        return {"ID": "web", "Spec": spec, "Endpoint": {"Spec": ports(allocated), **ports(allocated)}}

    client = SimpleNamespace(
        host="localhost",
        clock=SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: None),
        prefetch=lambda _: nullcontext(),
        get=lambda path, **_: [service(published)] if path == "/services" else {"Warnings": []},
    )
    node: Any = SimpleNamespace(is_only_node=True, client=client)

    print_service_addresses(node, "shop", ["web"], listed=[service([8080])])

    assert capsys.readouterr().err == expected


def test_service_addresses_include_routes_and_published_ports() -> None:
    def port(target: int, published: int, **fields: str) -> dict[str, Any]:
        return {"Protocol": "tcp", "PublishMode": "ingress", "TargetPort": target, "PublishedPort": published, **fields}

    ports = [port(5432, 5432), port(80, 8080), port(443, 443), port(53, 53, Protocol="udp")]
    host_port = port(3000, 3000, PublishMode="host", HostIP="127.0.0.1")
    urls = ["https://web.shop.localhost", "https://shop.example.com/api"]
    service = {"ID": "web", "Endpoint": {"Ports": [*ports, host_port]}, "URLs": urls}
    single_node: Any = SimpleNamespace(is_only_node=True, client=SimpleNamespace(host="localhost"))
    assert [*service_addresses(single_node, service)] == [
        *urls,
        *(
            "localhost:53/udp",
            "https://localhost:443",
            "http://localhost:3000",
            "localhost:5432",
            "http://localhost:8080",
        ),
    ]
    responses = {"/tasks": [{"NodeID": "n2"}], "/nodes/n2": {"Description": {"Hostname": "node2"}}}
    client = SimpleNamespace(host="10.0.0.1", get=lambda path, **_: responses[path])
    cluster_node: Any = SimpleNamespace(is_only_node=False, client=client)
    addresses = [*service_addresses(cluster_node, service)]
    assert (addresses[0], *addresses[2:4]) == (
        urls[1],
        "https://10.0.0.1:443",
        "127.0.0.1:3000 on node2",
    )


READY_WITHOUT_PINS = {
    "GET /shoal/v1/cluster/web/ready": json_response({}),
    "GET /shoal/v1/cluster/pins": json_response({"Warnings": []}),
}


def test_urls_are_printed_after_proxies_are_ready(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    spec = {"Name": "shop_web", "Labels": {"com.docker.stack.namespace": "shop"}}
    responses = {"GET /services": json_response([{"Spec": spec, "URLs": ["https://shop.example.com"]}])}
    with fake_daemon(tmp_path, responses | READY_WITHOUT_PINS) as daemon:
        client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")))
        print_service_addresses(DeployTargetNode(client), "shop", ["web"])
    assert "GET /shoal/v1/cluster/web/ready" in daemon.lines
    assert capsys.readouterr().err == "web  https://shop.example.com\n"


@pytest.mark.parametrize(("nodes", "expected"), [(1, ""), (3, "agent  host network on node2\n")])
def test_node_of_a_service_with_the_host_network_is_named_on_a_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], nodes: int, expected: str
) -> None:
    labels = {"com.docker.stack.namespace": "shop"}
    services = [{"ID": key, "Spec": {"Name": f"shop_{key}", "Labels": labels}} for key in ("agent", "web")]
    responses = {
        "GET /services": json_response(services),
        "GET /info": json_response({"Swarm": {"Nodes": nodes}}),
        "GET /tasks": json_response([{"NodeID": "n2"}]),
        "GET /nodes/n2": json_response({"Description": {"Hostname": "node2"}}),
        **READY_WITHOUT_PINS,
    }
    with fake_daemon(tmp_path, responses) as daemon:
        client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")))
        print_service_addresses(DeployTargetNode(client), "shop", ["agent", "web"], host_network_users=["agent"])
    assert capsys.readouterr().err == expected


def test_services_that_share_a_build_are_built_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "Dockerfile").write_text("FROM x")
    shared = {"context": str(tmp_path), "args": {"A": "1"}}
    services = {name: {"build": {**shared}} for name in "ab"} | {
        name: {"build": shared, "image": "same"} for name in "cd"
    }
    services["e"] = {"build": {**shared, "args": {"A": "2"}}}
    calls: list[tuple[str, ...]] = []
    client: Any = SimpleNamespace(clock=time, post=lambda path, **to: calls.append(("tag", path, to["repo"])))
    monkeypatch.setattr(images, "validate_project", lambda *_: {})
    monkeypatch.setattr(
        images._ProjectBuilder,
        "_build",
        lambda _, name, build, image, scope: calls.append(("build", image)) or f"id-{image[-8]}",
    )
    monkeypatch.setattr(
        images, "_push_image", lambda _, image, *__: calls.append(("push", image)) or (image, "sha256:1")
    )
    node: Any = SimpleNamespace(
        confines_images=False, is_development=False, client=client, registry="r:5000", is_only_node=True
    )
    node.fetch_build_platforms = lambda *_: {"Nodes": [], "Services": {}}
    project = ComposeProject("s", MergedComposeFiles({"services": services, "secrets": {}, "configs": {}}, ""), [])
    built = images.build_project_images(node, project, StatusLines(()))
    assert {name: image for name, (image, _) in built.items()} == {
        **{name: f"r:5000/s-{name}:latest" for name in "abe"},
        **dict.fromkeys("cd", "r:5000/same:latest"),
    }
    assert [call[1] for call in calls if call[0] == "build"] == ["r:5000/s-a:latest", "r:5000/s-e:latest"]
    assert [call[1] for call in calls if call[0] == "push"] == [
        *("r:5000/s-a:latest", "r:5000/s-b:latest", "r:5000/same:latest", "r:5000/s-e:latest")
    ]


def test_wait_fails_if_service_is_removed() -> None:
    plan = {"Name": "shop", "Steps": [{"Kind": "service", "Name": "shop_web", "Action": "create"}]}
    client: Any = SimpleNamespace(clock=time, get=lambda *_, **__: [])
    with pytest.raises(CliError, match="service web: removed during the deployment"):
        DeploymentMonitor(client, plan).wait_until_converged(StatusLines(()), strict=True)


def test_deploy_to_a_daemon_without_the_stack_api_is_refused(tmp_path: Path) -> None:
    info = {"Name": "one", "Swarm": {"NodeID": "n1", "Nodes": 2}, "RegistryConfig": {"Own": "localhost:5000"}}
    responses = {"/info": info}
    compose = MergedComposeFiles(
        {"services": {"web": {"image": "busybox"}}, "volumes": {}, "secrets": {}, "configs": {}}, ""
    )
    with fake_daemon(tmp_path, {f"GET {path}": json_response(body) for path, body in responses.items()}) as daemon:
        node = DeployTargetNode(DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://"))))
        assert daemon.lines == []
        assert (node.registry, node.is_only_node) == ("localhost:5000", False)
        project = ComposeProject("shop", compose, ["web"])
        with pytest.raises(CliError, match="this command is not supported: the daemon is not a Shoal daemon"):
            validate_project(node, project, {})
    assert [line.partition("?")[0] for line in daemon.lines] == [
        *(f"GET {path}" for path in responses),
        "POST /shoal/v1/cluster/stacks/shop",
    ]
