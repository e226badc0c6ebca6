"""Names what a stack's first deploy does about a Docker Compose project of the same name (`Deployment.import_choice`)."""

from typing import Final

ASK_ABOUT_IMPORT: Final = "ask"  # reject the deploy, with the other two choices
IMPORT_PROJECT: Final = "import"
START_EMPTY: Final = "start empty"
