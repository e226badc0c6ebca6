"""Adds a backup target on a real S3 server."""

from tests.harness.lab import lab
from tests.harness.manual import Reader
from tests.harness.s3 import ACCESS_KEY, SECRET_KEY, s3_server


def test_target_with_a_wrong_secret_is_not_stored() -> None:
    with lab(managers=1, workers=1, form=False) as hosts, s3_server(hosts.hosts[1]) as repository:
        reader = Reader(hosts, "docs/guides/backup.md")
        add = f"shoal volume target add offsite {repository} -e AWS_ACCESS_KEY_ID={ACCESS_KEY} -e AWS_SECRET_ACCESS_KEY"
        assert "was not added" in reader.run(f"! {add}=mistyped > offsite.key")

        reader.run(f"{add}={SECRET_KEY} > offsite.key")
        reader.run("shoal volume check offsite --key-file offsite.key")
