"""Tests which data, service and settings the job of `shoal volume salvage` gets."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument, NotFound
from common.model import Network, NetworkSpec, Service, ServiceSpec, Task, VolumeLoss, VolumeState
from common.model.container import DeviceMapping
from common.model.service import Hook
from common.model.shared import Driver, Mount
from manager.api.volumes.salvage import SalvageVolumeRequest, build_salvage_job
from manager.state.services.abandoned_jobs import is_abandoned_job
from manager.state.vault import Vault
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import volume_service_spec


def start_cluster(spec: ServiceSpec | None = None) -> Simulation:
    cluster = Simulation()
    cluster.commit(PutObject(Network(id="none", spec=NetworkSpec(name="none", driver="null", scope="swarm"))))
    cluster.add_node("new")
    cluster.create("db", spec or volume_service_spec(volume="data wal", copies="1"))
    cluster.settle()
    cluster.add_node("old")
    return cluster


def set_aside(cluster: Simulation, name: str, epochs: dict[int, int | None]) -> None:
    """Set data aside on the old node. `epochs` has the hour of each loss, or None if it was acknowledged."""
    placement = find_volume_placement(cluster.view, name)
    assert placement is not None
    state = VolumeState(preserved_volumes=[f"{name}.before-{epoch}" for epoch in epochs])
    losses = [
        VolumeLoss(at=cluster.now + timedelta(hours=hour), node_id="old", epoch=epoch - 1)
        for epoch, hour in epochs.items()
        if hour is not None
    ]
    cluster.commit(PutObject(replace(placement, states={**placement.states, "old": state}, losses=losses)))


def build_job(cluster: Simulation, volume: str = "data", **fields: str) -> Service:
    return build_salvage_job(cluster.view, Vault(bytes(32)), "salvage", volume, SalvageVolumeRequest(**fields))[0]


@pytest.mark.parametrize(
    ("data", "wal", "expected"),
    [
        ({2: 0}, {2: 0}, "wal.before-2"),
        ({2: 0, 4: 1}, {4: 0, 6: 1}, "wal.before-6"),
        ({4: 1}, {4: 0}, ""),
        ({2: None, 4: None}, {4: None, 6: None}, "wal.before-6"),
        ({4: None}, {2: None, 4: None}, "wal.before-4"),
        ({4: 0}, {}, ""),
    ],
)
def test_other_volume_is_copied_only_from_the_same_failover(
    data: dict[int, int | None], wal: dict[int, int | None], expected: str
) -> None:
    cluster = start_cluster()
    set_aside(cluster, "data", data)
    set_aside(cluster, "wal", wal)
    chosen = f"data.before-{max(data)}"
    assert [mount.copy_of for mount in build_job(cluster, to=chosen).salvage.mounts] == [chosen, expected]


def test_job_runs_on_the_old_node_without_the_access_of_the_service() -> None:
    spec = volume_service_spec(copies="1")
    container = spec.task_template.container_spec
    container = replace(
        container,
        env=["NODE={{.Service.Name}}-{{.Task.Slot}}"],
        mounts=[*container.mounts, Mount(type="bind", source="/run/agent.sock", target="/agent.sock", read_only=True)],
        privileged=True,
        pid_mode="host",
        devices=[DeviceMapping(path_on_host="/dev/fuse", path_in_container="/dev/fuse", cgroup_permissions="rw")],
        capability_add=["CAP_CHOWN", "CAP_SYS_ADMIN"],
        post_start=[Hook(command=["true"])],
    )
    template = replace(spec.task_template, container_spec=container, log_driver=Driver(name="syslog"))
    cluster = start_cluster(replace(spec, task_template=template))
    set_aside(cluster, "data", {2: 0})

    job = build_job(cluster)
    template = job.spec.task_template
    container = template.container_spec
    assert container.env == ["NODE=db-1"]
    assert container.capability_add == ["CAP_CHOWN"]
    assert not any((container.privileged, container.pid_mode, container.devices, container.post_start))
    assert all(mount.anonymous for mount in container.mounts)
    assert [network.target for network in template.networks] == ["none"]
    assert (template.log_driver, template.restart_policy.condition) == (None, "none")

    cluster.commit(PutObject(job))
    cluster.settle()
    assert [task.node_id for task in cluster.view.find(Task, "service", job.id)] == ["old"]
    assert find_volume_placement(cluster.view, "data").primary == "new"
    assert not is_abandoned_job(cluster.view, job)
    cluster.advance(60)
    assert cluster.view.get(Service, job.id) is None, "a job that has ended must not keep its copy"


def test_slot_gets_its_own_volumes() -> None:
    cluster = start_cluster(volume_service_spec(volume="data{{.Task.Slot}}", count=2, copies="1"))
    set_aside(cluster, "data2", {2: 0})
    plan = build_job(cluster, "data2").salvage
    assert ([mount.copy_of for mount in plan.mounts], plan.slot_name) == (["data2.before-2"], "db.2")


def test_service_must_be_chosen_among_several_writers() -> None:
    cluster = start_cluster()
    cluster.create("importer", volume_service_spec("importer", copies="1"))
    set_aside(cluster, "data", {2: 0})
    for name in ("", "unknown"):
        with pytest.raises(InvalidArgument, match="`--service db`, `--service importer`"):
            build_job(cluster, service=name)
    assert build_job(cluster, service="importer").spec.name.startswith("importer-salvage-")


def test_unavailable_data_is_explained() -> None:
    cluster = start_cluster()
    with pytest.raises(NotFound, match="has no set-aside data"):
        build_job(cluster)
    set_aside(cluster, "data", {2: 0})
    cluster.set_node("old", availability="drain")
    with pytest.raises(Conflict, match="--availability active old"):
        build_job(cluster)
    cluster.set_node("old", state="down")
    with pytest.raises(Conflict, match="which is down"):
        build_job(cluster)
