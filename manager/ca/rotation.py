"""One root takes over from another without downtime: what each step makes of the Cluster object. Pure but for the new root itself.

1. All nodes learn of the new root and trust both; the old one still issues.
2. The new root issues, and nodes renew their certificates. A certificate comes with the new root signed by the old one, so
   that a node that missed step 1, or joins by a token of the old root, finds the way.
3. Once every node has a certificate by the new root, the old one is dropped, and new join tokens pin the new one.

When a step is over is the root-rotation loop's to see (manager/loops/root_rotation.py).
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument
from common.identity.certificate import Certificate, parse_pem_bundle
from common.model import Cluster, ClusterSpec, Node
from common.model.node import CAConfig, RootCA, RootRotation
from manager.ca import removal
from manager.ca.authority import (
    build_tls_info,
    external_cas_for_root,
    is_same_certificate,
    new_root,
    storable_ca_config,
    unseal_root_key,
)
from manager.state.vault import Vault


def apply_cluster_spec(cluster: Cluster, spec: ClusterSpec, vault: Vault) -> Cluster:
    """`cluster` with a user's new spec, on the way to another root where that asks for it. Raises InvalidArgument, Conflict."""
    config, changed = spec.ca_config, replace(cluster, spec=spec)
    if cluster.root_ca is None:
        if _requests_rotation(cluster, config) or config.external_cas or config.signing_ca_key:
            raise Conflict("this node has no certificates yet: run `swarm init` first")
        return changed
    if _requests_rotation(cluster, config):
        changed = _apply_rotation_request(changed, config, vault)
    rotation = changed.root_rotation
    changed = replace(
        changed,
        spec=replace(spec, ca_config=storable_ca_config(config, rotation.root if rotation else cluster.root_ca)),
    )
    _check_external_cas(changed)
    return changed


def _requests_rotation(cluster: Cluster, config: CAConfig) -> bool:
    if config.signing_ca_cert and not _is_target(cluster, config.signing_ca_cert):
        return True
    return config.force_rotate != cluster.spec.ca_config.force_rotate


def _is_target(cluster: Cluster, certificate: str) -> bool:
    target = cluster.root_rotation.root if cluster.root_rotation else cluster.root_ca
    return target is not None and is_same_certificate(target.certificate, certificate)


def _apply_rotation_request(cluster: Cluster, config: CAConfig, vault: Vault) -> Cluster:
    present, rotation = cluster.root_ca, cluster.root_rotation
    assert present is not None
    if config.signing_ca_cert and _is_target(cluster, config.signing_ca_cert):
        return cluster
    if config.signing_ca_cert and is_same_certificate(config.signing_ca_cert, present.certificate):
        return _revert_rotation(cluster, vault)
    if rotation is not None and rotation.issuing:
        raise Conflict(
            "a change of the root CA is under way: wait until it is over (`swarm ca` waits for it), remove the nodes that are gone "
            "for good (`node rm`), or return to the present root by `swarm ca --rotate --ca-cert`"
        )
    others = [
        ca for ca in config.external_cas if not ca.ca_cert or not is_same_certificate(ca.ca_cert, present.certificate)
    ]
    return start_rotation(cluster, new_root(replace(config, external_cas=others), vault), vault)


def start_rotation(cluster: Cluster, root: RootCA, vault: Vault) -> Cluster:
    """Step 1, towards `root`. Raises InvalidArgument where it cannot be told from the present one."""
    present = cluster.root_ca
    assert present is not None
    if Certificate.from_pem(present.certificate).subject == Certificate.from_pem(root.certificate).subject:
        raise InvalidArgument(
            "invalid CA certificate: the present root has the same subject: give the new one a different subject"
        )
    trust, rotation = root.certificate + present.certificate, RootRotation(root=_cross_signed(root, present, vault))
    return replace(cluster, root_rotation=rotation, tls_info=build_tls_info(trust, present))


