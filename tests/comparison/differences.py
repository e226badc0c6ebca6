"""The accepted differences from Docker Compose and Swarm, each with its sentence in the manual.

`limits` overrides this table: no difference can excuse lost data, a silent stop, or the stop of another file's service.
"""

import re
from collections.abc import Callable
from typing import NamedTuple

from tests.comparison.history import NodeHistory
from tests.comparison.limits import is_inexcusable, is_reset_without_files
from tests.comparison.mismatches import Check
from tests.comparison.ports import find_port_holders, find_rejected_ports
from tests.comparison.project import RESTORE_JOB
from tests.comparison.targets import Observation


class Difference(NamedTuple):
    applies: Callable[[Check, NodeHistory], bool]
    aspects: tuple[str, ...]
    page: str  # in docs/reference
    sentence: str
    diverges: bool = False  # the service cannot be compared again until its next `up`
    is_swarm: bool = False  # applies to Swarm steps instead of Compose's


def _is_also_covered(service: str, node: NodeHistory) -> bool:
    """Return whether a command without names covers the service, although Compose does not select it."""
    command = node.command
    return not command.named and service not in command.selected and node.is_covered(service)


def orphan_is_removed(check: Check, node: NodeHistory) -> bool:
    is_removed = check.shoal == "absent" and node.command.verb == "up" and not node.is_development
    return is_removed and node.is_orphan(check.service) and not node.command.named


def needed_service_is_spared(check: Check, node: NodeHistory) -> bool:
    needed = node.list_needed_services()
    if check.aspect == "state":
        return check.service in needed and check.shoal == node.before.describe_state(check.service)

    token = node.tokens[check.token]
    if check.aspect == "visible data":
        return token.was_spared and _sees_own_anonymous_volume(check, node)
    return bool(check.shoal) and not needed.isdisjoint(node.list_volume_users(token.source))


def stop_covers_unselected_service(check: Check, node: NodeHistory) -> bool:
    command = node.command
    if command.verb == "down" and command.is_undeclared(check.service) and node.is_development:
        return False
    results = {"down": "absent", "rm": "absent", "stop": "stopped", "kill": "stopped"}
    if check.shoal != results.get(command.verb):
        return False
    return _is_also_covered(check.service, node)


def start_covers_unselected_service(check: Check, node: NodeHistory) -> bool:
    """It must have a restart policy, have been stopped together with the others, or be needed by a running service."""
    service = check.service
    if (
        node.command.verb not in ("start", "restart")
        or check.shoal != "1 running"
        or not _is_also_covered(service, node)
    ):
        return False
    is_needed = any(service in node.now.dependencies[each] for each in node.now.running)
    return is_needed or service in node.before.restartable | node.suspended


def stopped_service_needs_enabling(check: Check, node: NodeHistory) -> bool:
    """Without files, Compose starts every container."""
    service = check.service
    if not node.command.is_start_without_files or check.shoal != "stopped":
        return False
    if service in node.just_enabled and not node.just_enabled.isdisjoint(
        filter(node.command.is_in_project, node.now.running)
    ):
        return False
    return service not in {*node.before.running, *node.before.restartable, *node.suspended}


def port_clash_changes_nothing(check: Check, node: NodeHistory) -> bool:
    """Compose deploys what it can."""
    has_failed_too = bool(find_rejected_ports(node.docker_result))
    return has_failed_too and _is_rejected_for_port(node)


def stopped_service_keeps_port(check: Check, node: NodeHistory) -> bool:
    holders = find_port_holders(node.before, node.result)
    if node.is_development or not holders or not _is_rejected_for_port(node):
        return False
    return holders.isdisjoint(node.docker_before.running)


def _is_rejected_for_port(node: NodeHistory) -> bool:
    is_unchanged = node.now.services == node.before.services and all(
        node.before.list_roots(service) == node.now.list_roots(service) for service in node.before.services
    )
    return bool(find_rejected_ports(node.result)) and is_unchanged


