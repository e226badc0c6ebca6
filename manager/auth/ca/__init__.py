"""Implements the cluster's CA: root certificates and their rotation, node certificates, join tokens and access control on the TLS port.

The modules that need `cryptography` are imported only when a certificate is signed or verified, so a standalone node never loads
them.
"""
