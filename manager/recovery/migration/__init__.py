"""Migrates the cluster state between Raft and etcd while the cluster is running, without affecting any container.

A final entry ends the old log (manager/store/move.py). Each manager that applies it seeds the new log, records the new location
(manager/recovery/migration/store_location.py) and reopens the store there (manager/recovery/migration/switchover.py).
"""
