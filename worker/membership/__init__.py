"""Manages this node's cluster membership: its identity, role, certificates and addresses.

`NodeMembership` holds the identity and applies each change to it, including starting and stopping the local manager process.
`SwarmLifecycle` implements init, join, leave, restore and unlock. `LocalManagerClient` is the worker's client for the managers' API.
"""
