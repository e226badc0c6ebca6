"""Replicates volumes asynchronously from their primary node to replica nodes.

Managers choose each volume's primary and replicas, and increment its epoch whenever the primary changes. Every few seconds, the
primary runs a sync, which brings the replicas up to a new snapshot. A task's volumes are synced together (sync_groups.py):

1. A child process scans the volume while containers keep running. It compares block fingerprints with the manifest of each
   replica's last snapshot, and writes the differences as idempotent steps to segment files, which are streamed to the replicas
   over the peer port.
2. If the volume was written to meanwhile, further passes shrink the difference. The final pass runs with the writers frozen, so
   the snapshot is crash-consistent, unless the volume's `pause` option is off. That pass writes only to the local disk and never
   waits for the network. The user's hooks run before and after it.
3. The primary commits the sync. Each replica makes all segments durable before it applies any, and replays them after a crash, so
   it always recovers to a complete snapshot. A replica rejects commits from any other epoch.

On failover or a planned move, the new primary promotes its replica by renaming it into place. Writes since the last sync are lost
on failover, so the former primary sets its data aside instead of deleting it. Fencing (worker/storage/fencing) ensures that it has stopped
writing.

Start reading at `VolumeReplicator` (worker/storage/replication/replicator.py).
"""
