"""Implements the registry client: pull, push, login and search, following the OCI distribution specification.

`RegistryOperations` is the entry point for the API and for tasks. A pull resolves a manifest, then downloads and extracts its layers
concurrently, fetching blobs from other nodes when possible (worker/images/p2p). Below that, `repository` makes the requests for one
repository, `tokens` handles authentication, `endpoints` selects mirrors and TLS settings, and `transport` owns the HTTP connections.
"""
