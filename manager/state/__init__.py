"""Provides the domain logic that the API, the control loops and the dispatcher share.

These modules query a `StoreView` or return updated copies of its objects, and never commit. They cover task slots, spec versions,
service health, canary updates, job runs, volume placement, access scoping and encrypted credentials.
"""
