"""What is not there, to compare with what is there but somebody else's: nobody may tell one from the other."""

import re


def nonexistent_name(text: str) -> str:
    """What nothing is called, and as long. Of a stack `blog` it is a name of no stack."""
    return text.replace("blog", "b1og") if "blog" in text else text[::-1]


def normalize_response(said: str, name: str) -> str:
    """An answer with N for the name that was asked for, the same for a part of it, and without the time."""
    said = re.sub(r'"Since":\d+', "", said.replace(name, "N").replace(name.upper(), "N"))
    return said.replace("b1og", "blog") if nonexistent_name("blog") in name else said
