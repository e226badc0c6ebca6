"""Applies the cluster's settings to overlay networks: encryption and IPv6.

The settings are recorded in each network's spec.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import Cluster, Network, NetworkSpec
from common.model.network import ENCRYPTED, IPV6_RELAY_LABEL
from common.net.mtu import MAX_MTU, MIN_IPV6_MTU, configured_mtu
from manager.store.base import StoreView

INHERITED = "cluster"  # the value of the option `encrypted` on a network that did not request it


def cluster_settings(view: StoreView) -> Cluster:
    """Return the cluster object, or the default settings if it does not exist yet."""
    return next(iter(view.all(Cluster)), Cluster(id=""))


def with_network_defaults(cluster: Cluster, spec: NetworkSpec) -> NetworkSpec:
    """Return the spec with which a new network is stored. Raises InvalidArgument if its MTU is invalid."""
    spec = with_ipv6_relay(cluster, spec)
    fits_ipv6 = (configured_mtu(spec.options) or MAX_MTU) >= MIN_IPV6_MTU
    if cluster.default_ipv6 and spec.enable_ipv6 is None and fits_ipv6 and not spec.internal:
        spec = replace(spec, enable_ipv6=True)
    if cluster.data_path_encryption and ENCRYPTED not in spec.options:
        spec = spec.with_encryption(INHERITED)
    return spec


def with_ipv6_relay(cluster: Cluster, spec: NetworkSpec) -> NetworkSpec:
    """Enable the relay on the ingress network of an IPv6 cluster, unless the user has chosen that network's IP versions."""
    if cluster.default_ipv6 and spec.ingress and spec.enable_ipv6 is None:
        return replace(spec, labels=spec.labels | {IPV6_RELAY_LABEL: "true"})
    return spec


def switch_networks(view: StoreView, *, encrypted: bool) -> Iterator[Network]:
    """Yield the new state of the networks that do not follow this cluster setting yet. Those that requested encryption keep it."""
    for network in view.all(Network):
        if encrypted and network.spec.driver == "overlay" and not network.encrypted:
            yield replace(network, spec=network.spec.with_encryption(INHERITED))
        elif not encrypted and network.spec.options.get(ENCRYPTED) == INHERITED:
            yield replace(network, spec=network.spec.with_encryption(None))