def port_is_taken_over(check: Check, node: NodeHistory) -> bool:
    """Compose fails, because it keeps the service that has the port."""
    holders = find_port_holders(node.docker_before, node.docker_result)
    if node.result.code or not holders or not holders.isdisjoint(node.now.running):
        return False
    if check.service in holders:
        return node.command.verb == "up" and not node.command.named and node.is_orphan(check.service)
    return check.aspect == "exit code" or check.service in node.command.selected | node.command.dependencies


def orphan_can_be_named(check: Check, node: NodeHistory) -> bool:
    orphans = (node.command.named & node.before.services) - node.command.defined
    if node.command.verb != "logs":
        orphans = set(filter(node.is_orphan, orphans))
    if not orphans or node.command.verb == "up" or node.result.code:
        return False
    return check.aspect == "exit code" or check.service in orphans


def dependency_is_not_started(check: Check, node: NodeHistory) -> bool:
    command = node.command
    if command.verb != "restart" or not command.named:
        return False
    dependencies = command.dependencies.union(*(node.before.dependencies.get(name, ()) for name in command.named))
    stopped = dependencies - node.before.running.keys()
    if check.aspect == "exit code":
        return bool(stopped) and "which is stopped: start it" in node.result.output
    return bool(stopped) and check.shoal == "stopped" and check.service in stopped | command.named


def undeployed_service_is_an_error(check: Check, node: NodeHistory) -> bool:
    has_services = any(map(node.command.is_in_project, node.before.services))
    if node.command.verb == "start" and not has_services:
        return check.shoal == 1
    is_undeployed = bool(node.command.named - node.before.services)
    return node.command.verb in ("start", "restart") and is_undeployed and check.shoal == 1


def named_service_of_other_files_starts(check: Check, node: NodeHistory) -> bool:
    command = node.command
    is_deployed_from_other_files = bool(command.named - command.defined) and command.named <= node.before.services
    return command.verb in ("start", "restart") and is_deployed_from_other_files and check.shoal == 0


def wait_ignores_undeployed_service(check: Check, node: NodeHistory) -> bool:
    command = node.command
    undeployed = (command.selected | command.dependencies) - node.before.services
    return command.verb == "start" and "--wait" in command.flags and bool(undeployed) and check.shoal == 0


def wait_accepts_finished_job(check: Check, node: NodeHistory) -> bool:
    return "--wait" in node.command.flags and check.shoal == 0 and "exited (0)" in node.docker_result.output


def run_keeps_deployed_dependency(check: Check, node: NodeHistory) -> bool:
    deployed = node.command.dependencies & node.before.services
    return node.is_remote and node.command.verb == "run" and check.service in deployed


def files_wait_for_deploy(check: Check, node: NodeHistory) -> bool:
    return node.is_remote and (node.command.verb == "rollback" or not node.has_deployed(check.service))


def other_files_need_confirmation(check: Check, node: NodeHistory) -> bool:
    return any(cause in str(check.shoal) for cause in ("Without compose.", "Without .env", "did not apply compose."))


def empty_replacement_needs_confirmation(check: Check, node: NodeHistory) -> bool:
    """Compose must have created the same volume in this step or, for an anonymous one, a container without a predecessor."""
    volumes = re.findall(r"would start with volume (\S+), which is new and empty", str(check.shoal))
    services = re.findall(
        r"service (\S+) would start with an anonymous volume, which is new and empty", str(check.shoal)
    )
    created_volumes = re.findall(r'Volume "?([^\s"]+)"? +Created', node.docker_result.output)
    created_services = re.findall(r"Container \S+-(\w+)-\d+ +Created", node.docker_result.output)
    if node.is_development or not (volumes or services):
        return False
    return set(volumes) <= set(created_volumes) and set(services) <= set(created_services)


