"""Prepares and sends build requests: contexts, secrets and SSH agent forwarding."""
