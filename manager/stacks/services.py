"""A service of a stack. Where nothing of it changes it is left alone, and so are its tasks."""

from __future__ import annotations

from typing import Any, NamedTuple

from msgspec.structs import replace

from common import caller
from common.compose.faults import Fault
from common.compose.names import AS_PROJECT, NAMESPACE, RENEWED
from common.errors import InvalidArgument
from common.givenup import reason
from common.ids import mark
from common.model import Config, Node, PinnedImage, Secret, Service, ServiceSpec, Task
from common.model.service import ContainerSpec, Placement
from common.reference import parse_reference
from manager.scheduler.filters import Volumes, external_volumes, node_allows
from manager.scheduler.usage import Load
from manager.stacks.again import finished_tasks, run_again, started
from manager.stacks.fields import Field, service_fields
from manager.stacks.part import Part
from manager.stacks.plan import Step
from manager.stacks.shown import entries, of_accounts, of_changed, of_new
from manager.stacks.volumes import driver_options
from manager.state import accounts
from manager.state.lookup import node_name
from manager.state.seen import is_called_own, seen
from manager.state.slots import Ids, is_job, live
from manager.state.specs import completed, host_ports, same_service, same_work, without_placement
from manager.state.trials import asked, is_paused
from manager.state.vault import Vault
from manager.store.base import Put, View
from manager.validation.accepted import created, updated
from manager.validation.references import references


class Missing(Fault):
    """Something that the service names is not there."""


class WrongVolume(Fault):
    """It is not as the service needs it, by what nodes told. They may not have told of a change yet."""


class Wish(NamedTuple):
    """A service as the file has it. `spec` has names for ids; `account` is a header, or "". `renews`: see Deployment.renew_volumes."""

    key: str
    spec: ServiceSpec
    image: PinnedImage
    account: str
    renews: bool = False


def service_part(view: View, wish: Wish, stack: str, known: Service | None, vault: Vault, ids: Ids) -> Part:
    """`known`: the service of that name as it is now. Raises InvalidArgument, NotFound, Conflict."""
    given = references(known.spec) if known else ()
    spec = _referring(seen(view, caller.present(), given), wish, wish.spec)
    _check_volumes(view, wish)
    _check_options(view, wish, known)
    try:
        spec = _pinned(spec, wish.image, known)
    except InvalidArgument as error:
        raise Fault(f"services.{wish.key}.image", error.message) from None
    step = Step(kind="service", name=spec.name, key=f"services.{wish.key}", action="keep")
    header = accounts.meant(wish.account, spec)
    if known is None:
        id = ids()
        service = replace(created(view, id, spec), account=accounts.sealed(vault, id, header))
        fields = service_fields(view, ServiceSpec(), service.spec)
        shown = [*of_new(service.spec, fields), *of_accounts(view, None, service)]
        return Part(replace(step, action="create", fields=fields, shown=shown), (Put(service),))
    if known.spec.labels.get(NAMESPACE) != stack:
        raise Fault(step.key, f"service {spec.name} is there already, and is not this stack's")
    if known.pending_delete:
        raise Fault(step.key, f"service {spec.name} is still being removed: try again in a moment")
    forced = known.spec.task_template.force_update
    renewed = {name: version for name, version in known.spec.labels.items() if name == RENEWED}
    spec = replace(spec, labels=spec.labels | renewed, task_template=replace(spec.task_template, force_update=forced))
    changed = updated(view, known, spec)
    account, before = accounts.changed(vault, known, header)
    stuck = is_paused(known) and not asked(known)
    stopped = [Field(name="state", old="stopped", new="running")] if known.stopped else []
    if same_service(_unmarked(known.spec), _unmarked(changed.spec)) and not stuck:
        kept = replace(known if known.spec.labels == changed.spec.labels else changed, account=account)
        if stopped:
            again = started(view, replace(kept, stopped=True), ids)
            return Part(replace(step, action="update", fields=stopped), tuple(again))
        if AS_PROJECT in known.spec.labels.keys() & spec.labels.keys() and (tasks := finished_tasks(view, known)):
            return Part(replace(step, restarts=len(tasks)), run_again(view, kept, tasks, ids))
        return Part(step, () if kept == known else (Put(kept),))
    fields = [*service_fields(view, completed(known.spec), completed(changed.spec)), *stopped]
    if stuck and known.update_status:
        fields.append(Field(name="update", old=reason(known.update_status.message), new="goes on"))
    shown = [*of_changed(known.spec, changed.spec, fields), *of_accounts(view, known, changed)]
    step = replace(step, action="update", fields=fields, shown=shown)
    changed = replace(changed, account=account, previous_account=before)
    step = _with_restarts(view, step, known, changed)
    if wish.renews and step.restarts:
        labels = {**changed.spec.labels, RENEWED: str(changed.spec_version.index)}
        changed = replace(changed, spec=replace(changed.spec, labels=labels))
    runs_again = AS_PROJECT in known.spec.labels.keys() & spec.labels.keys() and not (stuck or stopped)
    tasks = finished_tasks(view, changed) if runs_again else []  # none of an earlier version
    return Part(step, run_again(view, changed, tasks, ids) if tasks else (Put(changed),))


