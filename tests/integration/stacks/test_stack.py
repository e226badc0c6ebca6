"""Tests `stack deploy` of a compose file with the Docker CLI and the Shoal CLI."""

from pathlib import Path

import pytest

from tests.harness.docker_version import requires_docker_23
from tests.harness.services import IMAGE, Services
from tests.harness.wait import until

COMPOSE = """
services:
  web:
    image: busybox:latest
    command: ["sh", "-c", "mkdir /www; cat /run/secrets/greeting /etc/extra >/www/index.html; exec httpd -f -p 80 -h /www"]
    ports: ["8090:80"]
    networks: [inner]
    secrets: [greeting]
    configs: [{source: extra, target: /etc/extra}]
    environment: {LEVEL: "${LEVEL}"}
    stop_signal: SIGKILL
    restart: always
    deploy:
      replicas: 2
      update_config: {order: start-first, monitor: 100ms}
      resources: {limits: {memory: 64M}}
  worker:
    image: busybox:latest
    command: sleep 100000
    stop_signal: SIGKILL
    restart: always
    networks: [inner]
    volumes: ["data:/data"]
    deploy: {mode: global, labels: {role: worker}}
networks:
  inner: {driver: overlay}
volumes:
  data: {}
secrets:
  greeting: {file: ./greeting}
configs:
  extra: {file: ./extra}
"""


def run_shoal(services: Services, *args: str) -> str:
    result = services.daemon.shoal(*args)
    assert result.returncode == 0, result.stderr
    return result.stdout


NON_SWARM_OPTIONS_COMPOSE = """
services:
  kept:
    image: busybox:latest
    command: sleep 100000
    stop_signal: SIGKILL
    shm_size: 8m
    mac_address: 02-00-00-00-00-0A
    devices: ["/dev/null:/dev/nothing"]
    security_opt: ["no-new-privileges:true"]
    tmpfs: "/cache:size=1m,mode=1700"
    volumes: [volume1]
    networks: {inner: {ipv4_address: 10.99.0.9}}
  outside:
    image: busybox:latest
    command: sleep 100000
    stop_signal: SIGKILL
    privileged: true
    networks: [outside]
    deploy: {placement: {preferences: [{spread: node.id}]}}
  init:
    image: busybox:latest
    command: sh -c "sleep 0.5; date >/shared/done"
    volumes: ["shared:/shared"]
  web:
    image: busybox:latest
    command: sh -c "cat /shared/done /tools/bin/busybox >/dev/null && exec httpd -f -p 80"
    stop_signal: SIGKILL
    container_name: shop-web
    links: ["kept:store"]
    networks: [inner]
    ports: ["127.0.0.1:8091:80"]
    volumes: ["shared:/shared", {type: image, source: "busybox:latest", target: /tools}]
    depends_on: {init: {condition: service_completed_successfully}, kept: {condition: service_started}}
    post_start: [{command: touch /ready}]
volumes: {shared: {}}
networks:
  inner: {ipam: {config: [{subnet: 10.99.0.0/24}]}}
  outside: {external: true, name: host}
"""


def test_stack_applies_compose_options_that_swarm_ignores(services: Services, tmp_path: Path) -> None:
    (tmp_path / "stack.yml").write_text(NON_SWARM_OPTIONS_COMPOSE)
    run_shoal(services, "stack", "deploy", "--resolve-image", "never", "-c", f"{tmp_path}/stack.yml", "shop")
    [kept_task] = services.until_running("shop_kept", 1)
    [outside_task] = services.until_running("shop_outside", 1)
    mounts = services.exec(kept_task, "cat", "/proc/mounts")
    assert "/volume1" in mounts
    assert "size=8192k" in next(line for line in mounts.splitlines() if " /dev/shm " in line)
    cache = next(line for line in mounts.splitlines() if " /cache " in line)
    assert ("size=1024k" in cache, "mode=1700" in cache) == (True, True)
    assert services.exec(kept_task, "stat", "-c", "%F", "/dev/nothing").strip() == "character special file"
    assert "NoNewPrivs:\t1" in services.exec(kept_task, "cat", "/proc/self/status")
    assert "10.99.0.9/24" in services.exec(kept_task, "ip", "-o", "addr")
    assert "02:00:00:00:00:0a" in services.exec(kept_task, "cat", "/sys/class/net/eth0/address")
    command = ("readlink", "/proc/self/ns/net")
    assert services.exec(outside_task, *command) == services.daemon.docker(
        "run", "--rm", "--network", "host", IMAGE, *command
    )
    [web] = services.until_running("shop_web", 1)
    assert [task["Status"]["State"] for task in services.tasks("shop_web")] == ["running"], (
        "the task did not start before its dependency completed"
    )
    assert services.resolve(web, "store") == services.resolve(web, "kept") != set()
    until(lambda: "404" in services.fetch(8091), "the published port responds")
    assert services.daemon.docker("exec", "shop-web", "ls", "/ready") == "/ready\n"
    services.daemon.docker("stack", "rm", "shop")
    until(
        lambda: not services.containers("shop_init", all=True) + services.containers("shop_web", all=True),
        "the stack's containers are removed",
    )
    services.daemon.docker("volume", "rm", "shop_shared")
    until(lambda: "shop_inner" not in services.daemon.docker("network", "ls"), "the stack's network is removed")


