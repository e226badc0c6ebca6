"""Lists the client's commands that no area times, each with the benchmark that does, or with the reason."""

_NEEDS_SERVERS = "installs or changes servers over SSH, so package managers and restarts decide its time"
_NEEDS_LOSS = "needs a failover that lost data; `data_loss` measures such failovers"
_WAITS = "runs until it is interrupted, and then takes as long as `cp`, `up` or `attach`"

UNTIMED_COMMANDS = {
    "cluster add": _NEEDS_SERVERS,
    "cluster connect": _NEEDS_SERVERS,
    "cluster create": _NEEDS_SERVERS,
    "cluster take-over": _NEEDS_SERVERS,
    "cluster upgrade": _NEEDS_SERVERS,
    "cluster remove": "`server_maintenance` measures a removal",
    "cluster recover": "timed by `recover`",
    "cluster restore": "a step of `cluster recover`, which `recover` times",
    "cluster migrate": "needs an etcd cluster; `managers` and `etcd_log` time the writes to both stores",
    "service repin": "one write, after a node with host paths is lost",
    "stack cancel": "one write, while a slow build runs",
    "swarm unlock": "needs a restart of the daemon, which `restart` times",
    "system dial-stdio": "the transport of SSH contexts, timed by `remote_up`",
    "volume ack": _NEEDS_LOSS,
    "volume choose": _NEEDS_LOSS,
    "volume revert": _NEEDS_LOSS,
    "volume salvage": _NEEDS_LOSS,
    "compose attach": _WAITS,
    "watch": _WAITS,
    "dashboard": "runs until it is interrupted; the swarm area times the requests that it forwards",
    "web renew": "the certificate authority decides its time; `listed_hostnames` times new certificates",
    "web hostnames": "`listed_hostnames` measures the import of the list",
}