def updating(view: View, old: Service, new: Service) -> Step:
    """What it changes that the service becomes `new`, where no file is deployed."""
    fields = service_fields(view, completed(old.spec), completed(new.spec))
    return _with_restarts(view, Step(kind="service", name=new.spec.name, action="update", fields=fields), old, new)


def _unmarked(spec: ServiceSpec) -> ServiceSpec:
    labels = {name: value for name, value in spec.labels.items() if name != AS_PROJECT}
    return replace(spec, labels=labels, confined=False)


def _referring(view: View, wish: Wish, spec: ServiceSpec) -> ServiceSpec:
    """`spec` with the ids of its secrets and configs."""
    container = spec.task_template.container_spec or ContainerSpec()
    secrets = [replace(r, secret_id=_id(view, Secret, r.secret_name, wish.key)) for r in container.secrets]
    configs = [replace(r, config_id=_id(view, Config, r.config_name, wish.key)) for r in container.configs]
    container = replace(container, secrets=secrets, configs=configs)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def _id(view: View, kind: type[Any], name: str, service: str) -> str:
    found = next(iter(view.find(kind, "name", name.lower())), None)
    if found is None:
        what = kind.__name__.lower()
        raise Missing(
            f"services.{service}.{what}s", f"{what} {name} is not there: create it by `shoal {what} create {name} FILE`"
        )
    return str(found.id)


def _check_volumes(view: View, wish: Wish) -> None:
    """Each external volume has to be on a node where the service may run; those of others are refused, wherever they are. Raises
    WrongVolume."""
    template, asker = wish.spec.task_template, caller.present()
    for name in (name for name in external_volumes(template) if is_called_own(view, asker, name)):
        there = [node for node in view.all(Node) if Volumes([name]).check(Load(node))]
        if not any(node_allows(node, template) for node in there):
            where = ", ".join(map(node_name, there))
            told = f" where the service may run: it is on {where}" if there else ""
            raise WrongVolume(f"services.{wish.key}.volumes", f'external volume "{name}" not found{told}')


def _check_options(view: View, wish: Wish, known: Service | None) -> None:
    """A volume keeps the driver options that it was made with: nodes would refuse the new tasks, once the old ones have stopped. Raises
    WrongVolume."""
    template = wish.spec.task_template
    before = driver_options(known.spec.task_template) if known else {}
    for name, options in driver_options(template).items():
        if not options or before.get(name) == options:
            continue
        others = (node for node in view.all(Node) if _has_other(node, name, mark(options)))
        if there := [node_name(node) for node in others if node_allows(node, template)]:
            raise WrongVolume(
                f"services.{wish.key}.volumes",
                f"volume {name} is there with other driver_opts (on {', '.join(there)}), which cannot change: "
                f"give it another name, or remove it first, with what is in it (`shoal down`, `docker volume rm {name}`)",
            )


def _has_other(node: Node, volume: str, wanted: str) -> bool:
    """Whether the node has the volume with other options than those of this mark."""
    marks, there = node.description.volume_marks, node.description.volumes
    return marks is not None and volume in (there or ()) and marks.get(volume, "") != wanted


def _pinned(spec: ServiceSpec, image: PinnedImage, known: Service | None) -> ServiceSpec:
    """`spec` with its image's digest. Where nobody could tell that, an image that the file named before stays what it was."""
    template = spec.task_template
    container, placement = template.container_spec or ContainerSpec(), template.placement
    name = parse_reference(container.image).tagged().familiar
    if image.digest and "@" not in name:
        name = f"{name}@{image.digest}"
        if image.platforms:
            placement = replace(placement or Placement(), platforms=image.platforms)
    elif known and "@" not in name and (before := known.spec.task_template).container_spec and _names(known) == name:
        name = before.container_spec.image
        if before.placement and before.placement.platforms:
            placement = replace(placement or Placement(), platforms=before.placement.platforms)
    container = replace(container, image=name)
    return replace(spec, task_template=replace(template, container_spec=container, placement=placement))


def _names(service: Service) -> str:
    """What its image is called, whatever digest that had."""
    container = service.spec.task_template.container_spec or ContainerSpec()
    return parse_reference(container.image)._replace(digest="").tagged().familiar


def _with_restarts(view: View, step: Step, old: Service, new: Service) -> Step:
    """How many tasks are replaced, and for what."""
    tasks = sum(map(live, view.find(Task, "service", old.id)))
    if is_job(new):
        return step if new.spec.schedule else replace(step, restarts=tasks, why=["a changed job runs again"])
    before, after = (without_placement(service.spec.task_template) for service in (old, new))
    why = [
        field.name
        for field in service_fields(view, ServiceSpec(task_template=before), ServiceSpec(task_template=after))
    ]
    if host_ports(old.spec) != host_ports(new.spec):
        why.append("ports")
    restarts = new.spec_version != old.spec_version and (not same_work(before, after) or "ports" in why)
    first = new.spec.canary.tasks if new.trial and new.spec.canary else 0
    return replace(step, restarts=tasks, first=first if first < tasks else 0, why=entries(why)) if restarts else step
