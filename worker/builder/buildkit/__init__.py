"""Serves the BuildKit protocol, which `docker build` uses with the buildx plugin, on top of the node's builder.

A client opens two connections and upgrades them from HTTP/1.1 to HTTP/2. On POST /grpc it calls the daemon (the Control and
LLBBridge services). On POST /session the daemon calls the client for files, credentials and secrets. The modules here are
imported only when the first client connects.
"""

SESSION_HEADER, SHARED_KEY_HEADER = (
    "X-Docker-Expose-Session-Uuid",
    "X-Docker-Expose-Session-Sharedkey",
)
