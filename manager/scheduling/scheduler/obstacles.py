"""Lists the kinds of reasons for which a node cannot run a task. manager/scheduling/scheduler/eligibility.py applies them."""

from enum import Enum, auto


class Obstacle(Enum):
    AVAILABILITY = auto()  # the node is down, unreachable, shutting down, paused or drained
    CAPACITY = auto()  # resources, host-mode ports, or the limit of tasks per service or network
    PLACEMENT = auto()  # constraints, `Placement.pinned` or CDI devices
    IMAGE_PLATFORM = auto()
    DECLARED_PLATFORM = auto()  # `Service.platform`
    EXTERNAL_VOLUME = auto()
    READ_ONLY_PATH = auto()  # a host path that the slot had on its last node
    UNREPORTED_PATH = auto()  # for a volume, such a path about which the node has not reported yet
    HOST_ITEM = auto()  # any other host path, a device or a never-pulled image
    PIN = auto()  # data that cannot move, or a node-local port, is on another node
    VOLUME = auto()  # a volume is on another node
    NEIGHBOR = auto()  # until a drain, its sidecar group or routed loopback port keeps the task on another node
    MEMBER = auto()  # another member of its sidecar group could not use the node
