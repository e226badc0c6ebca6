"""Simulates many hosts on one machine, each with its own network, PID, mount, UTS, IPC and cgroup namespaces and its own disk.

    rack: a PID, mount and network namespace ─┬─ bridge lab0 (10.77.0.1) ── "outside", where external clients run
                                              ├─ disks: one per host, in memory, surviving the host's power cuts
                                              └─ hosts: manager1 (10.77.0.11) …, worker1 (10.77.0.101) …

Each host's PID namespace is nested in the rack's, so one SIGKILL stops a host as a power cut would, and one stops the whole lab.
Nothing is created in the machine's own network namespace.

Start with `Lab` in hosts.py and `Host` in host.py. layout.py defines names and paths, rack.py and boot.py create the namespaces,
and cluster.py forms a cluster and waits for conditions. examples/lab/cgroups.py manages cgroups, examples/lab/links.py models
network faults, and commands/ is the `lab` command.
"""