def empty_path_needs_confirmation(check: Check, node: NodeHistory) -> bool:
    """Compose must have replaced a volume with a project path at the same target in this step."""
    stop = (
        r"service (\S+) would start with volume \S+ \(\S+\), which is new and empty, in place of its data at (\S+)\. "
    )
    mounts = [(f"{node.command.project}_{key}", path) for key, path in re.findall(stop, str(check.shoal))]

    def is_path(observation: Observation, service: str, path: str) -> bool:
        return any(each.describe_source(path) == "project path" for each in observation.running.get(service, ()))

    replaced = (is_path(node.docker_now, *each) and not is_path(node.docker_before, *each) for each in mounts)
    return node.is_remote and bool(mounts) and all(replaced)


def former_mount_is_not_inherited(check: Check, node: NodeHistory) -> bool:
    if check.aspect == "mount":
        return check.shoal == "anonymous" and check.docker != "nothing"
    if check.is_one_off or node.tokens[check.token].is_anonymous or not set(check.shoal) < set(check.docker):
        return False
    container = node.now.running[check.service][0]
    return all(container.describe_source(path) == "anonymous" for path in set(check.docker) - set(check.shoal))


def volumes_from_replaces_own_volume(check: Check, node: NodeHistory) -> bool:
    """Compose prefers the volume of the container that it recreates, but `volumes_from` for a new one."""
    if check.is_one_off:
        return False
    on_docker = node.docker_now.running[check.service][0]
    on_node = node.now.running[check.service][0]
    if not on_node.has_volumes_from:
        return False

    own = {path for path, name in on_docker.volumes.items() if node.docker_now.volume_users[name] == {check.service}}
    replaced = {path for path in own if node.now.volume_users[on_node.volumes.get(path)] - {check.service}}
    if check.aspect == "mount":
        sources = {(on_docker.describe_source(path), on_node.describe_source(path)) for path in replaced}
        return (check.docker, check.shoal) in sources
    return set(check.docker) ^ set(check.shoal) <= replaced


def _sees_own_anonymous_volume(check: Check, node: NodeHistory) -> bool:
    token = node.tokens[check.token]
    is_in_place = check.service == token.service and check.shoal == (token.path,)
    return token.is_anonymous and is_in_place and not check.is_one_off


def unchanged_service_is_not_renewed(check: Check, node: NodeHistory) -> bool:
    if "-V" not in node.command.flags or node.is_development or check.service in node.command.named:
        return False
    if not _sees_own_anonymous_volume(check, node) or not node.was_attached(check.token):
        return False
    previous = node.before.running.get(check.service)
    return previous is None or previous[0].root == node.now.running[check.service][0].root


def run_keeps_data_of_dependency(check: Check, node: NodeHistory) -> bool:
    """Compose gives a dependency new anonymous volumes if `run` recreates it."""
    is_dependency = node.command.verb == "run" and check.service in node.command.dependencies
    return is_dependency and _sees_own_anonymous_volume(check, node) and node.was_attached(check.token)


def detached_volume_returns(check: Check, node: NodeHistory) -> bool:
    if not _sees_own_anonymous_volume(check, node) or node.was_attached(check.token):
        return False
    commands = [command for command in node.tokens[check.token].later_commands if check.service in command.selected]
    return not any(command.verb == "down" or {"-V", "--force-recreate"} <= command.flags for command in commands)


def removed_service_starts_empty(check: Check, node: NodeHistory) -> bool:
    return not check.shoal and node.tokens[check.token].is_released and not node.was_attached(check.token)


def other_anonymous_volume_is_kept(check: Check, node: NodeHistory) -> bool:
    token = node.tokens[check.token]
    return bool(check.shoal) and token.is_anonymous and not token.is_discarded


def custom_name_is_kept(check: Check, node: NodeHistory) -> bool:
    volume = node.tokens[check.token].source
    is_deployed = any(map(node.command.is_in_project, node.list_volume_users(volume)))
    return bool(check.shoal) and volume.endswith("-shared") and not is_deployed


def volume_of_other_stack_is_kept(check: Check, node: NodeHistory) -> bool:
    owner = node.before.volume_owners.get(node.tokens[check.token].source)
    return bool(check.shoal) and owner not in (None, node.command.project)