def _cross_signed(root: RootCA, by: RootCA, vault: Vault) -> RootCA:
    """`root` signed by the other one too, where its key is here."""
    key = unseal_root_key(by, vault)
    if not key:
        return replace(root, cross_signed="")
    from manager.ca.roots import cross_sign

    return replace(root, cross_signed=cross_sign(root.certificate, by.certificate, key))


def _revert_rotation(cluster: Cluster, vault: Vault) -> Cluster:
    """Back to the present root: before the new one issued at once, else by the same steps the other way round."""
    present, rotation = cluster.root_ca, cluster.root_rotation
    assert present is not None
    assert rotation is not None
    if not rotation.issuing:
        return replace(cluster, root_rotation=None, tls_info=build_tls_info(present.certificate, present))
    back = RootRotation(root=_cross_signed(present, rotation.root, vault), issuing=True)
    return replace(
        cluster,
        root_ca=replace(rotation.root, cross_signed=""),
        root_rotation=back,
        tls_info=build_tls_info(cluster.tls_info.trust_root, present),
    )


def trusts_all_roots(cluster: Cluster, node: Node) -> bool:
    """Whether the node says that it trusts all that it has to."""
    told = node.description.tls_info
    if told is not None and told.trust_root == cluster.tls_info.trust_root:
        return True
    try:
        return told is not None and set(parse_pem_bundle(cluster.tls_info.trust_root)) <= set(
            parse_pem_bundle(told.trust_root)
        )
    except InvalidArgument:  # a node may tell anything
        return False


def switch_issuer(cluster: Cluster) -> Cluster:
    """Step 2."""
    rotation = cluster.root_rotation
    assert rotation is not None
    trust = build_tls_info(cluster.tls_info.trust_root, rotation.root)
    return replace(cluster, root_rotation=replace(rotation, issuing=True), tls_info=trust)


def must_renew(cluster: Cluster, node: Node) -> bool:
    """Whether the node has to take a certificate by the new root now."""
    rotation = cluster.root_rotation
    if rotation is None or not rotation.issuing:
        return False
    told = node.description.tls_info
    return told is None or told.cert_issuer_public_key != cluster.tls_info.cert_issuer_public_key


def finish_rotation(cluster: Cluster) -> Cluster:
    """Step 3. The join tokens pin the new root from now on."""
    assert cluster.root_rotation is not None
    root, config = replace(cluster.root_rotation.root, cross_signed=""), cluster.spec.ca_config
    return replace(
        cluster,
        spec=replace(
            cluster.spec, ca_config=replace(config, external_cas=external_cas_for_root(config, root.certificate))
        ),
        root_ca=root,
        root_rotation=None,
        tls_info=build_tls_info(root.certificate, root),
    )


def _check_external_cas(cluster: Cluster) -> None:
    """An external CA that nothing is ever asked of is a mistake."""
    config, rotation = cluster.spec.ca_config, cluster.root_rotation
    roots = [root for root in (cluster.root_ca, rotation.root if rotation else None) if root is not None]
    used = [ca for root in roots for ca in external_cas_for_root(config, root.certificate)]
    for ca in config.external_cas:
        if ca not in used:
            raise InvalidArgument(
                f"the external CA {ca.url} has another root certificate than the cluster: `swarm ca --rotate` with --ca-cert and "
                "--external-ca changes to it"
            )


def desired_key_digest(cluster: Cluster) -> str:
    """The digest of the key that managers should have; empty: the first one, which all have."""
    return cluster.next_key or cluster.key


def managers_missing_next_key(cluster: Cluster, nodes: Iterable[Node]) -> list[Node]:
    """Managers without which the next key does not take over. One that is down gets it when it comes back."""
    managers = [node for node in nodes if removal.effective_role(node) == "manager" and node.status.state != "down"]
    return [node for node in managers if cluster.next_key not in node.description.known_keys]
