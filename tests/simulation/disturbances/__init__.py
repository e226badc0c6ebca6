"""Disturbs a simulated cluster, and checks that Shoal neither makes a failure worse nor recovers from it late.

Managers and daemons run their real sessions, control loops and fencing in virtual time. Only the network, Raft, containers, image
content and volume content are simulated. See "Disturbances" in docs/internals/tests.md.
"""
