"""Tunnels Engine API requests between nodes, so that users on a manager node can work with a task's container wherever it runs.

**Purpose.** Docker clients talk to one daemon, but a task's container may be on any node. When `docker exec web.1`, `logs`, `cp`,
`stats` and similar requests reach a manager node, the container's node serves them as if the client were connected to it.

**Request path.**

    client ──▶ proxy ──▶ pool ══ WebSocket over TLS, to the peer port ══▶ server ──▶ Engine API
               manager node                                               container's node

1. Local containers come first. The proxy (worker/api/tunnel/proxy.py) handles only requests that fail with "No such container" or "No
   such exec instance".
2. The manager returns the container's node and a grant for it (common/net/tunnel_api.py). Managers know only task containers. For any
   other container, an admin's request searches all nodes that allow it (worker/api/tunnel/listing.py).
3. The pool (worker/api/tunnel/pool.py) reuses or opens a connection to that node.
4. A stream (worker/api/transport/tunnel_stream.py) carries the client's HTTP connection byte for byte, and supports half-close.
5. The server (worker/api/tunnel/server.py) passes it to an Engine API that has only the endpoints open to other nodes.

Cluster-wide queries use the same path and go concurrently to all nodes, including this one (worker/api/tunnel/fan_out.py): the
container list, resource usage, volumes, and the backups in each node's directory.

**Authorization.** The receiving node first enforces the user's role, as for any request. The target node requires a grant, which
is valid for a few minutes and for that target only, and which names the presenting node, authenticated by its certificate
(common/auth/grants.py). Managers issue grants only to their own nodes. The target then applies its own rules: only the allowed
endpoints, and only task containers unless it runs with `--managers-reach all`. The caller's identity is forwarded for its audit
log (common/auth/caller.py).

**Connection lifetime.**

* A client that closes its input can still read output. The request ends with the response, and the connection then stays in the
  pool for a few seconds.
* If the client disconnects, the connection to the target is reset, unless the response is just finishing.
* An unreachable node is detected within seconds, even on an idle connection (common/net/keepalive.py). Before the response starts, the
  client gets an error that names the node; after that, its connection is closed.
* Execs and containers behave exactly as they would if a local client had disconnected.
"""
