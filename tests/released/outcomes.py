"""Checks the outcomes that the previous release's guides promise. Change them only when you freeze a release.

Each guide deploys its own checkout over the gallery that the last one, or the release, has left.
"""

import re

from tests.harness.manual import GALLERY_PAGE, WELCOME_PAGE, Reader
from tests.harness.manual_gallery import DOMAIN
from tests.released.freeze import FROZEN
from tests.released.node import GIT_SERVER, Node

HTTP_STATUS = "curl --output /dev/null --write-out '%{http_code} %{redirect_url}'"
READ_TITLE = "shoal exec web cat index.html"
READ_KEY = "shoal exec web sh -c 'echo $DJANGO_SECRET_KEY'"
COMMIT = "git -c user.name=me -c user.email=me@example.com commit -qam change; git update-server-info"
PRODUCTION_FILE = f"services: {{nginx: {{ports: !reset [], x-shoal: {{web: '{DOMAIN}:80'}}}}}}"
VARIABLES = "COMPOSE_FILE=compose.yaml:compose.production.yaml DJANGO_SECRET_KEY=one POSTGRES_PASSWORD=two"


def _check_out(node: Node, guide: str) -> Reader:
    reader = node.open_guide(guide)
    reader.write_file("compose.production.yaml", PRODUCTION_FILE)
    reader.run(f"cp -r {FROZEN}/gallery/* .; shoal env set {VARIABLES}")
    return reader


def _change_title(reader: Reader, title: str) -> None:
    reader.run(f"sed -i 's/<title>[^<]*/<title>{title}/' app/gallery.py")


def deploy_gallery(node: Node) -> None:
    _check_out(node, "tutorial").run("shoal up --wait")


def follow_readme(node: Node) -> None:
    with node.open_guide("README") as reader:
        assert WELCOME_PAGE in reader.run_through("shoal up")


def follow_daily(node: Node) -> None:
    with _check_out(node, "daily") as reader:
        reader.run("shoal up --wait")
        assert "Stack gallery: working" in reader.run_through("shoal status")
        assert "Python 3" in reader.run_through("shoal compose run")
        reader.run_through("pg_restore")
        # Since 0.9.0, a plain rollback stops before it resets a stored value, and prints the command that goes ahead.
        undo = "shoal rollback 2>stop || $(grep -o 'shoal rollback --to [0-9]*' stop)"
        assert "environment.DJANGO_SECRET_KEY" in reader.run_block("--apply", {"shoal rollback": undo})
        reader.skip_through("--apply")
        assert reader.run(READ_KEY) == "one\n"
        assert "maintenance (503)" in reader.run_through("shoal web ls")
        assert len(node.lab.cluster.running("gallery_web")) == 2
    assert "maintenance" not in reader.run("shoal web ls")
    reader.run("shoal service scale web=1")  # the next guide's deploy would keep the count


def follow_deploy(node: Node) -> None:
    with _check_out(node, "deploy") as reader:
        assert reader.run_through("shoal service run").count("removed expired sessions") == 2  # the run and its log
        assert "schema is up to date" in reader.run("shoal logs migrate")


def follow_update(node: Node) -> None:
    with _check_out(node, "update") as reader:
        reader.run("shoal up --wait")
        _change_title(reader, "Updated")
        reader.run_through("shoal plan")
        assert "Updated" in reader.run(READ_TITLE)
        reader.run_through("shoal rollback")
        assert GALLERY_PAGE in reader.run(READ_TITLE)
        _change_title(reader, "Gallery")

        reader.run_through("shoal service scale")
        assert len(node.lab.cluster.running("gallery_nginx")) == 3
        assert re.search(r"new +1 .*\n previous +2 ", reader.run_through("shoal service approve"))
        assert reader.run("shoal service ps -f desired-state=running nginx").count("nginx:1.29") == 3


def follow_https(node: Node) -> None:
    with _check_out(node, "https") as reader:
        assert re.search(rf"https://{DOMAIN} +gallery_nginx +80 +ok", reader.run_through("shoal web ls"))
        reader.run("shoal web trust --print > ca.pem; export CURL_CA_BUNDLE=ca.pem")
        assert reader.run(f"{HTTP_STATUS} http://{DOMAIN}/").endswith(f" https://{DOMAIN}/")
        assert GALLERY_PAGE in reader.run_through("--user alice")
        assert reader.run(f"{HTTP_STATUS} https://{DOMAIN}/admin/") == "401 "
        assert WELCOME_PAGE in reader.run(f"curl https://{DOMAIN}/")


def follow_users(node: Node) -> None:
    with _check_out(node, "users") as reader:
        reader.run_through("shoal --context alice up")
        assert "access to stack staging is denied" in reader.run("! shoal --context alice env set -p staging A=1")
        reader.run_through("shoal user renew alice")
        reader.run("! shoal --context alice service ls")
        reader.run("shoal context import new alice.dockercontext; shoal --context new env set -p staging A=1")


def follow_ci(node: Node) -> None:
    with _check_out(node, "ci") as reader:
        _change_title(reader, "From CI")
        reader.run_through("shoal up --wait")
        assert "From CI" in reader.run(READ_TITLE)
        assert f"ci@{node.lab.hosts[0].ip}" in reader.run("shoal stack history")


def follow_git(node: Node) -> None:
    with _check_out(node, "git") as reader:
        reader.run(f"git init -q -b main; git add *; {COMMIT}")
        reader.run(f"echo first-token > token.txt; ln -s .git gallery.git; busybox httpd -p {GIT_SERVER}")
        assert reader.run("git rev-parse HEAD")[:7] in reader.run_through("shoal stack history")

        reader.run("echo second-token > token.txt")
        reader.run_through("shoal secret rm")
        _change_title(reader, "From Git")
        reader.run(f"{COMMIT}; shoal stack sync gallery; shoal stack follow --stop gallery")
        assert "From Git" in reader.run(READ_TITLE)


GUIDES = {
    "daily": follow_daily,
    "README": follow_readme,
    "deploy": follow_deploy,
    "update": follow_update,
    "https": follow_https,
    "users": follow_users,
    "ci": follow_ci,
    "git": follow_git,
}
