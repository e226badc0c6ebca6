"""Checks that the patterns of popular compose projects behave as under Docker Compose, locally and from a remote client.

Each docstring names projects that use the pattern.
"""

import json
import os
from dataclasses import replace

import pytest

from tests.harness.git_repository import GitRepository
from tests.harness.wait import until
from tests.projects.project import Project, wait_for_page

pytestmark = pytest.mark.slow
DATABASE = """
    services:
      db:
        image: example/database
        restart: always
        volumes: ["./postgres:/data"]
"""


# Project files


def test_mounted_files_reach_every_replica(project: Project) -> None:
    """Plausible, ELK and dockprom mount single files, with and without `ro` and SELinux options."""
    compose_file = """
        services:
          app:
            image: example/app
            deploy: {mode: global}
            volumes:
              - ./conf/first.xml:/etc/app/first.xml:ro
              - ./conf/second.yml:/etc/app/second.yml:ro,Z
              - ./Caddyfile:/etc/Caddyfile
              - {type: bind, source: ./conf/empty, target: /etc/empty, read_only: true}
              - ${PWD}/conf/first.xml:/etc/absolute.xml:ro
    """
    files = {"conf/first.xml": "1", "conf/second.yml": "2", "Caddyfile": "3", "conf/empty": ""}
    project.write({"compose.yaml": compose_file, **files})
    project.up()

    paths = ["/etc/app/first.xml", "/etc/app/second.yml", "/etc/Caddyfile", "/etc/empty", "/etc/absolute.xml"]
    for host in project.target.hosts:
        container = host.docker("ps", "--quiet", "--filter", f"label=com.docker.compose.project={project.name}")
        assert host.docker("exec", container.strip(), "cat", *paths) == "1231"


def test_mounted_directory_keeps_modes_and_symlinks(project: Project) -> None:
    """Superset, n8n and NetBox run mounted scripts."""
    compose_file = """
        services:
          app:
            image: example/app
            entrypoint: /docker/start.sh
            volumes: ["./docker:/docker:z,ro"]
    """
    script = "#!/bin/sh\necho started >/tmp/state\nexec sleep 9999\n"
    project.write({"compose.yaml": compose_file, "docker/start.sh": script, "docker/keys/a b.pem": "key"})
    (project.directory / "docker/keys/a b.pem").chmod(0o600)
    (project.directory / "docker/current").symlink_to("keys/a b.pem")
    (project.directory / "docker/empty").mkdir()
    project.up()

    assert project.exec("app", "cat /tmp/state; readlink /docker/current") == "started\nkeys/a b.pem"
    assert project.exec("app", "stat -Lc %a /docker/current; stat -c %F /docker/empty") == "600\ndirectory"
    assert project.exec("app", "touch /docker/new 2>/dev/null || echo refused") == "refused"


def test_edited_file_reaches_only_its_service(project: Project) -> None:
    compose_file = """
        services:
          proxy: {image: example/app, volumes: ["./nginx.conf:/nginx.conf:ro"]}
          cache: {image: example/app, volumes: ["./redis.conf:/redis.conf:ro"]}
    """
    project.write({"compose.yaml": compose_file, "nginx.conf": "old", "redis.conf": "same"})
    project.up()
    cache_task = project.running_task("cache")["ID"]

    project.write({"nginx.conf": "new"})
    project.up()
    assert project.exec("proxy", "cat /nginx.conf") == "new"
    assert project.running_task("cache")["ID"] == cache_task


def test_files_are_mounted_inside_other_mounts(project: Project) -> None:
    """mailcow, Supabase and Sentry put files into mounted directories and named volumes."""
    compose_file = """
        services:
          app:
            image: example/app
            volumes:
              - ./data/web:/web:z
              - ./data/conf/vars.php:/web/inc/vars.php:z
              - state:/state
              - ./data/conf/vars.php:/state/vars.php:ro
        volumes:
          state:
    """
    project.write({"compose.yaml": compose_file, "data/web/inc/lib.php": "1", "data/conf/vars.php": "2"})
    project.up()
    assert project.exec("app", "cat /web/inc/lib.php /web/inc/vars.php /state/vars.php") == "122"


