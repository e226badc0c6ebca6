"""Allows Shoal's traffic in the host's own firewall: ufw, firewalld, iptables (including Docker's forward policy) or nftables.

A configuration file records the administrator's consent and what to allow (config.py). Each backend compares it with the live
firewall and returns the missing commands, which sync.py shows or runs. `shoald setup` and `shoal cluster create` write the file, and
shoald repeats the comparison at startup and whenever the firewall changes.

Backends only add and remove their own rules. They never enable, reload, flush or save a firewall, so they cannot lock out SSH.

The client sends this package to hosts that do not have Shoal yet, so it uses only the standard library of Python 3.8.
"""
