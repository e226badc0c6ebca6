"""Deterministic simulations that run the real control loops, Raft core and fencing logic in virtual time."""
