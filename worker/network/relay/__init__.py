"""Implements the relay, a small per-node TCP proxy that passes client addresses to tasks with the PROXY protocol.

It serves the published ports that enable `proxy_protocol`, and it outlives the daemon. worker/network/services/relays.py starts
and configures it.
"""
