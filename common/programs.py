"""Lists the programs that workers recognize in a container. Nothing else from a command line is reported, since it may hold secrets."""

PROXY_PROGRAMS = frozenset({"caddy", "envoy", "haproxy", "httpd", "nginx", "openresty", "traefik", "varnishd"})
SERVER_PROGRAMS = frozenset(
    {"daphne", "fpm", "granian", "gunicorn", "hypercorn", "puma", "unicorn", "uvicorn", "uwsgi"}
)
WORKER_PROGRAMS = frozenset({"celery", "dramatiq", "resque", "sidekiq"})
INTERPRETERS = frozenset({"bun", "deno", "dotnet", "java", "node", "php", "python", "ruby"})
KNOWN_PROGRAMS = PROXY_PROGRAMS | SERVER_PROGRAMS | WORKER_PROGRAMS | INTERPRETERS
