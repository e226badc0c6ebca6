"""Declares the JSON responses of Shoal's own API, in one module per resource. Paths are relative to /shoal/v1.

A key is `NotRequired` if the server omits it in some cases, or if the previous release does not send it. Clients import these
modules only under TYPE_CHECKING. See "Response types" in docs/internals/endpoints.md.
"""

Timestamp = str  # RFC 3339