def test_paths_above_the_compose_file_are_mounted(project: Project) -> None:
    """RAGFlow keeps its compose file in docker/ and mounts directories of the repository."""
    compose_file = """
        services:
          app: {image: example/app, volumes: ["../conf/app.conf:/app.conf:ro", "../history:/history"]}
    """
    project.write({"docker/compose.yaml": compose_file, "conf/app.conf": "setting"})
    GitRepository(project.directory).commit({})
    project.compose("-f", "docker/compose.yaml", "up", "--wait")
    script = "cat /app.conf >/history/copy; cat /history/copy"
    assert project.compose("-f", "docker/compose.yaml", "exec", "-T", "app", "sh", "-ec", script) == "setting"


def test_whole_project_is_mounted_and_edited(project: Project) -> None:
    """Laravel Sail mounts `.`, writes logs into it, and has a dot in its service's name."""
    compose_file = """
        services:
          laravel.test: {image: example/app, volumes: [".:/var/www/html"]}
          client: {image: example/app}
    """
    project.write({"compose.yaml": compose_file, "public/index.php": "old", "storage/logs/.gitignore": "*"})
    project.up()
    project.exec("laravel.test", "echo request >/var/www/html/storage/logs/app.log")

    project.write({"public/index.php": "new"})
    project.up()
    assert project.exec("client", "wget -qO- http://laravel.test/var/www/html/public/index.php") == "new"
    assert project.exec("laravel.test", "cat /var/www/html/storage/logs/app.log") == "request"


def test_file_of_the_whole_project_is_also_mounted_elsewhere(project: Project) -> None:
    """Laravel Sail mounts `.` into the application, and one of its scripts into MySQL."""
    compose_file = f"""
        services:
          app:
            image: example/app
            volumes: [".:/app"]
            deploy: {{placement: {{constraints: [node.hostname=={project.target.hosts[-1].name}]}}}}
          db:
            image: example/app
            volumes: ["./vendor/init.sh:/init.sh"]
            deploy: {{placement: {{constraints: [node.hostname=={project.target.hosts[0].name}]}}}}
    """
    project.write({"compose.yaml": compose_file, "vendor/init.sh": "script"})
    project.up()
    project.exec("app", "echo request >/app/app.log")
    tasks = [project.running_task(service)["ID"] for service in ("app", "db")]

    project.up()
    assert [project.running_task(service)["ID"] for service in ("app", "db")] == tasks
    assert project.exec("app", "cat /app/vendor/init.sh; wget -qO- http://db/init.sh") == "scriptscript"


def test_edit_reaches_a_directory_that_the_application_also_writes(project: Project) -> None:
    """SearXNG and mailcow generate files next to their settings."""
    compose_file = """
        services:
          app: {image: example/app, volumes: ["./searxng:/etc/searxng:rw"]}
    """
    project.write({"compose.yaml": compose_file, "searxng/settings.yml": "old"})
    project.up()
    project.exec("app", "echo generated >/etc/searxng/uwsgi.ini")

    project.write({"searxng/settings.yml": "new "})
    project.up()
    assert project.exec("app", "cat /etc/searxng/settings.yml /etc/searxng/uwsgi.ini") == "new generated"


def test_file_that_the_application_writes_is_kept(project: Project) -> None:
    """Traefik's acme.json and File Browser's database are single writable files."""
    compose_file = """
        services:
          proxy: {image: example/app, volumes: ["./acme.json:/acme.json"]}
    """
    project.write({"compose.yaml": compose_file, "acme.json": ""})
    (project.directory / "acme.json").chmod(0o600)
    project.up()
    project.exec("proxy", "echo certificate >/acme.json")

    project.compose("down")
    project.up()
    assert project.exec("proxy", "cat /acme.json; stat -c %a /acme.json") == "certificate\n600"


