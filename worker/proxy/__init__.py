"""Runs HAProxy as this node's reverse proxy, which routes HTTP and TLS traffic to service tasks.

Model. The control plane sends service endpoints with their routes (a hostname and an optional path), plus settings and certificates.
Each route becomes a `ProxySite`, which is one HAProxy backend, and each ready task fills one of its server slots. A `ProxyConfigPlan`
holds everything else that the configuration depends on, and rendering it is pure.

Hot updates. Task, route and certificate changes go through HAProxy's runtime API, without a reload. That API cannot create backends,
so the configuration includes spare ones for routes without custom settings. A fingerprint covers the parts of the configuration that
cannot change at run time.

Listed hostnames. The names from a route's `hostnames_from` are aliases of its hostname, and never cause a reload
(worker/proxy/listed_hostnames.py).

Reloads. If the fingerprint changes or a hot update fails, a new process starts while the old one keeps serving. The daemon owns the
listening sockets and passes them to each process, so no connection is refused. The old process then drains, and forwards any further
requests to the new process.

Failures. If HAProxy rejects a route's raw configuration lines, only those lines are dropped. A route that fails for any other reason
is disabled (worker/proxy/isolation.py). Both are reported in the node description, and the other routes continue.

Capacity. It follows from the node's memory and descriptors, and no route can use all of it (worker/proxy/capacity.py).

Daemon restarts. HAProxy outlives the daemon. The next daemon adopts the process and recovers its sockets and server state. Routes and
certificates stay unchanged until a manager responds.

Certificates. A hostname uses its route's own certificate, or else an ACME certificate. If it has neither, the node's own CA signs
`localhost` and `internal` names, and other names get a self-signed placeholder.

If all routes are `localhost` names, the proxy listens only on loopback.
"""
