"""Tests that Shoal leaves a server's ports to the programs that are already there."""

import json

from tests.harness.lab import call_host_api, lab


def test_server_listens_only_for_requested_routes_and_not_on_dockers_port() -> None:
    with lab(1, 0) as hosts:
        server = hosts.managers[0]
        published = json.dumps({"PortBindings": {"80/tcp": [{"HostPort": "5000"}]}})
        container = "/opt/docker/containers/flask"
        server.run("mkdir", "/run/opt", "/run/opt-work")
        server.run(
            "mount", "-t", "overlay", "-o", "lowerdir=/opt,upperdir=/run/opt,workdir=/run/opt-work", "opt", "/opt"
        )
        server.run("mkdir", "-p", "/opt/shoal/releases", container, "/etc/docker")
        server.run("sh", "-c", f"echo '{published}' >{container}/hostconfig.json")
        server.run("sh", "-c", """echo '{"data-root": "/opt/docker"}' >/etc/docker/daemon.json""")
        server.stop()
        server.start()

        def deploy(**extension: object) -> str:
            web = {"image": "busybox", "pull_policy": "never", "command": "httpd -f", "stop_signal": "SIGKILL"}
            services = {"web": {**web, "ports": ["8080:80"], "x-shoal": extension}}
            file = hosts.folder.path / "site.json"
            file.write_text(json.dumps({"name": "site", "services": services}))
            return server.shoal("up", "--wait", "-f", str(file), timeout=120)

        def optional_ports() -> set[int]:
            sockets = server.run("ss", "-Hltn")
            return {port for port in (80, 443, 5000) if f":{port} " in sockets}

        assert ".localhost" not in deploy()
        call_host_api(server, "/shoal/v1/cluster/web/ready")
        assert not optional_ports()

        deploy(web="site.localhost:80")
        hosts.cluster.until(lambda: optional_ports() == {80, 443}, "the proxy listens")
