"""Sequences in which 0.5.0 deleted data that Docker keeps, or kept an image that Swarm replaces."""

LOSSY_RELEASE = "e7cec61f"
DATA_LOSSES = (
    "edit mount db /data data; compose up -d; write; compose -f compose.test.yaml down -v --remove-orphans",
    "edit mount db /data data; edit profile db debug; compose --profile debug up -d; write; compose down -v",
    "compose up -d; write; edit image db moved; compose up -d; compose down -v",
)
STALE_IMAGE = (
    "login; stack deploy --with-registry-auth; push web private:prod; service update web --force --image private:prod"
)