# Data directories


def test_data_directory_survives_the_stack(project: Project) -> None:
    """Gitea, Vaultwarden and Uptime Kuma keep their data in a directory that does not exist yet."""
    project.write({"compose.yaml": DATABASE})
    project.up()
    project.exec("db", "echo precious >/data/row")

    project.compose("stop")
    assert project.compose("run", "--rm", "-T", "db", "cat", "/data/row") == "precious"
    project.compose("down", "--volumes")
    project.up()
    assert project.exec("db", "cat /data/row") == "precious"


def test_data_directory_from_a_variable_is_found_by_a_second_checkout(project: Project) -> None:
    """Immich and Mattermost name their directories in .env. Locally, as in Compose, only the same path has the data."""
    files = {"compose.yaml": DATABASE.replace("./postgres", "${DB_LOCATION}"), ".env": "DB_LOCATION=./volumes/db"}
    project.write(files)
    project.up()
    project.exec("db", "echo precious >/data/row")

    if project.target.is_local:
        assert (project.directory / "volumes/db/row").read_text() == "precious\n"
    else:
        colleague = replace(project, directory=project.home / "colleague")
        colleague.write(files)
        colleague.up("--force-recreate")
        assert colleague.exec("db", "cat /data/row") == "precious"


def test_services_share_directories_and_their_subdirectories(project: Project) -> None:
    """Mastodon, Authentik, Dify and Supabase share uploads between services."""
    compose_file = """
        services:
          web: {image: example/app, volumes: ["./public/system:/system"]}
          worker: {image: example/app, volumes: ["./public/system/:/system:z"]}
          thumbnails: {image: example/app, volumes: ["./public/system/cache:/cache"]}
          proxy: {image: example/app, volumes: ["./public:/public:ro"]}
    """
    project.write({"compose.yaml": compose_file, "public/robots.txt": "0\n"})
    project.up()

    project.exec("web", "echo 1 >/system/upload")
    project.exec("thumbnails", "echo 2 >/cache/small")
    assert project.exec("worker", "cat /system/upload /system/cache/small") == "1\n2"
    assert project.exec("proxy", "cd /public; cat robots.txt system/upload system/cache/small") == "0\n1\n2"


def test_unprivileged_user_writes_after_an_init_service(project: Project) -> None:
    """Airflow's init service mounts `.` and gives its subdirectories to the user of the other services."""
    compose_file = """
        x-common: &common
          image: example/app
          user: "50000:0"
          volumes: ["${PROJECT_DIR:-.}/dags:/dags", "${PROJECT_DIR:-.}/logs:/logs"]
          depends_on:
            init: {condition: service_completed_successfully}
        services:
          scheduler: *common
          worker: *common
          init:
            image: example/app
            command: sh -ec 'mkdir -p /sources/logs; echo ready >/sources/logs/init; chown -R 50000:0 /sources/logs'
            volumes: ["${PROJECT_DIR:-.}:/sources"]
    """
    project.write({"compose.yaml": compose_file, "dags/daily.py": "dag\n"})
    project.up()
    project.exec("worker", "cat /dags/daily.py >/logs/run")

    project.write({"dags/hourly.py": "added\n"})
    project.up()
    assert project.exec("scheduler", "cat /logs/init /logs/run /dags/hourly.py") == "ready\ndag\nadded"


def test_unprivileged_user_writes_to_a_prepared_directory(project: Project) -> None:
    """Mattermost's instructions create the directories and give them to the image's user."""
    compose_file = """
        services:
          app: {image: example/app, user: "2000:2000", read_only: true, tmpfs: [/tmp], volumes: ["./config:/config:rw"]}
    """
    project.write({"compose.yaml": compose_file})
    (project.directory / "config").mkdir()
    os.chown(project.directory / "config", 2000, 2000)
    project.up()
    assert project.exec("app", "echo saved >/config/config.json; cat /config/config.json") == "saved"