def volume_that_service_does_not_use_is_kept(check: Check, node: NodeHistory) -> bool:
    token = node.tokens[check.token]
    if not check.shoal or token.is_anonymous or node.command.verb != "down" or not node.command.named:
        return False
    return node.list_volume_users(token.source) != node.command.named


def volume_of_other_file_is_kept(check: Check, node: NodeHistory) -> bool:
    """Compose removes the other file's service as an orphan, and can then delete a volume that both files mount."""
    command = node.command
    if not check.shoal or command.verb != "down" or "--remove-orphans" not in command.flags:
        return False
    users = node.docker_before.volume_users[node.tokens[check.token].source]
    return not users.isdisjoint(node.list_uncovered_services())


def attached_volume_is_deleted(check: Check, node: NodeHistory) -> bool:
    token = node.tokens[check.token]
    return not check.shoal and token.is_anonymous and token.is_discarded


def removed_service_holds_no_volume(check: Check, node: NodeHistory) -> bool:
    """Compose tried to delete the volume too, and failed only because of services that the node had removed earlier."""
    volume = node.tokens[check.token].source
    if check.shoal or f"Volume {volume} Removing" not in " ".join(node.docker_result.output.split()):
        return False
    return node.docker_now.volume_users[volume].isdisjoint(node.before.services)


def replaced_task_holds_volume(check: Check, node: NodeHistory) -> bool:
    """As in Swarm, the exited container of a replaced task stays, and with it a mount that its service has dropped."""
    if node.command.verb not in ("prune", "volume rm") or (check.docker, check.shoal) not in (
        (204, 409),
        (False, True),
    ):
        return False
    [volume] = [node.tokens[check.token].source] if check.token else node.command.volumes
    holders = node.now.volume_users[volume]
    return bool(holders) and holders <= node.last_containers.keys() - node.list_volume_users(volume)


def reset_deletes_detached_volume(check: Check, node: NodeHistory) -> bool:
    token = node.tokens[check.token]
    return not check.shoal and token.is_anonymous and is_reset_without_files(token, node)


def reset_keeps_undeployed_volume(check: Check, node: NodeHistory) -> bool:
    token = node.tokens[check.token]
    return bool(check.shoal) and is_reset_without_files(token, node) and not node.list_volume_users(token.source)


def finished_job_holds_no_volume(check: Check, node: NodeHistory) -> bool:
    """Compose keeps the job's container, and only therefore the volume, to which an enabled service writes."""
    job = f"{node.command.project}_{RESTORE_JOB}"
    volume = node.tokens[check.token].source
    users = node.docker_now.volume_users[volume] & node.before.services
    if check.shoal or users != {job} or job not in node.command.defined - node.command.selected:
        return False
    return not node.list_volume_writers(volume).isdisjoint(node.command.selected)


def finished_job_is_not_rerun(check: Check, node: NodeHistory) -> bool:
    """Without files, Compose knows no profiles, and runs the restore job again."""
    return node.command.is_start_without_files


def apply_skips_job(check: Check, node: NodeHistory) -> bool:
    """Compose has run the job, because a node is allowed to. A node has to only if the last deploy certainly enabled it."""
    job = f"{node.command.project}_{RESTORE_JOB}"
    return node.command.verb == "apply" and (job in node.before.stopped or job not in node.just_enabled)


def namespace_is_rejoined(check: Check, node: NodeHistory) -> bool:
    """Docker leaves the container in the former namespace, or stopped if that was a PID namespace."""
    if check.aspect == "state":
        return check.service in node.now.pid_sharers and (check.docker, check.shoal) == ("stopped", "1 running")
    return set(check.docker) < set(check.shoal)


def stopped_sharer_is_not_restarted(check: Check, node: NodeHistory) -> bool:
    """Compose also starts the stopped containers that share a namespace with a restarted one."""
    command = node.command
    if command.verb != "restart" or check.service in command.selected or check.service in node.before.running:
        return False
    owners = node.before.namespace_owners.get(check.service, set())
    return bool(owners & command.named) and check.shoal == "stopped"


