"""Detects and repairs drift between this node's desired network state and the kernel.

Each module provides checks (worker/network/checks.py) for one component. A check computes the desired state without side effects
and reads the observed state. worker/network/doctor/doctor.py compares the two and runs the repairs.
"""