def test_home_directory_and_host_paths_stay_with_their_services(project: Project) -> None:
    """Jitsi shares directories under ~ between services. Many projects mount the host's time zone."""
    compose_file = """
        services:
          web: {image: example/app, volumes: ["${CONFIG}/web:/config:Z", "${CONFIG}/transcripts:/transcripts:Z"]}
          transcriber:
            image: example/app
            volumes: ["${CONFIG}/transcripts:/transcripts:Z", "/etc/localtime:/etc/localtime:ro"]
    """
    project.write({"compose.yaml": compose_file, ".env": "CONFIG=~/.meet-cfg"})
    project.up()
    project.exec("web", "echo key >/config/key")
    project.exec("transcriber", "test -f /etc/localtime; echo text >/transcripts/first")

    project.compose("down")
    project.up()
    assert project.exec("web", "cat /config/key /transcripts/first") == "key\ntext"


def test_named_and_anonymous_volumes_survive_updates(project: Project) -> None:
    """Nextcloud and Frappe share named volumes. Some databases have only their image's VOLUME."""
    compose_file = """
        services:
          app: {image: example/app, volumes: ["html:/html"]}
          cron: {image: example/app, volumes: ["html:/html:z"]}
          db: {image: example/database}
        volumes:
          html:
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    project.exec("app", "echo page >/html/index")
    project.exec("db", "echo precious >/data/row")

    project.up("--force-recreate")
    assert project.exec("cron", "cat /html/index") == "page"
    assert project.exec("db", "cat /data/row") == "precious"


def test_external_volume_from_an_install_script(project: Project) -> None:
    """Sentry's installer creates its volumes, and runs one-off commands before the first `up`."""
    compose_file = """
        services:
          db: {image: example/app, volumes: ["data:/data", "./sentry:/etc/sentry"]}
        volumes:
          data: {external: true, name: "${COMPOSE_PROJECT_NAME}-postgres"}
    """
    project.write({"compose.yaml": compose_file, "sentry/config.yml": "schema"})
    assert project.compose("version", "--short")
    project.shoal("volume", "create", f"{project.name}-postgres")
    project.compose("--ansi", "never", "run", "--pull=missing", "--rm", "db", "cp", "/etc/sentry/config.yml", "/data")

    project.up()
    assert project.exec("db", "cat /data/config.yml") == "schema"


def test_shared_directory_joins_an_external_volume(project: Project) -> None:
    """Sentry's GeoIP updater starts first, and shares a directory with services that have an external volume."""
    compose_file = """
        services:
          geoip: {image: example/app, volumes: ["./geoip:/geoip"], depends_on: [cache]}
          cache: {image: example/app, volumes: ["cache:/data"]}
          web: {image: example/app, volumes: ["data:/data", "./geoip:/geoip:ro"], depends_on: [geoip]}
        volumes:
          cache: {external: true, name: "${COMPOSE_PROJECT_NAME}-cache"}
          data: {external: true, name: "${COMPOSE_PROJECT_NAME}-data"}
    """
    project.write({"compose.yaml": compose_file})
    for volume in ("cache", "data"):
        project.shoal("volume", "create", f"{project.name}-{volume}")
    project.up()

    project.exec("geoip", "echo cities >/geoip/City.mmdb")
    assert project.exec("web", "cat /geoip/City.mmdb") == "cities"


# Names, networks and ports


