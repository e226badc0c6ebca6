"""Control loops move the cluster toward its desired state. They run only on the leader.

Each loop maps store changes to keys and reconciles one key at a time (manager/loops/base.py). Loops never call each other and
communicate only through the store. The driver (manager/loops/driver.py) handles leadership, batching and retries.

An orchestration loop (replicated, global, jobs, updater or restart) creates a task in state NEW. The allocator gives it addresses
(PENDING), the scheduler gives it a node (ASSIGNED), and the reaper eventually deletes it. manager/loops/all.py lists every loop.
"""
