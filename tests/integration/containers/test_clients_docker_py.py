"""Exercises the Engine API with docker-py."""

import gc
import io
import tarfile
import threading
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import docker
import pytest
from docker.types import IPAMConfig, IPAMPool, Mount, Resources, RestartPolicy, ServiceMode, UpdateConfig

from tests.harness.daemon import Daemon
from tests.harness.images import archive, layer
from tests.harness.wait import until

pytestmark = [
    # docker-py leaves the connections of its streams to the garbage collector.
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.usefixtures("no_leftovers"),
]
TICKING = ["sh", "-c", "i=0; while :; do i=$((i+1)); echo tick $i; sleep 0.05; done"]
SLEEP = ["sleep", "100000"]


@pytest.fixture(scope="module")
def py(shoald: Daemon) -> Iterator[docker.DockerClient]:
    client = docker.DockerClient(base_url=shoald.url, timeout=60)
    yield client
    client.close()


@pytest.fixture(autouse=True)
def collect_garbage() -> Iterator[None]:
    """Collect garbage after each test, so that unclosed connections do not fail tests in later modules."""
    yield
    gc.collect()


def test_docker_py_runs_containers(py: docker.DockerClient) -> None:
    assert py.containers.run("busybox", ["echo", "hello"], remove=True) == b"hello\n"
    with pytest.raises(docker.errors.ContainerError) as failure:
        py.containers.run("busybox", ["sh", "-c", "echo oh >&2; exit 3"], remove=True)
    assert (failure.value.exit_status, failure.value.stderr) == (3, b"oh\n")
    with pytest.raises(docker.errors.ImageNotFound):
        py.api.create_container("nope")
    container = py.containers.run(
        "busybox", TICKING, detach=True, name="py", labels={"k": "v"}, environment={"A": "b"}, mem_limit="64m",
        ports={"80/tcp": None}, restart_policy={"Name": "on-failure", "MaximumRetryCount": 2}, tmpfs={"/t": "size=1m"},
        healthcheck={"test": ["CMD", "true"], "interval": 10**9},
    )  # fmt: skip
    assert container.labels == {"k": "v"}
    assert py.containers.list(filters={"label": "k=v"}) == [container]
    with closing(container.logs(stream=True, follow=True)) as lines:
        assert next(lines) == b"tick 1\n"
    assert container.exec_run(["sh", "-c", "echo $A; exit 4"]) == (4, b"b\n")
    assert container.exec_run(["sh", "-c", "echo o; echo e >&2"], demux=True).output == (b"o\n", b"e\n")
    assert container.stats(stream=False)["memory_stats"]["limit"] == 64 << 20
    assert container.put_archive("/tmp", layer({"x": b"data"}))
    chunks, stat = container.get_archive("/tmp/x")
    with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as tar:
        assert tar.extractfile("x").read() == b"data"  # type: ignore[union-attr]
    assert (stat["name"], stat["size"]) == ("x", 4)
    assert {"Path": "/tmp/x", "Kind": 1} in container.diff()
    assert any("tick" in " ".join(row) for row in container.top()["Processes"])
    container.pause()
    container.reload()
    assert container.status == "paused"
    container.unpause()
    container.update(mem_limit="96m", memswap_limit="96m")
    container.rename("py2")
    until(lambda: container.reload() or container.health == "healthy", "the container is healthy")
    assert container.ports["80/tcp"][0]["HostPort"]
    container.stop(timeout=0)
    assert container.wait()["StatusCode"] == 137
    container.start()
    container.kill()
    assert container.wait(condition="not-running")["StatusCode"] == 137
    image = container.commit("made", tag="1", changes=["ENV X=y"])
    assert "X=y" in image.attrs["Config"]["Env"]
    assert b"".join(container.export())
    container.remove(v=True)
    py.images.remove("made:1")
    assert py.containers.prune()["SpaceReclaimed"] == 0
    with pytest.raises(docker.errors.NotFound):
        container.reload()


