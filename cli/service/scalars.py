"""Declares the options of `service create` and `service update` that set a single field."""

from __future__ import annotations

import shlex

from cli.flags import grammar
from cli.flags.field import field_flag, field_list, field_option, option_group, pairs_to_dict
from cli.flags.types import APPROVE_OR_DURATION, AUTOSCALE, BYTES, DURATION, NANO_CPUS, PAIR, UINT
from cli.run.health import healthcheck_options

TYPE_CHECKING = False
if TYPE_CHECKING:
    from cli.flags.grammar import Decorator

CONTAINER_SPEC = "TaskTemplate.ContainerSpec"
HEALTHCHECK_SPEC = f"{CONTAINER_SPEC}.Healthcheck"
_RESTART_POLICY = "TaskTemplate.RestartPolicy"
_LIMITS, _RESERVED = "TaskTemplate.Resources.Limits", "TaskTemplate.Resources.Reservations"
_FAILURE_ACTIONS = {"update": ("pause", "continue", "rollback"), "rollback": ("pause", "continue")}


def _rollout_options(name: str) -> Decorator:
    """Declare the options of UpdateConfig or RollbackConfig."""
    base = f"{name.capitalize()}Config"
    return option_group(
        field_option(
            f"{base}.Delay", f"--{name}-delay", type=DURATION, help=f"Time between {name}s of tasks (default 0s)"
        ),
        field_option(
            f"{base}.FailureAction",
            f"--{name}-failure-action",
            type=grammar.Choice(_FAILURE_ACTIONS[name]),
            help="What to do when an update fails (default pause)",
        ),
        field_option(
            f"{base}.MaxFailureRatio",
            f"--{name}-max-failure-ratio",
            type=grammar.FloatRange(0, 1),
            help="Failures to tolerate",
        ),
        field_option(
            f"{base}.Monitor",
            f"--{name}-monitor",
            type=DURATION,
            help="Time after its start in which a task's end counts as a failure (default 5s)",
        ),
        field_option(
            f"{base}.Order",
            f"--{name}-order",
            type=grammar.Choice(["start-first", "stop-first"]),
            help="Whether the old task stops first, or the new one starts first (default stop-first)",
        ),
        field_option(
            f"{base}.Parallelism",
            f"--{name}-parallelism",
            type=UINT,
            help="Number of tasks to replace at once; 0 for all (default 1)",
        ),
    )


def split_shell_command(ctx: grammar.Context, param: grammar.Parameter, value: str | None) -> list[str] | None:
    """Split a command string into arguments, using shell syntax."""
    try:
        return None if value is None else shlex.split(value)
    except ValueError as error:
        raise grammar.BadParameter(f"{value!r}: {error}") from None


