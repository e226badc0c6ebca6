"""Lists the codes that accompany messages. Decisions read the codes, so that a message can be reworded.

They are sent and stored as plain strings, because a newer node can have more of them.
common/stored_messages.py supplies them for the statuses that early releases stored.
"""

from __future__ import annotations

import re
from enum import StrEnum

ERROR_CODE_HEADER = "Shoal-Error-Code"
ERROR_FIELD_HEADER = "Shoal-Error-Field"


class Reason(StrEnum):
    """Explains the status of a task, or of the service or update that it delays."""

    OTHER = "other"
    NO_SUITABLE_NODE = "no_suitable_node"
    NODE_DOWN = "node_down"
    NODES_CUT_OFF = "nodes_cut_off"  # no node is suitable while the manager waits for silent ones
    AWAITS_NODE_REPORTS = "awaits_node_reports"  # about host paths, devices or images
    VOLUME_MOVING = "volume_moving"
    VOLUME_FAILOVER = "volume_failover"
    VOLUME_CONFLICT = "volume_conflict"  # a user must restore the volume or choose its data
    OWNER_WAIT = "owner_wait"  # for the service whose namespace it shares
    EARLIER_TASK_WAIT = "earlier_task_wait"  # for a task that may still run, and must not overlap with another
    POST_START = "post_start"  # its post_start hooks have not finished
    PORT_WAIT = "port_wait"  # a route's port does not accept connections yet
    WRONG_PORT = "wrong_port"  # the same, while the application listens on another port or address
    PORT_TIMEOUT = "port_timeout"
    LOADING = "loading"  # ready, but has not been idle yet
    RESTARTING = "restarting"  # in its container, and not healthy yet
    UNHEALTHY = "unhealthy"  # whether it was stopped or keeps running
    LISTENING_UNHEALTHY = "listening_unhealthy"  # past its startup
    NONZERO_EXIT = "nonzero_exit"
    KEEPS_COMPLETING = "keeps_completing"  # it exits with 0 soon after each start
    STOPPED_BY_USER = "stopped_by_user"  # reported only if the runtime policy honors that
    NODE_FAILED = "node_failed"  # the node returned, without a record of the exit
    NODE_SHUT_DOWN = "node_shut_down"  # cleanly; reported after the boot
    CONTAINER_LOST = "container_lost"  # without an exit, as after a restore of the node's disk
    DEPENDENCY_RESTARTING = "dependency_restarting"  # after a crash, but not in a crash loop
    AWAITS_PROMOTION = "awaits_promotion"  # the update's canary is up
    PULL_DENIED = "pull_denied"  # the registry wants other credentials, or hides that it lacks the image
    PREDECESSOR_FILLS_DISK = "predecessor_fills_disk"  # the task cannot be prepared while that one runs


VOLUME_WAITS = (Reason.VOLUME_MOVING, Reason.VOLUME_FAILOVER)
BOOT_REASONS = (Reason.NODE_FAILED, Reason.NODE_SHUT_DOWN)
PORT_WAITS = (Reason.PORT_WAIT, Reason.WRONG_PORT)
UNHEALTHY_REASONS = (Reason.UNHEALTHY, Reason.LISTENING_UNHEALTHY, Reason.PORT_TIMEOUT)


class ErrorCode(StrEnum):
    """Identifies the API errors that clients must distinguish from others with the same HTTP status."""

    UNKNOWN_ENDPOINT = "unknown_endpoint"
    FORBIDDEN = "forbidden"  # that of every Forbidden error, for responses that have no status
    NOT_A_MANAGER = "not_a_manager"
    VERSION_CONFLICT = "version_conflict"
    STALE_REVISION = "stale_revision"  # rejects a deploy, which the client then checks again
    STALE_PLAN = "stale_plan"  # rejects a confirmation, whose new plan the user then reviews
    PREVIEW_REMOVING = "preview_removing"  # its name is available again soon
    TOO_MANY_FAILED_SIGN_INS = "too_many_failed_sign_ins"  # replaces status 401 at the dashboard's domain
    CHECKOUT_REQUIRED = "checkout_required"  # only a deploy from the project's files can apply the variables
    STALE_REVIEW = "stale_review"  # rejects an approval, whose changes the admin then reviews again
    NO_SUCH_STACK = "no_such_stack"
    NO_SUCH_CONTAINER = "no_such_container"
    NO_SUCH_IMAGE = "no_such_image"
    PULL_DENIED = "pull_denied"  # rejects a deploy; see Reason.PULL_DENIED
    KEPT_BASE_UNAVAILABLE = "kept_base_unavailable"  # fails the build of a service with data
    WHOLE_CONTEXT_NEEDED = "whole_context_needed"  # fails a build with `partial=1`, which the client then repeats


SKIPPED_FOR_SPACE = "skipped, because it may not fit"  # a test restore's result, which a client of 0.8.0 recognizes

# Docker's messages, which do not change. The first match applies.
_DOCKER_ERROR_PATTERNS = {
    "^page not found$": ErrorCode.UNKNOWN_ENDPOINT,
    "not a swarm manager": ErrorCode.NOT_A_MANAGER,
    "out of sequence": ErrorCode.VERSION_CONFLICT,
    r"No such container: \S*$": ErrorCode.NO_SUCH_CONTAINER,
    "No such image": ErrorCode.NO_SUCH_IMAGE,
}


def infer_error_code(message: str) -> str:
    """Return the code of one of Docker's messages, or "". Docker Engine sends no codes, and relayed errors can lose theirs."""
    return next((code for pattern, code in _DOCKER_ERROR_PATTERNS.items() if re.search(pattern, message)), "")
