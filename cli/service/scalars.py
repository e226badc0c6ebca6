"""Declares the options of `service create` and `service update` that set a single field."""

from __future__ import annotations

import shlex

import click

from cli.flags.field import (
    Decorator,
    option_group,
    pairs_to_dict,
    request_field_flag,
    request_field_list_option,
    request_field_option,
)
from cli.flags.types import BYTES, DURATION, NANO_CPUS, PAIR, UINT, OptionValueType
from cli.run.health import healthcheck_options
from common.notation.autoscale import parse_autoscale
from common.notation.rollouts import parse_canary_wait

CONTAINER_SPEC = "TaskTemplate.ContainerSpec"
HEALTHCHECK_SPEC = f"{CONTAINER_SPEC}.Healthcheck"
_RESTART_POLICY = "TaskTemplate.RestartPolicy"
_LIMITS, _RESERVED = "TaskTemplate.Resources.Limits", "TaskTemplate.Resources.Reservations"
_FAILURE_ACTIONS = {"update": ("pause", "continue", "rollback"), "rollback": ("pause", "continue")}


def _rollout_options(name: str) -> Decorator:
    """Declare the options of UpdateConfig or RollbackConfig."""
    base = f"{name.capitalize()}Config"
    return option_group(
        request_field_option(
            f"{base}.Delay", f"--{name}-delay", type=DURATION, help=f"Delay between task {name}s (default 0s)"
        ),
        request_field_option(
            f"{base}.FailureAction",
            f"--{name}-failure-action",
            type=click.Choice(_FAILURE_ACTIONS[name]),
            help=f"Action on {name} failure (default pause for a Swarm service)",
        ),
        request_field_option(
            f"{base}.MaxFailureRatio",
            f"--{name}-max-failure-ratio",
            type=click.FloatRange(0, 1),
            help=f"Failure rate to tolerate during the {name}",
        ),
        request_field_option(
            f"{base}.Monitor",
            f"--{name}-monitor",
            type=DURATION,
            help=f"How long to monitor each task for failure after its {name} (default 5s)",
        ),
        request_field_option(
            f"{base}.Order",
            f"--{name}-order",
            type=click.Choice(["start-first", "stop-first"]),
            help="Whether to stop the old task or start the new one first (default stop-first for a Swarm service)",
        ),
        request_field_option(
            f"{base}.Parallelism",
            f"--{name}-parallelism",
            type=UINT,
            help="Maximum number of tasks replaced simultaneously; 0 for all (default 1)",
        ),
    )


def split_shell_command(ctx: click.Context, param: click.Parameter, value: str | None) -> list[str] | None:
    try:
        return None if value is None else shlex.split(value)
    except ValueError as error:
        raise click.BadParameter(f"{value!r}: {error}") from None


