"""Backs up volumes to restic repositories, and restores them.

A target names a repository and holds its key. A backup is started by a user or by the volume's plan, which the volume's primary
executes. restic needs a directory that does not change while it is read, and gets one in either of two ways:

* A scheduled backup uses a recent replica if one exists. The replica's node stages it and runs restic, and no container is frozen.
* Otherwise, the volume is copied to a local staging directory, with its writers frozen only for the final pass.

restic runs in namespaces in which the host name is the node ID and the data is at /volumes/NAME. Repositories are standard, so
restic alone can restore them. A restore always creates a new volume, never overwrites data, and stops before it reaches the
disk's reserve (restore_space.py). files.py streams single files out of a backup instead.

A repository is either external or hosted on cluster nodes. For a hosted one, restic talks to a loopback proxy that mirrors writes
to all hosting nodes and reads from any of them. The first hosting node repairs nodes that missed writes. Only that node may
delete backups, and only while all hosting nodes are reachable, so that deleted files do not reappear.

A snapshot carries the lineage and epoch of its volume (snapshots.py). Restore (selection.py) and retention (retention.py) compare
them, so backups of a recreated, empty volume or of a former primary never take the place of good ones.

Start reading at `BackupService` (worker/storage/backups/service.py).
"""
