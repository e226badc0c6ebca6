"""Justifies each exception that the previous release did not have, with a scenario in which that release's result is wrong."""

from collections.abc import Callable
from typing import NamedTuple

from tests.released.corrections.build_platforms import build_for_declared_platform, deploy_after_drain
from tests.released.corrections.dns_settings import repeat_dns_provider
from tests.released.corrections.failovers import (
    choose_replica_of_dead_workers,
    drain_primary_with_device,
    drain_primary_with_idle_reader,
    kill_primary_with_idle_reader,
    make_primary_read_only,
    schedule_backup_to_directory,
    shut_down_only_manager,
)
from tests.released.corrections.host_dns import change_host_dns
from tests.released.corrections.host_firewall import (
    reload_firewall_with_other_root,
    route_through_laptop,
    set_health_port,
)
from tests.released.corrections.host_items import deploy_site_of_one_node
from tests.released.corrections.loopback_logs import deploy_log_senders
from tests.released.corrections.low_disk import (
    CACHE_FLAGS,
    drain_into_reserve,
    fill_disk_with_cached_image,
    replicate_into_reserve,
)
from tests.released.corrections.published_ports import (
    connect_over_ipv6,
    restart_after_host_process,
    restart_host_process,
)
from tests.released.corrections.removed_nodes import (
    remove_database_node,
    remove_node_with_image,
    remove_node_with_project_files,
)
from tests.released.corrections.restores import list_backups_after_move, restore_into_reserve
from tests.released.corrections.silent_nodes import (
    count_dead_workers,
    cut_off_scheduled_run,
    cut_off_site,
    kill_workers_of_site,
    report_dead_workers,
    restart_manager_without_network,
)
from tests.released.corrections.waiting_drains import update_during_drain
from tests.released.freeze import DIRECTORY
from tests.released.node import Node

_SCRIPTS = DIRECTORY / "corrections"
_OWN_REGISTRY_AS_HUB = ("--registry-mirrors", "http://localhost:5000")


def _run_script(node: Node, name: str) -> str:
    output = node.run_shell(name, f". {_SCRIPTS}/helpers.sh; . {_SCRIPTS}/{name}.sh")
    return output.splitlines()[-1].removeprefix("result: ")


def _run_script_without_docker(node: Node, name: str) -> str:
    node.lab.hosts[0].hide_docker_client()
    node.lab.cluster.until_ready()
    return _run_script(node, name)


class Correction(NamedTuple):
    """Holds the results of the previous release and of the checkout. `title` is that of the exception in the manual."""

    title: str
    wrong: str
    right: str
    is_development: bool = False
    scenario: Callable[[Node, str], str] = _run_script
    workers: int = 0
    flags: tuple[str, ...] = ()  # for the daemons