def network_in_use_is_kept(check: Check, node: NodeHistory) -> bool:
    """Compose fails too if the other containers run, but only after stopping the selected ones."""
    return "must be recreated for its new settings" in node.result.output


def run_keeps_network(check: Check, node: NodeHistory) -> bool:
    """Compose tries to recreate the network, and fails because the project's containers use it."""
    has_warned = any(
        line.startswith("network ") and "is not updated" in line for line in node.result.output.splitlines()
    )
    return node.command.verb == "run" and has_warned and "has active endpoints" in node.docker_result.output


def old_tasks_outlive_failed_pull(check: Check, node: NodeHistory) -> bool:
    """Swarm stops them, and starts the new image once it appears. The node must do that at the service's next deploy."""
    if check.service not in node.now.outdated:
        return False
    if check.service in node.docker_now.rejected:
        return True
    return check.service in node.before.outdated and (
        check.service not in node.command.selected or node.result.code != 0
    )


def loaded_image_wins(check: Check, node: NodeHistory) -> bool:
    return str(check.shoal).startswith("loaded") and not node.now.is_pinned(check.service)


def pinned_pull_sets_tag(check: Check, node: NodeHistory) -> bool:
    """A task that cannot check its tag therefore has a newer image than in Swarm, which may have none."""
    containers = node.now.running.get(check.service)
    if not containers or node.now.is_pinned(check.service):
        return False
    if check.service in node.docker_now.rejected:
        return all(container.image in node.pinned_images for container in containers)
    if check.aspect != "image" or check.shoal not in node.pinned_images or str(check.docker).startswith("loaded"):
        return False
    return _parse_push_step(check.shoal) > _parse_push_step(check.docker)


def missing_login_keeps_credentials(check: Check, node: NodeHistory) -> bool:
    """Swarm deletes them, and can no longer pull the image."""
    is_private = any(container.image.startswith("private") for container in node.now.running.get(check.service, ()))
    if check.service not in node.logged_out or not is_private:
        return False
    if check.service in node.docker_now.rejected:
        return True
    return check.aspect == "image" and _parse_push_step(check.shoal) > _parse_push_step(check.docker)


def _parse_push_step(image: object) -> int:
    return int(str(image).split()[-1])