def test_docker_py_low_level_api(py: docker.DockerClient) -> None:
    options = py.api.create_host_config(init=True, volume_driver="nfs")  # no volume uses the driver
    created = py.api.create_container("busybox", SLEEP, runtime="runc", host_config=options)
    assert created["Warnings"] == []
    host = py.api.inspect_container(created)["HostConfig"]
    assert (host["Runtime"], host["VolumeDriver"]) == ("runc", "nfs")
    py.api.start(created["Id"])
    execution = py.api.exec_create(created["Id"], "sh -c 'echo out'", tty=True)
    assert py.api.exec_start(execution["Id"]) == b"out\r\n"
    assert py.api.inspect_container(created["Id"])["State"]["Running"]
    py.api.remove_container(created["Id"], force=True)
    container = py.containers.run("busybox", ["true"], detach=True)
    assert container.wait() == {"StatusCode": 0}
    container.remove()


def test_docker_py_attaches(py: docker.DockerClient) -> None:
    container = py.containers.create("busybox", ["cat"], stdin_open=True)
    socket = container.attach_socket(params={"stdin": 1, "stdout": 1, "stream": 1})
    container.start()
    socket._sock.sendall(b"hello\n")
    assert socket.read(8 + 6)[8:] == b"hello\n"
    socket.close()
    with closing(container.attach(stream=True, logs=True)) as stream:
        assert next(stream) == b"hello\n"
    container.remove(force=True)


def test_docker_py_follows_events(py: docker.DockerClient) -> None:
    stream = py.events(decode=True, filters={"type": "volume"})
    events: list[dict[str, Any]] = []
    reader = threading.Thread(target=lambda: events.append(next(stream)))
    reader.start()
    until(lambda: py.info()["NEventsListener"] >= 1, "the event listener is connected")
    py.volumes.create("evented").remove()
    reader.join(10)
    stream.close()
    assert (events[0]["Action"], events[0]["Actor"]["ID"]) == ("create", "evented")


def test_docker_py_images(py: docker.DockerClient) -> None:
    (image,) = py.images.load(archive([layer({"only": b"x"})], ["small:1"]))
    assert image.tags == ["small:1"]
    assert image.tag("small", "2")
    assert {tag for entry in py.images.list("small") for tag in entry.tags} == {"small:1", "small:2"}
    assert image.history()[0]["CreatedBy"] == "layer 0"
    assert b"".join(image.save(named=True)).count(b"small:1")
    py.images.remove("small:1")
    py.images.remove(image.id, force=True)
    assert py.images.list("small") == []
    with pytest.raises(docker.errors.ImageNotFound):
        py.images.get("small:1")
    assert py.images.prune()["SpaceReclaimed"] >= 0
    with pytest.raises(docker.errors.APIError, match="is unreachable"):
        py.images.pull("localhost:9/nope")


def test_docker_py_volumes_and_networks(py: docker.DockerClient) -> None:
    volume = py.volumes.create(
        "pv", driver="local", labels={"a": "b"}, driver_opts={"type": "tmpfs", "device": "tmpfs"}
    )
    assert py.volumes.list(filters={"label": "a"}) == [volume]
    py.containers.run("busybox", ["touch", "/v/x"], mounts=[Mount("/v", "pv")], remove=True)
    volume.remove()
    ipam = IPAMConfig(pool_configs=[IPAMPool(subnet="172.30.9.0/24", gateway="172.30.9.1")])
    network = py.networks.create("pn", driver="bridge", ipam=ipam, labels={"a": "b"}, check_duplicate=True)
    assert b"172.30.9." in py.containers.run("busybox", ["hostname", "-i"], network="pn", remove=True)
    container = py.containers.run("busybox", SLEEP, detach=True)
    network.connect(container, aliases=["alias"], ipv4_address="172.30.9.9")
    network.reload()
    assert network.containers == [container]
    container.reload()
    assert container.attrs["NetworkSettings"]["Networks"]["pn"]["IPAddress"] == "172.30.9.9"
    network.disconnect(container)
    network.remove()
    container.remove(force=True)
    assert py.networks.list(names=["pn"]) == []
    assert not py.networks.prune()["NetworksDeleted"]
    assert not py.volumes.prune()["VolumesDeleted"]


