"""Adds a backup target on a real S3 server, and reads a backup from it."""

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


def test_file_is_downloaded_from_s3() -> None:
    with lab(managers=1, workers=1, form=False) as hosts, s3_server(hosts.hosts[1]) as repository:
        reader = Reader(hosts, "docs/guides/backup.md")
        credentials = f"-e AWS_ACCESS_KEY_ID={ACCESS_KEY} -e AWS_SECRET_ACCESS_KEY={SECRET_KEY}"
        reader.run(f"shoal volume target add offsite {repository} {credentials} > offsite.key")
        reader.run("shoal volume create data")
        directory = reader.run("shoal volume inspect --format '{{.Mountpoint}}' data").strip()
        for text in ("old", "new"):
            hosts.hosts[0].run("sh", "-c", f"echo {text} >{directory}/note")
            reader.run("shoal volume backup data --to offsite")
            assert reader.run("shoal volume download -q data note - --from offsite | tar -xO").strip() == text

        reader.run("shoal volume download data / copy --from offsite")
        assert reader.run("cat copy/note").strip() == "new"