CORRECTIONS = {
    "short-cut": Correction("Silent node", "stopped", "running", scenario=cut_off_site, workers=1),
    "cut-off-run": Correction("Runs without retries", "stopped", "running", scenario=cut_off_scheduled_run, workers=1),
    "removed-node": Correction("Removed nodes", "empty", "waits", scenario=remove_database_node, workers=1),
    "read-only-dump": Correction("Read-only volumes", wrong="empty", right="rows"),
    "partial-config": Correction("Secrets in rollbacks", wrong="new", right="old"),
    "failed-test": Correction("Failed jobs of other files", wrong="problem", right="working"),
    "node-checks": Correction("Node checks in status", wrong="working", right="problem"),
    "one-off-drain": Correction("Repeated one-off commands", wrong="run run", right="run"),
    "init-step": Correction("Attached init steps", wrong="waiting", right="returned"),
    "privileged-device": Correction("Privileged devices", wrong="missing", right="mapped"),
    "renewed-import": Correction("Renewed contexts", wrong="refused", right="imported"),
    "rotated-api": Correction("API certificate after a rotation", wrong="rejected", right="connected"),
    "rotated-connection": Correction("Connections after a rotation", wrong="open", right="closed"),
    "rotated-tokens": Correction("Join tokens after a rotation", wrong="kept kept", right="replaced replaced"),
    "buildable-pull": Correction("Pulls of buildable images", wrong="skipped", right="pulled"),
    "pull-after-down": Correction("Pulls before a partial deploy", wrong="1", right="2", flags=_OWN_REGISTRY_AS_HUB),
    "moved-base": Correction("Current base images", wrong="1", right="2"),
    "kept-base": Correction("Kept base images", wrong="2", right="1"),
    "foreign-base": Correction("Images of another platform", wrong="arm64", right="amd64"),
    "split-file": Correction("Moved services", wrong="removed", right="deployed"),
    "renamed-file": Correction("Renamed default files", wrong="removed", right="deployed"),
    "applied-job": Correction("Jobs in other changes", wrong="run run", right="run"),
    "optional-job": Correction("Jobs in other changes", "run run", "run", is_development=True),
    "canceled-job": Correction("Canceled jobs", wrong="running", right="stopped"),
    "second-file-job": Correction("Projects of only jobs", wrong="run run", right="run"),
    "docker-socket": Correction("Docker's socket", "directory", "socket", scenario=_run_script_without_docker),
    "published-name": Correction("Published names", wrong="hidden", right="visible"),
    "user-hostname": Correction("Hostnames of deploy users", wrong="visible", right="hidden"),
    "disguised-path": Correction("Disguised API paths", wrong="trusted", right="refused"),
    "viewer-values": Correction("Values for viewers", wrong="shown", right="masked"),
    "docker-command": Correction("The docker command", wrong="refuses", right="works"),
    "site-on-one-node": Correction("First placement", "empty", "files", scenario=deploy_site_of_one_node, workers=1),
    "loopback-logs": Correction("Loopback log servers", "apart", "together", scenario=deploy_log_senders, workers=1),
    "lost-layer": Correction("Lost registry content", "claimed", "missing", scenario=remove_node_with_image, workers=1),
    "initdb": Correction("Recreated volumes", "lost", "recreated", scenario=remove_node_with_project_files, workers=1),
    "lost-client": Correction("Interrupted one-off commands", wrong="lost", right="halfway"),
    "other-root": Correction("Other root directories", "lost", "restored", scenario=reload_firewall_with_other_root),
    "health-port": Correction("Health port in the firewall", "closed", "open", scenario=set_health_port),
    "laptop-router": Correction("Routing laptops", "routed", "dropped", True, scenario=route_through_laptop),
    "production-keys": Correction("Production's keys on a laptop", "problem", "working", is_development=True),
    "container-ports": Correction("Ports of a laptop's containers", "missing", "listed", is_development=True),
    "host-process": Correction("Ports of host processes", "fails", "listens", scenario=restart_host_process),
    "ipv6-client": Correction("Relayed clients", "neighbor", "outside", scenario=connect_over_ipv6),
    "full-restore": Correction("Restores and the reserve", "filled", "stopped", scenario=restore_into_reserve),
    "moved-backups": Correction(
        "Backups in a directory", "missing", "listed", scenario=list_backups_after_move, workers=1
    ),
    "arm-key": Correction("Declared platforms", "amd64", "arm64", scenario=build_for_declared_platform, workers=1),
    "arm-move": Correction("Platforms of builds", "amd64", "arm64", scenario=deploy_after_drain, workers=1),
    "dead-workers": Correction("Unreachable tasks", "working", "problem", scenario=report_dead_workers, workers=2),
    "ready-nodes": Correction("Count of ready nodes", "3 ready", "1 ready", scenario=count_dead_workers, workers=2),
    "restart-wait": Correction(
        "Wait after a restart", "down", "ready", scenario=restart_manager_without_network, workers=2
    ),
    "wait-successor": Correction(
        "Successors during a wait", "down", "running", scenario=kill_workers_of_site, workers=2
    ),
    "reader-drain": Correction(
        "Drains and idle readers", "down", "failed over", scenario=drain_primary_with_idle_reader, workers=1
    ),
    "device-drain": Correction("Drains and devices", "moved", "stays", scenario=drain_primary_with_device, workers=1),
    "chosen-replica": Correction(
        "Choice during a wait", "refused", "failed over", scenario=choose_replica_of_dead_workers, workers=2
    ),
    "manager-reboot": Correction(
        "Reboots of the only manager", "stopped", "running", scenario=shut_down_only_manager, workers=1
    ),
    "idle-reader": Correction("Idle readers", "down", "failed over", scenario=kill_primary_with_idle_reader, workers=1),
    "read-only-disk": Correction("Read-only disks", "down", "failed over", scenario=make_primary_read_only, workers=1),
    "directory-backup": Correction(
        "Scheduled backups to a directory", "missing", "found", scenario=schedule_backup_to_directory, workers=1
    ),
    "full-drain": Correction("Drains and the reserve", "filled", "waits", scenario=drain_into_reserve, workers=1),
    "full-replica": Correction(
        "Replicas and the reserve", "filled", "waits", scenario=replicate_into_reserve, workers=1
    ),
    "drain-update": Correction("Deploys during a drain", "stopped", "running", scenario=update_during_drain, workers=1),
    "full-cache": Correction("Cached images", "full", "freed", scenario=fill_disk_with_cached_image, flags=CACHE_FLAGS),
    "freed-port": Correction("Restart after a port conflict", "fails", "succeeds", scenario=restart_after_host_process),
    "dns-token": Correction("Repeated DNS provider", "erased", "kept", scenario=repeat_dns_provider),
    "changed-alias": Correction("Changed aliases", wrong="restarted", right="kept"),
    "rollback-name": Correction("Private names", wrong="visible", right="hidden"),
    "generated-name": Correction("Generated names", wrong="shared", right="exclusive"),
    "name-case": Correction("Names in another case", wrong="shared", right="exclusive"),
    "named-file-job": Correction("Jobs of named files", wrong="run run", right="run"),
    "server-sidecar": Correction("Sidecars on servers", wrong="stopped", right="running"),
    "terminal-question": Correction("Questions on a terminal", wrong="deleted", right="kept"),
    "build-keys": Correction("Several build platforms", wrong="stopped", right="running"),
    "static-addresses": Correction("Static addresses", wrong="stopped", right="running"),
    "hard-link": Correction("Hard links in images", wrong="0", right="1001"),
    "ignored-port": Correction("Ports and routes in other changes", wrong="published", right="closed"),
    "untried-port": Correction("Target ports in other changes", wrong="deployed", right="failed"),
    "skipped-restart": Correction("Restarts after a placement change", wrong="kept", right="restarted"),
    "host-dns": Correction("Changed DNS servers", "outdated", "current", scenario=change_host_dns),
}
