"""Helps to check that responses about another user's object are indistinguishable from those about a nonexistent one."""

import re


def nonexistent_name(text: str) -> str:
    """Return a nonexistent name of the same length. A name in the stack `blog` moves to a nonexistent stack."""
    return text.replace("blog", "b1og") if "blog" in text else text[::-1]


def normalize_response(response: str, name: str) -> str:
    """Normalize a response for comparison: replace the requested name with N, restore the stack name and drop the timestamp."""
    response = re.sub(r'"(Since|Until)":\d+', "", response.replace(name, "N").replace(name.upper(), "N"))
    return response.replace("b1og", "blog") if nonexistent_name("blog") in name else response