@requires_docker_23
def test_a_stack_is_deployed_changed_and_removed(
    services: Services, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Docker CLI and the Shoal CLI take turns, and neither detects changes in what the other deployed."""
    (tmp_path / "stack.yml").write_text(COMPOSE)
    (tmp_path / "greeting").write_text("hello ")
    (tmp_path / "extra").write_text("from the stack")
    monkeypatch.setenv("SHOAL_SERVICE_MONITOR", "0.5")
    monkeypatch.setenv("LEVEL", "1")
    file, project = ("-c", f"{tmp_path}/stack.yml", "shop"), ("-p", "shop", "-f", f"{tmp_path}/stack.yml")
    docker_deploy = ("stack", "deploy", "--detach=true", "--resolve-image", "never", "--prune", *file)
    services.daemon.docker(*docker_deploy)
    services.until_running("shop_web", 2)
    [worker] = services.until_running("shop_worker", 1)
    until(lambda: services.fetch(8090) == "hello from the stack", "the stack's page is served")
    tasks = {task["ID"] for name in ("shop_web", "shop_worker") for task in services.tasks(name)}
    assert run_shoal(services, "plan", *project).startswith("No changes")
    output = run_shoal(services, "stack", "deploy", *file)
    assert f"Updating service shop_worker (id: {worker['ServiceID']})" in output
    run_shoal(services, "up", "--wait", *project)
    assert run_shoal(services, "stack", "history", "shop").count("root@") == 2, (
        "`stack deploy` and `up` interpret the file differently"
    )
    services.daemon.docker(*docker_deploy)
    [vip] = services.resolve(worker, "web")
    assert services.exec(worker, "wget", "-qO-", f"http://{vip}/") == "hello from the stack"
    services.exec(worker, "sh", "-c", "echo kept >/data/file")
    for name in ("shop_web", "shop_worker"):
        assert "UpdateStatus" not in services.inspect(name)
        assert {task["ID"] for task in services.tasks(name)} <= tasks
    monkeypatch.setenv("LEVEL", "2")
    services.daemon.docker(*docker_deploy)
    services.until_running("shop_web", 2, lambda task: services.environment(task) == ["LEVEL=2"])
    (tmp_path / "extra").write_text("again")
    assert "converged" in run_shoal(services, "stack", "deploy", "--detach=false", *file)
    until(lambda: services.fetch(8090) == "hello again", "its new page is served")
    assert [task["ID"] for task in services.running("shop_worker")] == [worker["ID"]]
    assert "shop" in services.daemon.docker("stack", "ls")
    assert services.daemon.docker("stack", "ps", "--format", "{{.Name}}", "shop").count("shop_web") >= 2
    assert run_shoal(services, "stack", "ls", "--format", "{{.Name}} {{.Services}}") == "shop 2\n"
    assert "shop_web.1" in run_shoal(services, "stack", "ps", "shop")
    assert "2/2" in run_shoal(services, "stack", "services", "shop")
    services.daemon.docker("network", "create", "--label", "com.docker.stack.namespace=shop", "shop_local")
    assert "Removing network shop_local" in run_shoal(services, "stack", "rm", "shop")
    assert run_shoal(services, "stack", "ls", "--format", "{{.Name}}") == ""
    until(lambda: not services.containers("shop_web", all=True), "the stack's containers are removed")
    until(
        lambda: not any("shop" in services.daemon.docker(kind, "ls") for kind in ("secret", "config", "network")),
        "all objects of the stack are removed",
    )
    services.daemon.docker("volume", "rm", "shop_data")
