"""Follows the development guide, with one lab host as the laptop and another as the server."""

import re

from examples.lab.host import Host
from tests.harness.manual import Reader, manual_lab
from tests.harness.wait import until
from tests.projects.project import wait_for_page


def make_development_node(laptop: Host) -> None:
    laptop.stop()
    laptop.run("sh", "-c", "mkdir -p /etc/shoal && echo 'dev = true' >> /etc/shoal/shoald.toml")
    laptop.start()


def connect_docker_tools(reader: Reader, laptop: Host) -> None:
    reader.run("mkdir /var/run/docker.sock")
    reader.run_block("docker.sock", {"sudo systemctl restart shoald": "", "sudo ": ""})
    laptop.stop()
    laptop.start()
    mount = "-v /var/run/docker.sock:/socket"
    reader.run(f"env -u DOCKER_HOST docker run --rm --pull never {mount} nginx test -S /socket")


def create_production_context(reader: Reader, server: Host) -> None:
    """Stand in for `cluster create`, which needs SSH."""
    server.shoal("swarm", "init", "--advertise-addr", server.ip)
    reader.run("shoal cluster api enable; shoal user create me --role admin", server)
    reader.run("base64 -d > production.dockercontext", stdin=reader.run("base64 me.dockercontext", server))
    reader.run("shoal context import production production.dockercontext; shoal context use production")


def test_develop_guide_goes_to_production_and_back() -> None:
    with manual_lab(workers=1, form=False) as hosts, Reader(hosts, "docs/guides/develop.md") as reader:
        laptop, server = hosts.hosts
        make_development_node(laptop)
        assert "Development Node: true" in reader.run("shoal info")
        assert "Hello" in reader.run_through("curl localhost")

        reader.run_block("--watch", {"shoal up --watch": "(exec shoal up --watch) > watch.log 2>&1 & echo $! > pid"})
        until(lambda: "Watching files" in reader.run("cat watch.log"), "watch has started", every=0.5)
        reader.write_file("public/index.html", "Edited")
        until(lambda: wait_for_page(laptop, "localhost:8000") == "Edited", "the edit is served", every=0.5)
        reader.run("kill $(cat pid)")

        connect_docker_tools(reader, laptop)
        create_production_context(reader, server)
        assert "Edited" in reader.run_through("curl 203")
        assert {"DEBUG=1", "SECRET_KEY=development"} <= {*reader.run("shoal compose exec web env").split()}
        environment = reader.run("shoal --context production compose exec web env")
        assert "DEBUG" not in environment
        assert re.search("^SECRET_KEY=[0-9a-f]{64}$", environment, re.M)

        reader.run("shoal --context production exec web sh -c 'echo photo > /www/uploads/photo'")
        reader.run_through("compose cp")
        assert wait_for_page(laptop, "localhost:8000/uploads/photo") == "photo"

        reader.finish()
        assert wait_for_page(laptop, f"{server.ip}:8000") == "Fixed"
        assert wait_for_page(laptop, f"{server.ip}:8000/uploads/photo") == "photo"
        assert "site" not in reader.run("shoal service ls")