def test_container_names_aliases_and_long_names_resolve(project: Project) -> None:
    """Immich and Supabase set container names, and Sentry's service names exceed a DNS label with the stack's prefix."""
    long_name = "snuba-subscription-consumer-generic-metrics-distributions"
    compose_file = f"""
        services:
          db: {{image: example/app, container_name: shop_postgres}}
          realtime: {{image: example/app, container_name: realtime-dev.shop-realtime}}
          cache: {{image: example/app, hostname: redis, networks: {{default: {{aliases: [valkey]}}}}}}
          {long_name}: {{image: example/app, links: ["db:database"]}}
    """
    project.write({"compose.yaml": compose_file})
    project.up()

    for name in ("db", "shop_postgres", "realtime-dev.shop-realtime", "redis", "valkey", "database", long_name):
        assert project.exec(long_name, f"wget -qO- http://{name}/") == "published"
    for name in ("shop_postgres", "realtime-dev.shop-realtime"):
        assert project.shoal("exec", name, "cat", "/index.html") == "published"


def test_static_addresses_and_internal_networks(project: Project) -> None:
    """mailcow and wg-easy assign addresses. Mastodon and Dify isolate their back ends."""
    compose_file = """
        services:
          resolver: {image: example/app, networks: {mail: {ipv4_address: 172.22.1.254}}}
          web: {image: example/app, networks: [mail, back]}
          db: {image: example/app, networks: [back]}
        networks:
          mail: {driver: bridge, ipam: {config: [{subnet: 172.22.1.0/24}]}}
          back: {internal: true}
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    assert project.exec("web", "wget -qO- http://172.22.1.254/ http://db/") == "published\npublished"
    assert project.exec("db", "timeout 2 wget -qO- http://172.22.1.254/ || echo isolated") == "isolated"


def test_well_known_ports_are_free_next_to_another_project(project: Project) -> None:
    """Reverse proxies publish 80 and 443, changedetection.io 5000, and Pi-hole one port for both protocols."""
    neighbor = replace(project, name=f"{project.name}-neighbor", directory=project.home / "neighbor")
    neighbor.write({"compose.yaml": "services: {web: {image: example/app, ports: ['8080:80']}}"})
    compose_file = """
        services:
          proxy:
            image: example/app
            ports: ["80:80", "443:80", "443:443/udp", "127.0.0.1:5000:80", "5353:80/tcp", "5353:53/udp"]
    """
    project.write({"compose.yaml": compose_file})
    try:
        neighbor.up()
        project.up()
        for port in (80, 443, 5000, 5353, 8080):
            assert wait_for_page(project.host_of("proxy"), f"http://127.0.0.1:{port}/") == "published"
    finally:
        neighbor.compose("down")


def test_node_local_ports_keep_their_node(project: Project) -> None:
    """Mastodon publishes on loopback for the host's reverse proxy, and Plane uses host mode."""
    compose_file = """
        services:
          web: {image: example/app, ports: ["127.0.0.1:3000:80"]}
          proxy: {image: example/app, ports: [{target: 80, published: 3001, mode: host}]}
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    hosts = {3000: project.host_of("web"), 3001: project.host_of("proxy")}

    project.up("--force-recreate")
    project.compose("down")
    project.up()
    for port, host in hosts.items():
        assert wait_for_page(host, f"http://127.0.0.1:{port}/") == "published"


def test_proxy_on_the_host_network_reaches_a_loopback_port(project: Project) -> None:
    """SearXNG's Caddy uses the host's network and proxies to localhost."""
    compose_file = """
        services:
          caddy: {image: example/app, network_mode: host, command: sleep 9999}
          search: {image: example/app, ports: ["127.0.0.1:8081:80"]}
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    assert project.exec("caddy", "wget -qO- http://127.0.0.1:8081/") == "published"


