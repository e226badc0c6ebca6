"""Implements the embedded DNS resolver, a separate process that serves 127.0.0.11 in every sandbox whose networks have DNS.

Like a container monitor, it outlives the daemon, so DNS keeps working while the daemon is stopped, killed or upgraded. Each
daemon has one resolver, which starts with the first sandbox that needs it and exits after the last. All of its state comes from
the daemon (worker/network/resolver/control.py), which also opens the sockets in each sandbox and hands them over. To stay at
about 9 MB, it imports only this package and a few standard library modules.
"""
