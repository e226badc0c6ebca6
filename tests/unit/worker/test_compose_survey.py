"""Tests how a node compares a Compose project with a stack, and what it finds on the host."""

import pytest

from common.model.compose_import import ComposeContainer, FoundComposeProject
from worker.compose_import.configuration import digest_variables, list_container_settings, with_differences
from worker.compose_import.host_references import find_host_references
from worker.compose_import.survey import _find_outside_users, survey_docker_roots
from worker.host.docker_roots import find_docker_roots

SERVICE = {"image": "app", "command": "serve s3cret", "environment": {"KEY": "s3cret"}, "ports": ["127.0.0.1:8002:80"]}
CONFIG = {"Hostname": "abc", "Cmd": ["serve", "s3cret"], "Env": ["KEY=s3cret", "PATH=/bin"]}
HOST_CONFIG = {
    "PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8002"}]},
    "RestartPolicy": {"Name": "unless-stopped"},
    "ShmSize": 64 << 20,
}


def compare(service, **fields):
    document = {"Id": "abcdef", "Config": CONFIG, "HostConfig": HOST_CONFIG, "NetworkSettings": {}} | fields
    container = ComposeContainer(
        service="web",
        settings=list_container_settings(document),
        variables=digest_variables(document["Config"]),
        image_variables=["PATH"],
    )
    return with_differences(
        FoundComposeProject(containers=[container]), "api", {"services": {"web": SERVICE | service}}
    )


@pytest.mark.parametrize(
    ("service", "host_config", "text", "needs_acceptance"),
    [
        ({"ports": ["3000:80"]}, {}, "PortBindings changes from 127.0.0.1:8002->80/tcp to 0.0.0.0:3000->80/tcp", True),
        ({"command": "serve admin"}, {}, "Cmd gets another value", True),
        ({"environment": {"KEY": "laptop"}}, {}, "Env.KEY gets another value", True),
        ({"environment": {}}, {}, "Env.KEY is removed", True),
        ({"environment": {"KEY": "s3cret", "DEBUG": "1"}}, {}, "Env.DEBUG is added", True),
        ({"privileged": True}, {}, "Privileged changes from the default to True", True),
        ({}, {"FutureField": "on"}, "FutureField changes from on to the default", True),
        ({}, {"Memory": 100, "MemorySwap": 200}, "Memory changes from 100 to the default", False),
    ],
)
def test_each_difference_is_reported_alone(service, host_config, text, needs_acceptance):
    found = compare(service, HostConfig=HOST_CONFIG | host_config)
    [difference] = found.differences
    assert (difference.text, difference.needs_acceptance) == (f"service web: {text}", needs_acceptance)
    assert "s3cret" not in repr(found)


@pytest.mark.parametrize(("addresses", "is_different"), [(["127.0.0.1"], True), (["::", "0.0.0.0"], False)])
def test_port_is_compared_with_dockers_default_address(addresses, is_different):
    found = compare(
        {"ports": ["8002:80"]},
        HostConfig=HOST_CONFIG | {"PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8002"}]}},
        NetworkSettings={"Ports": {"80/tcp": [{"HostIp": each, "HostPort": "8002"} for each in addresses]}},
    )
    assert any(each.needs_acceptance for each in found.differences) == is_different


def test_only_the_proxy_variables_of_dockers_client_are_ignored():
    found = compare({}, Config=CONFIG | {"Env": [*CONFIG["Env"], "HTTP_PROXY=a", "AUTH_PROXY=b"]})
    assert [each.text for each in found.differences] == ["service web: Env.AUTH_PROXY is removed"]


@pytest.mark.parametrize(
    ("source", "is_writable", "state", "is_refused"),
    [
        ("/srv/blog/data", True, "running", True),
        ("/srv/blog/data/db", True, "paused", True),
        ("/srv/blog/data", False, "running", False),
        ("/srv/blog/data", True, "exited", False),
        ("/srv/blog/other", True, "running", False),
    ],
)
def test_running_writer_of_a_project_directory_prevents_the_import(source, is_writable, state, is_refused):
    own = {
        "Config": {"Labels": {"com.docker.compose.project.working_dir": "/srv/blog"}},
        "Mounts": [{"Type": "bind", "Source": "/srv/blog/data", "RW": True}],
    }
    other = {"Names": ["/cron"], "State": state, "Mounts": [{"Type": "bind", "Source": source, "RW": is_writable}]}
    obstacles = [*_find_outside_users([own], [other])]
    assert obstacles == [f"container cron of another project also uses {source}: stop it first"] * is_refused


def write_files(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize("root", ["mnt/docker", "home/anna/.local/share/docker"])
def test_project_is_found_without_its_dockerd(tmp_path, root):
    files = {
        "etc/docker/daemon.json": '{"data-root": "/mnt/docker"}',
        f"{root}/containers/1/config.v2.json": '{"Config":{"Labels":{"com.docker.compose.project":"blog"}}}',
    }
    write_files(tmp_path, files)
    assert survey_docker_roots(find_docker_roots(tmp_path), "blog").is_incomplete
    assert survey_docker_roots(find_docker_roots(tmp_path), "blo") == FoundComposeProject()


def test_host_files_that_mention_the_project_are_found(tmp_path):
    mentioning = {
        "etc/nginx/sites-enabled/blog": "alias /srv/blog/media/;",
        "etc/systemd/system/multi-user.target.wants/compose@blog.service": "WorkingDirectory=/srv/%i",
        "opt/backup": "#!/bin/sh\ndocker exec blog-db-1 pg_dump",
    }
    others = {"var/spool/cron/crontabs/root": "# cd /srv/blog\n@daily /opt/backup /srv/blog-staging"}
    write_files(tmp_path, mentioning | others)
    found = find_host_references({"/srv/blog", "blog-db-1"}, tmp_path)
    assert found.keys() == {str(tmp_path / name) for name in mentioning}