def test_docker_py_gets_docker_error_for_unknown_log_driver(py: docker.DockerClient) -> None:
    with pytest.raises(docker.errors.APIError) as failure:
        py.containers.create("busybox", log_config={"Type": "nope"})
    assert failure.value.explanation == "logger: no log driver named 'nope' is registered"


def test_docker_py_ipv6_subnet_enables_ipv6(py: docker.DockerClient) -> None:
    network = py.networks.create("six", ipam=IPAMConfig(pool_configs=[IPAMPool(subnet="fd01:389::/64")]))
    endpoint = py.api.create_endpoint_config(ipv6_address="fd01:389::f00d")
    container = py.containers.run(
        "busybox", ["ip", "-6", "addr"], network="six", networking_config={"six": endpoint}, detach=True
    )
    container.wait()
    assert b"fd01:389::f00d/64" in container.logs()
    assert network.attrs["EnableIPv6"]
    container.remove()
    network.remove()


def test_docker_py_sees_service_networks_in_spec_and_task_template(py: docker.DockerClient) -> None:
    network = py.networks.create("py-top", driver="overlay")
    template = docker.types.TaskTemplate(docker.types.ContainerSpec("busybox", SLEEP, stop_signal="KILL"))
    mode = ServiceMode("replicated", 0)  # a task's container could appear briefly after the test has ended
    id = py.api.create_service(template, name="py-top", networks=["py-top"], mode=mode)["ID"]
    assert py.api.inspect_service(id)["Spec"]["Networks"] == [{"Target": network.id}]
    assert py.api.inspect_service(id)["Spec"]["TaskTemplate"]["Networks"] == [{"Target": network.id}]
    py.api.remove_service(id)
    network.remove()


def test_docker_py_services(py: docker.DockerClient) -> None:
    secret = py.secrets.create(name="ps", data=b"s3cret", labels={"a": "b"})
    config = py.configs.create(name="pc", data=b"conf")
    service = py.services.create(
        "busybox", SLEEP, name="py-service", mode=ServiceMode("replicated", 2), labels={"a": "b"}, env=["X=1"],
        secrets=[docker.types.SecretReference(secret.id, "ps")],
        configs=[docker.types.ConfigReference(config.id, "pc", "/etc/pc")],
        resources=Resources(mem_limit=64 << 20), restart_policy=RestartPolicy("any", delay=0),
        update_config=UpdateConfig(parallelism=1, delay=0), stop_grace_period=0,
    )  # fmt: skip

    def running() -> list[dict[str, Any]]:
        return [task for task in service.tasks({"desired-state": "running"}) if task["Status"]["State"] == "running"]

    until(lambda: len(running()) == 2, "two tasks are running")
    container = py.containers.get(running()[0]["Status"]["ContainerStatus"]["ContainerID"])
    assert container.exec_run(["cat", "/run/secrets/ps", "/etc/pc"]).output == b"s3cretconf"
    assert service.scale(1)["Warnings"] is None
    until(lambda: len(running()) == 1, "one task is running")
    service.reload()
    assert service.update(env=["X=2"], fetch_current_spec=True)["Warnings"] is None
    until(lambda: [t["Spec"]["ContainerSpec"]["Env"] for t in running()] == [["X=2"]], "the updated task is running")
    assert [s.name for s in py.services.list(filters={"name": "py-service"})] == ["py-service"]
    (node,) = py.nodes.list(filters={"role": "manager"})
    assert node.attrs["Status"]["State"] == "ready"
    with pytest.raises(docker.errors.APIError, match="is in use by the following service"):
        secret.remove()
    service.remove()
    until(
        lambda: py.containers.list(filters={"label": "com.docker.swarm.service.name=py-service"}) == [],
        "tasks are removed",
    )
    secret.remove()
    config.remove()
    assert py.swarm.attrs["JoinTokens"] == {"Worker": "", "Manager": ""}  # standalone nodes have no tokens
