"""Validates the cluster spec and the swarm init request, and applies their defaults."""

from __future__ import annotations

from ipaddress import ip_network

from msgspec import field
from msgspec.structs import replace

from common.errors import InvalidArgument, Unsupported
from common.model import SECOND, ClusterSpec
from common.model.base import Spec
from common.model.node import CAConfig, DispatcherConfig, RaftConfig

MIN_NODE_CERT_EXPIRY = 3600 * SECOND


class SwarmInitRequest(Spec, frozen=True, kw_only=True):
    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    data_path_port: int = 0
    data_path_encryption: bool = False
    default_ipv6: bool = field(default=False, name="DefaultIPv6")
    rebalance_stateless: bool = False
    default_addr_pool: list[str] = []
    subnet_size: int = 0
    force_new_cluster: bool = False
    auto_lock_managers: bool = False
    availability: str = "active"
    csr: str = field(default="", name="CSR")  # set by the forwarding node, which gets its certificate in response
    spec: ClusterSpec = ClusterSpec()


def with_cluster_defaults(spec: ClusterSpec) -> ClusterSpec:
    """Replace zeros with defaults, because clients send 0 for options that the user did not set."""
    ca, dispatcher, raft, defaults = spec.ca_config, spec.dispatcher, spec.raft, RaftConfig()
    return replace(
        spec,
        ca_config=replace(ca, node_cert_expiry=ca.node_cert_expiry or CAConfig().node_cert_expiry),
        dispatcher=dispatcher if dispatcher.heartbeat_period else DispatcherConfig(),
        raft=replace(
            raft,
            election_tick=raft.election_tick or defaults.election_tick,
            heartbeat_tick=raft.heartbeat_tick or defaults.heartbeat_tick,
            snapshot_interval=raft.snapshot_interval or defaults.snapshot_interval,
        ),
    )


def check_init_request(request: SwarmInitRequest) -> None:
    check_cluster_spec(with_cluster_defaults(request.spec))
    if request.availability not in ("", "active", "pause", "drain"):
        raise InvalidArgument(f"invalid Availability: {request.availability!r}: use active, pause or drain")
    if request.data_path_port and not 1024 <= request.data_path_port <= 49151:
        raise InvalidArgument(f"invalid data path port {request.data_path_port}: use 1024 to 49151, or 0 for 4789")
    for pool in request.default_addr_pool:
        try:
            network = ip_network(pool)
        except ValueError as error:
            raise InvalidArgument(f"invalid default address pool {pool!r}: {error}") from None
        if not network.prefixlen <= (request.subnet_size or 24) <= 29:
            raise InvalidArgument(
                f"invalid subnet size {request.subnet_size} for pool {pool}: must be between {network.prefixlen} and 29"
            )


def check_cluster_spec(spec: ClusterSpec) -> None:
    if spec.name != "default":
        raise InvalidArgument(f"swarm spec must be named {ClusterSpec().name!r}, not {spec.name!r}")
    _check_ca(spec.ca_config)
    if spec.dispatcher.heartbeat_period <= 0:
        raise InvalidArgument("dispatcher: heartbeat period must be greater than zero")
    if (spec.raft.election_tick, spec.raft.heartbeat_tick) != (RaftConfig().election_tick, RaftConfig().heartbeat_tick):
        raise Unsupported("Raft ticks are not configurable: omit ElectionTick and HeartbeatTick")
    driver = spec.task_defaults.log_driver
    if driver is not None and (driver.name not in ("", "json-file") or driver.options):
        raise Unsupported(
            "a swarm-wide default log driver is not supported: use `service create --log-driver` or the node settings"
        )


def _check_ca(config: CAConfig) -> None:
    if 0 < config.node_cert_expiry < MIN_NODE_CERT_EXPIRY or config.node_cert_expiry < 0:
        raise InvalidArgument("invalid CAConfig: minimum certificate expiry time is: 1h0m0s")
    for ca in config.external_cas:
        if ca.protocol != "cfssl":
            raise InvalidArgument(f"invalid external CA: unknown protocol {ca.protocol!r}: use cfssl")
        if not ca.url.startswith("https://"):
            raise InvalidArgument(f"invalid external CA {ca.url!r}: the URL must start with https://")
        if ca.options:
            raise Unsupported(f"unsupported options for external CA {ca.url}: {', '.join(ca.options)}")
