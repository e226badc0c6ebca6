"""Fences replicated volumes, so that a failover never leaves two nodes writing to the same volume.

Managers promote a replica once the primary has sent no heartbeat for the volume's failover timeout (`failover_after`). The primary
must have stopped its writers by then, even if it is partitioned or its daemon has crashed. It therefore runs them under a lease:

* The lease starts at the send time of the newest heartbeat that the leader has acknowledged, and expires SAFETY_MARGIN seconds
  before the failover timeout. Managers count from the later time of receipt, so the primary always expires first. Times use
  CLOCK_BOOTTIME, which includes suspend; clocks need not be synchronized.
* `VolumeLease` writes each task's deadlines to a file, and refuses to start a task whose lease has expired or was never renewed.
* Managers apply a shorter timeout only after the primary has reported that its watchdog enforces it.
* A separate watchdog process (worker/storage/fencing/guard.py) reads that file, sends the stop signal and finally kills the task's cgroup.
* If no node can reach a manager, the primary renews the lease through its peers: every replica node durably promises not to be
  promoted for one more failover timeout. A node that can reach a manager refuses, so an isolated primary is still fenced.
* The only manager's node also offers promises unasked, before it reboots and while its daemon is blocked (promise_offers.py).
* A promise ends early once the primary confirms that it no longer relies on it (promise_releases.py, held_promises.py).
* A primary that is cut off from a replica and a majority of the managers suspends its writers early (isolation.py). They outlive
  the lease while they are frozen, and resume only if it is renewed at the same epochs (suspension.py).
* With three managers, a sole writer of shared storage runs under the same lease, which only the managers renew (task_leases.py).

Replication starts only after the first acknowledgment, so no replica exists before a lease does. Only tasks are fenced, not
standalone containers, and not for volumes with manual failover.
"""