def test_docker_socket_lists_containers_by_compose_labels(project: Project) -> None:
    """Authentik, Supabase, mailcow and Traefik use Docker's socket."""
    compose_file = """
        services:
          watchdog: {image: example/app, volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]}
    """
    project.write({"compose.yaml": compose_file})
    project.up()

    host = project.host_of("watchdog")
    socket_inode = host.run("stat", "-Lc", "%i %F", "/run/shoal/shoal.sock").strip()
    assert project.exec("watchdog", "stat -c '%i %F' /var/run/docker.sock") == socket_inode
    container = host.docker("ps", "--quiet", "--filter", f"label=com.docker.compose.project={project.name}").strip()
    labels = json.loads(host.docker("inspect", "--format", "{{json .Config.Labels}}", container))
    assert labels["com.docker.compose.service"] == "watchdog"


def test_docker_socket_lists_all_containers_of_the_project(project: Project) -> None:
    """The FastAPI template's Traefik finds its backends through Docker's socket."""
    compose_file = """
        services:
          backend: {image: example/app, deploy: {replicas: 3}}
          db: {image: example/app, volumes: ["data:/data"]}
        volumes: {data: {}}
    """
    override = """
        services:
          proxy: {image: example/app, volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]}
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    db = project.running_task("db")

    def lists_all_containers() -> bool:
        label = f"label=com.docker.compose.project={project.name}"
        return len(project.host_of("proxy").docker("ps", "--quiet", "--filter", label).split()) == 5

    project.write({"compose.override.yaml": override})
    project.up()
    until(lists_all_containers, "the running services have joined the proxy")
    assert project.running_task("db")["ID"] == db["ID"]

    project.compose("down", "--volumes")
    project.up()
    assert lists_all_containers()


# Images, variables and startup


def test_published_image_is_pulled_and_other_images_are_built(project: Project) -> None:
    """Zulip has `image` and `build` for a published image. cookiecutter-django builds images with local names."""
    compose_file = """
        services:
          published: {image: example/app, build: .}
          django: {image: "${COMPOSE_PROJECT_NAME}_django", build: {context: ., args: {TEXT: built}}}
          worker: {build: {context: ., args: {TEXT: unnamed}}}
    """
    dockerfile = "FROM example/app\nARG TEXT=wrong\nRUN echo $TEXT >/index.html\n"
    project.write({"compose.yaml": compose_file, "Dockerfile": dockerfile})
    project.up()
    pages = project.exec("worker", "wget -qO- http://published/ http://django/ http://worker/")
    assert pages.split() == ["published", "built", "unnamed"]


def test_variables_reach_the_container_unchanged(project: Project) -> None:
    """Paperless-ngx has templates in variables. NetBox and Zulip use env files, secrets and an override file."""
    compose_file = """
        services:
          app:
            image: example/app
            env_file: [env/app.env, {path: env/local.env, required: false}]
            environment:
              FORMAT: "{{ created_year }}/{{ .Title }}"
              URL: "postgres://${DB_USER:-app}:$${literal}@db"
            secrets: [password]
        secrets:
          password: {file: ./secrets/password}
    """
    override = "services: {app: {environment: {MODE: override}}}"
    files = {"env/app.env": "KEY='a$b #c'", "secrets/password": "hidden", ".env": "DB_USER=shop"}
    project.write({"compose.yaml": compose_file, "compose.override.yaml": override, **files})
    project.up()

    values = project.exec("app", 'printf "%s\\n" "$FORMAT" "$URL" "$KEY" "$MODE"; cat /run/secrets/password')
    expected = ["{{ created_year }}/{{ .Title }}", "postgres://shop:${literal}@db", "a$b #c", "override", "hidden"]
    assert values.splitlines() == expected


def test_included_and_extended_files_mount_their_own_paths(project: Project) -> None:
    """RAGFlow includes a base file and selects services by profile. Immich extends services."""
    compose_file = """
        include: [base/compose.yaml]
        services:
          app: {extends: {file: shared/common.yaml, service: common}}
          debug: {image: example/app, profiles: [debug], volumes: ["./missing.conf:/app.conf:ro"]}
    """
    files = {
        "base/compose.yaml": "services: {db: {image: example/app, profiles: [db], volumes: ['./init.sql:/init.sql']}}",
        "base/init.sql": "included",
        "shared/common.yaml": "services: {common: {image: example/app, volumes: ['./app.conf:/app.conf:ro']}}",
        "shared/app.conf": "extended",
        ".env": "COMPOSE_PROFILES=db",
    }
    project.write({"compose.yaml": compose_file, **files})
    project.up()
    assert sorted(project.compose("ps", "--services").split()) == ["app", "db"]
    assert project.exec("app", "cat /app.conf; wget -qO- http://db/init.sql") == "extendedincluded"


def test_startup_waits_for_health_migrations_and_hooks(project: Project) -> None:
    """Frappe, Superset and the FastAPI template migrate before they start."""
    compose_file = """
        services:
          db:
            image: example/app
            healthcheck: {test: "wget -qO- http://127.0.0.1/", interval: 1s}
          migrate:
            image: example/app
            command: wget -qO /state/migrated http://db/
            volumes: ["state:/state"]
            depends_on: {db: {condition: service_healthy}}
          app:
            image: example/app
            command: sh -ec 'cp /state/prepared /tmp/seen; exec sleep 9999'
            pre_start: [{command: cp /state/migrated /state/prepared}]
            volumes: ["state:/state"]
            depends_on: {migrate: {condition: service_completed_successfully}}
        volumes:
          state:
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    assert project.exec("app", "cat /tmp/seen") == "published"


