"""Runs container processes with conmon and an OCI runtime (crun by default).

worker/runtime/base.py defines the types and worker/runtime/conmon.py the runtime itself. Each container has its own conmon monitor
and keeps its runtime files in its bundle directory, so containers survive a daemon restart. The other modules cover cgroups,
logs, attach streams and confinement (capabilities, seccomp, AppArmor, SELinux).
"""
