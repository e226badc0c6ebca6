"""Follows the variables guide with the real sops."""

import re
from pathlib import Path

from tests.harness.conda import find_or_install_program
from tests.harness.manual import manual_lab
from tests.harness.manual_gallery import GalleryReader

READ_SECRET = "shoal exec web cat /run/secrets/api_key"


def test_variables_guide_deploys_and_rotates_a_secret() -> None:
    sops = Path(find_or_install_program("sops", "go-sops"))
    keygen = find_or_install_program("age-keygen", "age")
    with manual_lab(workers=0, form=False) as hosts, GalleryReader(hosts, "docs/guides/variables.md") as reader:
        reader.check_out(only="web")
        reader.run(f"export PATH={sops.parent}:$PATH SOPS_AGE_KEY_FILE=$HOME/age.key")
        recipient = re.search(r"age1\w+", reader.run(f"{keygen} -o age.key"))[0]
        reader.run(f"EDITOR='sed -i -n 1iAPI_KEY=first-key' sops edit --age {recipient} secrets.env")
        assert "API_KEY=ENC[" in reader.run("cat secrets.env")

        reader.run_through("sops decrypt")
        assert reader.run(READ_SECRET) == "first-key"

        reader.run_block("pass show", {"pass show gallery/api-key": "echo second-key"})
        reader.run("shoal up --wait")
        assert reader.run(READ_SECRET) == "second-key"