def test_kernel_settings_apply(project: Project) -> None:
    """wg-easy, ELK and SearXNG set capabilities, sysctls and limits."""
    compose_file = """
        services:
          app:
            image: example/app
            cap_drop: [ALL]
            cap_add: [NET_ADMIN, NET_BIND_SERVICE]
            security_opt: ["no-new-privileges:true"]
            sysctls: [net.ipv4.ip_forward=1]
            ulimits: {nofile: {soft: 4096, hard: 8192}}
            shm_size: 128mb
            extra_hosts: ["host.docker.internal:host-gateway"]
    """
    project.write({"compose.yaml": compose_file})
    project.up()
    assert project.exec("app", "cat /proc/sys/net/ipv4/ip_forward; ulimit -n") == "1\n4096"
    assert project.exec("app", "grep CapEff /proc/1/status").endswith("0000000000001400")
    assert "size=131072k" in project.exec("app", "grep /dev/shm /proc/mounts")
    assert project.exec("app", "grep -c host.docker.internal /etc/hosts") != "0"


# Maintenance scripts


def test_upgrade_instructions_keep_the_data(project: Project) -> None:
    """Plausible and Paperless-ngx document upgrades with `stop`, `rm`, `pull` and `down`."""
    project.write({"compose.yaml": DATABASE})
    project.up()
    project.exec("db", "echo precious >/data/row; echo goodbye >/proc/1/fd/1")
    until(lambda: "goodbye" in project.compose("logs", "db"), "the line is logged")

    project.compose("stop", "db")
    assert "goodbye" in project.compose("logs", "db")
    project.compose("cp", "db:/data/row", "row")
    assert (project.directory / "row").read_text() == "precious\n"

    for command in ("rm --force db", "pull", "create", "up -d --no-recreate", "down db"):
        project.compose(*command.split())
    project.up()
    assert project.exec("db", "cat /data/row") == "precious"


def test_backup_to_a_client_directory_is_delivered_or_refused(project: Project) -> None:
    """Zulip documents backups with `run -v DIRECTORY:/backup`."""
    project.write({"compose.yaml": DATABASE})
    project.up()
    project.exec("db", "echo precious >/data/row")
    backups = project.home / "backups"
    backups.mkdir()

    result = project.try_shoal("compose", "run", "--rm", "-v", f"{backups}:/backup", "db", "cp", "/data/row", "/backup")
    if project.target.is_local or result.returncode == 0:
        assert (backups / "row").read_text() == "precious\n"
    else:
        assert str(backups) in result.stderr
