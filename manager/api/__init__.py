"""The manager's HTTP API: the Swarm endpoints of the Docker Engine API, and Shoal's extensions under /shoal/v1.

Each module defines the handlers for one resource. manager/api/routes.py collects them, and manager/api/server.py serves them to
the local daemon over a UNIX socket and to other nodes over TLS.

Handlers read through `Context.view`, which is limited to what the caller is allowed to see. They write through
`Context.transact`, which authorizes, audits and commits a transaction and retries it on conflict. They record desired state, and
the control loops act on it.
"""