DIFFERENCES = (
    Difference(
        pinned_pull_sets_tag,
        ("state", "kept tasks", "image"),
        "images.md",
        "pulling a pinned image also sets its tag",
        is_swarm=True,
    ),
    Difference(
        old_tasks_outlive_failed_pull,
        ("state", "kept tasks", "image", "environment", "files", "mount", "visible data"),
        "updates.md",
        "A running task stops only when its replacement has a node, an image and a container.",
        is_swarm=True,
    ),
    Difference(
        loaded_image_wins,
        ("image",),
        "images.md",
        "Built, loaded and locally tagged images are not checked.",
        is_swarm=True,
    ),
    Difference(
        missing_login_keeps_credentials,
        ("state", "kept tasks", "image"),
        "images.md",
        "that flag keeps the credentials that the service already has",
        is_swarm=True,
    ),
    Difference(
        orphan_is_removed, ("state",), "service-selection.md", "| An orphan | Removed and named |", diverges=True
    ),
    Difference(
        needed_service_is_spared,
        ("state", "stored data", "visible data"),
        "service-selection.md",
        "spare what a service of another file depends on",
        diverges=True,
    ),
    Difference(
        stop_covers_unselected_service,
        ("state",),
        "compose-commands.md",
        "Without names, they include inactive profiles and orphans",
        diverges=True,
    ),
    Difference(
        start_covers_unselected_service,
        ("state",),
        "service-selection.md",
        "Any other stopped service starts",
        diverges=True,
    ),
    Difference(
        stopped_service_needs_enabling,
        ("state",),
        "service-selection.md",
        "It is **canceled** if it has no restart policy",
        diverges=True,
    ),
    Difference(apply_skips_job, ("intact data",), "variables.md", "Applying does not start a stopped service"),
    Difference(port_clash_changes_nothing, ("exit code", "state"), "stacks.md", "because a port is in use"),
    Difference(stopped_service_keeps_port, ("exit code", "state"), "development.md", "It keeps its published ports."),
    Difference(
        port_is_taken_over,
        ("exit code", "state"),
        "stacks.md",
        "Services that you delete from the file are removed",
    ),
    Difference(
        orphan_can_be_named,
        ("exit code", "state"),
        "compose-commands.md",
        "An orphan can also be named.",
        diverges=True,
    ),
    Difference(
        dependency_is_not_started,
        ("exit code", "state"),
        "compose-commands.md",
        "`restart` fails if a dependency is stopped.",
        diverges=True,
    ),
    Difference(
        undeployed_service_is_an_error,
        ("exit code",),
        "compose-commands.md",
        "They fail if a named service is not deployed, and `start` also if none is.",
    ),
    Difference(
        named_service_of_other_files_starts,
        ("exit code",),
        "compose-commands.md",
        "You can also name a service that the stack has from other files.",
    ),
    Difference(
        wait_ignores_undeployed_service,
        ("exit code",),
        "compose-commands.md",
        "`--wait` ignores other undeployed services.",
    ),
    Difference(
        wait_accepts_finished_job,
        ("exit code",),
        "compose-commands.md",
        "`--wait` accepts a service that exits with 0.",
    ),
    Difference(
        run_keeps_deployed_dependency,
        ("image", "environment", "secrets", "ports", "mount", "visible data"),
        "compose-commands.md",
        "Unchanged; use `shoal up SERVICE`",
        diverges=True,
    ),
    Difference(
        namespace_is_rejoined,
        ("state", "net namespace", "ipc namespace", "pid namespace"),
        "development.md",
        "restarts whenever it is replaced or restarted",
        diverges=True,
    ),
    Difference(
        stopped_sharer_is_not_restarted,
        ("state",),
        "development.md",
        "If you have stopped the container, it stays stopped.",
        diverges=True,
    ),
    Difference(
        network_in_use_is_kept,
        ("exit code", "state", "networks", "image", "environment", "secrets", "ports", "mount", "visible data"),
        "development.md",
        "unless anything outside the deploy uses it",
        diverges=True,
    ),
    Difference(run_keeps_network, ("exit code",), "compose-commands.md", "It never changes an existing network"),
    Difference(files_wait_for_deploy, ("files",), "project-paths.md", "Only a deploy or a rollback delivers files."),
    Difference(
        other_files_need_confirmation,
        ("refusal",),
        "checkouts.md",
        "`up` stops and names the fix",
    ),
    Difference(
        empty_path_needs_confirmation,
        ("refusal",),
        "volumes.md",
        "A deploy stops if a service would get a new, empty volume in place of",
    ),
    Difference(
        empty_replacement_needs_confirmation,
        ("refusal",),
        "volumes.md",
        "A deploy stops if a service would get a new, empty volume in place of",
    ),
    Difference(
        former_mount_is_not_inherited,
        ("mount", "visible data"),
        "compose-commands.md",
        "An anonymous volume never inherits a named volume or bind mount that it replaces.",
    ),
    Difference(
        volumes_from_replaces_own_volume,
        ("mount", "visible data"),
        "development.md",
        "They replace a volume that the container had from its image's `VOLUME`",
    ),
    Difference(unchanged_service_is_not_renewed, ("visible data",), "development.md", "It skips unchanged services."),
    Difference(run_keeps_data_of_dependency, ("visible data",), "services.md", "Anonymous volumes survive updates"),
    Difference(detached_volume_returns, ("visible data",), "services.md", "each slot gets its latest volume back"),
    Difference(removed_service_starts_empty, ("visible data",), "services.md", "unless `down` or `-V` intervened"),
    Difference(
        other_anonymous_volume_is_kept,
        ("stored data",),
        "stacks.md",
        "The volumes of inactive profiles, of orphans, and of any other service that the command does not select.",
    ),
    Difference(custom_name_is_kept, ("stored data",), "stacks.md", "A volume with another `name` stays."),
    Difference(
        volume_of_other_stack_is_kept,
        ("stored data",),
        "compose-commands.md",
        "It keeps volumes that another stack created.",
    ),
    Difference(
        volume_of_other_file_is_kept,
        ("stored data",),
        "service-selection.md",
        "`--remove-orphans` removes those too, but never their volumes.",
    ),
    Difference(
        volume_that_service_does_not_use_is_kept,
        ("stored data",),
        "compose-commands.md",
        "With names, it deletes only those that the deployed services mount.",
    ),
    Difference(
        finished_job_is_not_rerun,
        ("intact data",),
        "service-selection.md",
        "The command has no files, the last deploy of the job's",
    ),
    Difference(
        finished_job_holds_no_volume,
        ("stored data",),
        "stacks.md",
        "protects its volume unless a deployed, enabled service mounts it without `:ro`",
    ),
    Difference(
        reset_deletes_detached_volume,
        ("stored data",),
        "stacks.md",
        "all its anonymous volumes, including detached ones",
    ),
    Difference(
        reset_keeps_undeployed_volume,
        ("stored data",),
        "stacks.md",
        "It deletes the named volumes of the deployed stack",
    ),
    Difference(
        attached_volume_is_deleted,
        ("stored data",),
        "stacks.md",
        "Attached anonymous volumes are deleted even if the service was recreated",
    ),
    Difference(
        removed_service_holds_no_volume, ("stored data",), "stacks.md", "volumes that the files' enabled services mount"
    ),
    Difference(
        replaced_task_holds_volume,
        ("exit code", "stored data"),
        "volumes.md",
        "the exited container of a replaced task still uses the volumes that it mounted",
    ),
)
DIFFERENCES_BY_NAME = {difference.applies.__name__: difference for difference in DIFFERENCES}


