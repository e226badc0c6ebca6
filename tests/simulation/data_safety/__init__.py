"""Tests that operator commands and node failures never lose data silently.

`model` generates the operations and checks the invariant, against any `DatabaseCluster`. `world` is the simulated one, built from the
real control loops and the real volume code of `machine`. tests/databases/operations.py runs the same model in the lab.
"""
