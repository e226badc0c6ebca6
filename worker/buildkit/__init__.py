"""BuildKit's frontend: the protocol by which `docker build` with the buildx plugin talks to an engine, over the one builder.

A client opens two connections that leave HTTP/1.1 for HTTP/2: POST /grpc, on which it calls us (control, frontend), and POST /session,
on which we call it (files, accounts, secrets). Nothing here is loaded before the first client comes.
"""

SESSION_HEADER, SHARED_KEY_HEADER = (
    "X-Docker-Expose-Session-Uuid",
    "X-Docker-Expose-Session-Sharedkey",
)  # headers of a session