options: Decorator = option_group(
    field_option(
        "Autoscale",
        "--autoscale",
        type=AUTOSCALE,
        shape=lambda found: found or None,
        help="Let the number of tasks follow their load, as min=2,max=10,cpu=70%; none ends that",
    ),
    field_option(
        "EndpointSpec.Mode",
        "--endpoint-mode",
        type=grammar.Choice(["vip", "dnsrr"]),
        help="How the service's name resolves (default vip)",
    ),
    field_option(
        f"{CONTAINER_SPEC}.Command", "--entrypoint", callback=split_shell_command, help="Replace the image's ENTRYPOINT"
    ),
    healthcheck_options(HEALTHCHECK_SPEC),
    field_option(f"{CONTAINER_SPEC}.Hostname", "--hostname", help="Host name of the containers; may be a template"),
    field_flag(
        f"{CONTAINER_SPEC}.Init",
        "--init",
        help="Run an init process in the container, which forwards signals and reaps processes",
    ),
    field_option(f"{CONTAINER_SPEC}.Isolation", "--isolation", help="Isolation technology"),
    field_option(f"{_LIMITS}.NanoCPUs", "--limit-cpu", type=NANO_CPUS, help="CPU limit, as 1.5"),
    field_option(f"{_LIMITS}.MemoryBytes", "--limit-memory", type=BYTES, help="Memory limit, as 512m"),
    field_option(f"{_LIMITS}.Pids", "--limit-pids", type=int, help="Limit on the number of processes; 0 for none"),
    field_option("TaskTemplate.LogDriver.Name", "--log-driver", help="Log driver"),
    field_list(
        "TaskTemplate.LogDriver.Options", "--log-opt", type=PAIR, shape=pairs_to_dict, help="Option of the log driver"
    ),
    grammar.option("--max-concurrent", type=UINT, help="Number of a job's tasks that run at once"),
    field_flag(
        "OneByOne", "--one-by-one", help="Start replicas one after another, each once the one before is healthy"
    ),
    field_option(
        "Schedule.Overlap",
        "--overlap",
        type=grammar.Choice(["allow", "forbid", "replace"]),
        help="What becomes of a job's run whose time comes while another one goes on (default allow)",
    ),
    field_option(
        f"{CONTAINER_SPEC}.OomScoreAdj",
        "--oom-score-adj",
        type=int,
        help="Kernel's preference for killing the container when memory runs out, -1000 to 1000",
    ),
    field_flag(f"{CONTAINER_SPEC}.ReadOnly", "--read-only", help="Mount the root file system read-only"),
    grammar.option("--replicas", type=UINT, help="Number of tasks"),
    field_option(
        "TaskTemplate.Placement.MaxReplicas",
        "--replicas-max-per-node",
        type=UINT,
        help="Maximum number of tasks per node; 0 for no limit",
    ),
    field_option(f"{_RESERVED}.NanoCPUs", "--reserve-cpu", type=NANO_CPUS, help="CPUs to reserve on the node"),
    field_option(f"{_RESERVED}.MemoryBytes", "--reserve-memory", type=BYTES, help="Memory to reserve on the node"),
    field_option(
        f"{_RESTART_POLICY}.Condition",
        "--restart-condition",
        type=grammar.Choice(["none", "on-failure", "any"]),
        help="After which ends a task is replaced (default any)",
    ),
    field_option(
        f"{_RESTART_POLICY}.Delay",
        "--restart-delay",
        type=DURATION,
        help="Delay before a task is replaced (default 5s)",
    ),
    field_option(
        f"{_RESTART_POLICY}.MaxAttempts",
        "--restart-max-attempts",
        type=UINT,
        help="Maximum number of restarts; 0 for no limit",
    ),
    field_option(
        f"{_RESTART_POLICY}.Window", "--restart-window", type=DURATION, help="Time window in which restarts are counted"
    ),
    _rollout_options("rollback"),
    field_option("Schedule.Cron", "--schedule", help="When a job runs, as cron has it: '0 3 * * *', @daily"),
    field_option(
        "Schedule.StartDeadline",
        "--start-deadline",
        type=DURATION,
        help="How late a job's run may start that was missed (default: however late)",
    ),
    field_option(
        f"{CONTAINER_SPEC}.StopGracePeriod",
        "--stop-grace-period",
        type=DURATION,
        help="Time for a clean stop before the container is killed",
    ),
    field_option(f"{CONTAINER_SPEC}.StopSignal", "--stop-signal", help="Signal that stops the container"),
    field_option("Schedule.Timezone", "--timezone", help="Time zone of the schedule, as Europe/Berlin (default UTC)"),
    field_flag(f"{CONTAINER_SPEC}.TTY", "-t", "--tty", help="Allocate a terminal"),
    field_option(
        "Canary.Tasks",
        "--update-canary",
        type=UINT,
        help="Number of tasks that an update replaces first; the others follow as --update-then says (default 0: all at once)",
    ),
    _rollout_options("update"),
    field_option(
        "Canary.Quiet",
        "--update-then",
        type=APPROVE_OR_DURATION,
        help="When the other tasks follow: once you approve it, or after a while without a failure (default approve)",
    ),
    field_option(f"{CONTAINER_SPEC}.User", "-u", "--user", metavar="NAME|UID[:GROUP|GID]", help="User and group"),
    field_option(f"{CONTAINER_SPEC}.Dir", "-w", "--workdir", help="Working directory in the container"),
)
