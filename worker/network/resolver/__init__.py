"""Implements the embedded DNS resolver, a separate process that serves 127.0.0.11 in every sandbox whose networks have DNS.

Like a container monitor, it outlives the daemon, so DNS keeps working while the daemon is stopped, killed or upgraded. Each daemon has
one resolver, which runs only while some sandbox needs DNS. All of its state comes from the daemon
(worker/network/resolver/control.py). The daemon also opens the sockets in each sandbox and hands them over. To keep its memory at
about 9 MB, the resolver imports only this package and a few standard library modules.
"""
