"""Names the files and sockets in HAProxy's working directory."""

from __future__ import annotations

from worker.proxy import quoting

CONFIG_FILE, CHROOT_DIR = "haproxy.cfg", "jail"
TLS_SOCKET, CLEARTEXT_SOCKET = "inner.sock", "clear.sock"  # frontend sockets with and without TLS
LOGIN_SOCKET = "login.sock"
PROBE_SOCKET = "probe.sock"  # for health checks that start with a PROXY protocol header
DASHBOARD_SOCKET = "dashboard.sock"  # in CHROOT_DIR; the daemon listens on it
# Sockets in CHROOT_DIR through which HAProxy connects to itself or to its successor, keyed by environment variable.
INTERNAL_SOCKETS = {"INNER": TLS_SOCKET, "CLEAR": CLEARTEXT_SOCKET, "LOGIN": LOGIN_SOCKET, "PROBE": PROBE_SOCKET}
ROUTES_MAP, ACME_HOSTS_MAP = "routes", "proved"
PASSTHROUGH_MAP, TRUSTED_PROXIES_FILE, BACKENDS_FILE = "through", "trusted", "backends"
HELD_BACKENDS_FILE = "held"  # the backends in which requests wait for a task
PREFERRED_SERVERS_MAP = "preferred"  # by backend, the server that gets the first attempt of every request
LATENCY_BUCKETS_MAP = "buckets"
REQUEST_COUNTERS_FILE = "counters"
STREAMS_TABLE = ".streams"  # a stick table; the keys are "task address/source port"
REPLACED_STREAMS_FILE = "streams"  # the sockets on which replaced processes carry streams
SHARES_MAP = "shares"  # the inputs of the rules in worker/proxy/capacity.py
REPLACED_REQUESTS_FILE = "replaced-requests"  # the open requests of each process when it was replaced
HEALTH_MAP = "health"
HEALTH_KEY = "state"  # the only key in HEALTH_MAP
RAW_ERRORS_FILE, DISABLED_ROUTES_FILE = "refused", "disabled"
CERTIFICATES_DIR, LUA_SCRIPT, USERLISTS_DIR = "certificates", "shoal.lua", "accounts"
PAGES_DIR, CLIENT_CAS_DIR = "pages", "client-cas"
CRT_LIST_FILE = f"{CERTIFICATES_DIR}/list"
LISTED_DIR = "listed"  # for the names from `hostnames_from` (worker/proxy/listed_hostnames.py)
LISTED_HOSTS_MAP = f"{LISTED_DIR}/hosts"  # by name, the ID of the service that lists it
LISTED_CRT_LIST_FILE = f"{LISTED_DIR}/list"
LISTED_UPDATE_MARKER = f"{LISTED_DIR}/updating"  # exists while the process may differ from these files
LISTING_ROUTES_MAP = "listers"  # by service ID, the hostname of its route with `hostnames_from`
LOCAL_CA_FILE = "authority.pem"  # in the persistent directory, which HAProxy cannot read
HEALTH_PORT_FILE = "health-port"  # likewise
DASHBOARD_HOSTNAME_FILE = "dashboard-hostname"  # likewise
NOTABLE_REQUESTS_FILE = "requests.json"  # likewise


def certificate_path(host: str) -> str:
    return f"{CERTIFICATES_DIR}/{quoting.unique_host_name(host)}.pem"


def listed_certificate_path(host: str) -> str:
    return f"{LISTED_DIR}/{quoting.unique_host_name(host)}.pem"


def client_ca_path(secret_id: str) -> str:
    return f"{CLIENT_CAS_DIR}/{quoting.sanitize_name(secret_id)}.pem"
