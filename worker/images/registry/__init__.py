"""Serves the cluster's built-in registry (the OCI distribution API) on every node.

The managers store the metadata: repositories, tags, manifests and which nodes hold each blob. Nodes store the blobs in their image
blob store and fetch missing blobs from each other (worker/images/p2p). `BlobReplicator` stores the replicas that the managers assign
to this node, and `PullThroughCache` caches other registries. `ClusterRegistryServer` wires the components together.
"""
