"""Declares the review of the changes that deploy users have made to a followed stack."""

from typing import TypedDict

from common.responses import Timestamp


class ReviewedVariableJson(TypedDict):
    Key: str
    Value: str
    Expression: str  # the text before interpolation, if the value follows other variables
    By: str
    At: Timestamp
    IsChanged: bool


class ReviewedImageJson(TypedDict):
    Service: str
    Image: str
    Digest: str
    Revision: int  # 0 if the image was only pushed to the service's tag
    By: str
    IsCurrent: bool
    IsChanged: bool


class ReviewJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/review.

    `User` is "" if nothing awaits approval. Without `IsComplete`, some changes are unknown, and all that may have changed is marked.
    """

    User: str
    Fingerprint: str
    IsComplete: bool
    Variables: list[ReviewedVariableJson]
    RemovedVariables: list[str]
    Files: list[str]
    FormerFiles: list[str] | None
    Images: list[ReviewedImageJson]