options: Decorator = option_group(
    request_field_option(
        "Autoscale",
        "--autoscale",
        type=OptionValueType("rule", parse_autoscale),
        shape=lambda found: found or None,
        help="Autoscaling policy (e.g. min=2,max=10,cpu=70%), or none to disable autoscaling",
    ),
    request_field_option(
        "EndpointSpec.Mode",
        "--endpoint-mode",
        type=click.Choice(["vip", "dnsrr"]),
        help="Endpoint mode for service discovery (default vip)",
    ),
    request_field_option(
        f"{CONTAINER_SPEC}.Command",
        "--entrypoint",
        callback=split_shell_command,
        help="Override the image's ENTRYPOINT",
    ),
    healthcheck_options(HEALTHCHECK_SPEC),
    request_field_option(f"{CONTAINER_SPEC}.Hostname", "--hostname", help="Container hostname; supports templates"),
    request_field_flag(
        f"{CONTAINER_SPEC}.Init",
        "--init",
        help="Run an init process in the container, which forwards signals and reaps processes",
    ),
    request_field_option(f"{CONTAINER_SPEC}.Isolation", "--isolation", help="Isolation technology"),
    request_field_option(f"{_LIMITS}.NanoCPUs", "--limit-cpu", type=NANO_CPUS, help="CPU limit (e.g. 1.5)"),
    request_field_option(f"{_LIMITS}.MemoryBytes", "--limit-memory", type=BYTES, help="Memory limit (e.g. 512m)"),
    request_field_option(
        f"{_LIMITS}.Pids", "--limit-pids", type=int, help="Maximum number of processes (-1 for unlimited)"
    ),
    request_field_option("TaskTemplate.LogDriver.Name", "--log-driver", help="Logging driver"),
    request_field_list_option(
        "TaskTemplate.LogDriver.Options", "--log-opt", type=PAIR, shape=pairs_to_dict, help="Logging driver option"
    ),
    click.option("--max-concurrent", type=UINT, help="Number of job tasks to run concurrently"),
    request_field_flag(
        "OneByOne", "--ordered-start", help="Start replicas sequentially, each after the previous one is healthy"
    ),
    request_field_option(
        "Schedule.Overlap",
        "--overlap",
        type=click.Choice(["allow", "forbid", "replace"]),
        help="What to do if a scheduled run is due while another is still running (default allow)",
    ),
    request_field_option(
        f"{CONTAINER_SPEC}.OomScoreAdj",
        "--oom-score-adj",
        type=int,
        help="Adjust the container's OOM score (-1000 to 1000)",
    ),
    request_field_flag(f"{CONTAINER_SPEC}.ReadOnly", "--read-only", help="Mount the root file system read-only"),
    click.option("--replicas", type=UINT, help="Number of tasks"),
    request_field_option(
        "TaskTemplate.Placement.MaxReplicas",
        "--replicas-max-per-node",
        type=UINT,
        help="Maximum number of tasks per node; 0 for no limit",
    ),
    request_field_option(f"{_RESERVED}.NanoCPUs", "--reserve-cpu", type=NANO_CPUS, help="CPUs to reserve on the node"),
    request_field_option(
        f"{_RESERVED}.MemoryBytes", "--reserve-memory", type=BYTES, help="Memory to reserve on the node"
    ),
    request_field_option(
        f"{_RESTART_POLICY}.Condition",
        "--restart-condition",
        type=click.Choice(["none", "on-failure", "any"]),
        help="Condition under which a task is restarted (default any)",
    ),
    request_field_option(
        f"{_RESTART_POLICY}.Delay",
        "--restart-delay",
        type=DURATION,
        help="Delay between restart attempts (default 5s)",
    ),
    request_field_option(
        f"{_RESTART_POLICY}.MaxAttempts",
        "--restart-max-attempts",
        type=UINT,
        help="Maximum number of restarts; 0 for no limit",
    ),
    request_field_option(
        f"{_RESTART_POLICY}.Window", "--restart-window", type=DURATION, help="Time window in which restarts are counted"
    ),
    _rollout_options("rollback"),
    request_field_option("Schedule.Cron", "--schedule", help="Cron schedule for a job (e.g. '0 3 * * *' or @daily)"),
    request_field_option(
        "Schedule.StartDeadline",
        "--start-deadline",
        type=DURATION,
        help="Deadline for starting a missed scheduled run (default: no deadline)",
    ),
    request_field_option(
        f"{CONTAINER_SPEC}.StopGracePeriod",
        "--stop-grace-period",
        type=DURATION,
        help="Time to wait for a graceful stop before killing the container",
    ),
    request_field_option(f"{CONTAINER_SPEC}.StopSignal", "--stop-signal", help="Signal to stop the container"),
    request_field_option(
        "Schedule.Timezone", "--timezone", help="Time zone of the schedule, such as Europe/Berlin (default UTC)"
    ),
    request_field_flag(f"{CONTAINER_SPEC}.TTY", "-t", "--tty", help="Allocate a pseudo-TTY"),
    request_field_option(
        "Canary.Tasks",
        "--update-canary",
        type=UINT,
        help="Number of canary tasks to update first; see --update-promote-after (default 0: no canary)",
    ),
    _rollout_options("update"),
    request_field_option(
        "Canary.Quiet",
        "--update-promote-after",
        type=OptionValueType("approve|duration", parse_canary_wait),
        help="When to update the remaining tasks: on approval, or after this long without a canary failure (default approve)",
    ),
    request_field_option(
        f"{CONTAINER_SPEC}.User", "-u", "--user", metavar="NAME|UID[:GROUP|GID]", help="User and group"
    ),
    request_field_option(f"{CONTAINER_SPEC}.Dir", "-w", "--workdir", help="Working directory in the container"),
)
