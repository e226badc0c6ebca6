"""Takes two or three lab servers through random reboots, restores and replacements, while a client writes to PostgreSQL.

Each step applies one event (events.py) to a healthy cluster (site.py), waits until the cluster has recovered, and checks the
invariants (invariants.py). They compare Shoal's reports with the client's record (client.py) and with the disks (disks.py).
"""