def find_difference(check: Check, node: NodeHistory) -> str:
    """Return the name of the difference that explains a mismatch, or ""."""
    if check.token and check in node.accepted:
        return node.accepted[check]
    if not node.is_swarm and is_inexcusable(check, node):
        return ""
    for name, difference in DIFFERENCES_BY_NAME.items():
        if (
            difference.is_swarm == node.is_swarm
            and check.aspect in difference.aspects
            and difference.applies(check, node)
        ):
            return name
    return _find_earlier_cause(check, node)


def _find_earlier_cause(check: Check, node: NodeHistory) -> str:
    """Return the accepted difference of which a mismatch is a consequence, or ""."""
    if check.service in node.spared and any(node.count_kept_tasks(check.service)):
        is_anonymous_data = bool(check.token) and node.tokens[check.token].is_anonymous
        if is_anonymous_data or check.aspect in ("kept tasks", "image"):  # the tasks started at different times
            return node.spared[check.service]
    if check.aspect == "visible data":
        is_stored_on_one_side = Check("stored data", bool(check.docker), bool(check.shoal), token=check.token)
        if is_stored_on_one_side in node.accepted:
            return node.accepted[is_stored_on_one_side]
    if node.command.verb in ("prune", "volume rm") and check.aspect in ("exit code", "stored data"):
        [volume] = [node.tokens[check.token].source] if check.token else node.command.volumes
        return max((node.diverged.get(user, "") for user in node.now.volume_users[volume]), default="")
    if check.aspect == "intact data":  # only Docker still had the job, or had it with this volume
        return node.diverged.get(f"{node.command.project}_{RESTORE_JOB}", "")
    if check.aspect == "exit code" and node.command.verb in ("start", "restart"):
        services = node.command.selected | node.command.dependencies
        return max((node.diverged.get(service, "") for service in services), default="")
    return "" if check.is_one_off else node.diverged.get(check.service, "")
