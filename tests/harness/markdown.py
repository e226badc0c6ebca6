"""Reads the structure of the manual's pages."""

import re
import unicodedata

_CODE_BLOCK = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)


def remove_code_blocks(page: str) -> str:
    return _CODE_BLOCK.sub("", page)


def find_anchors(page: str) -> set[str]:
    """Return a page's explicit anchors, and those that common Markdown renderers generate for its headings."""
    text = remove_code_blocks(page)
    anchors = {f"#{name}" for name in re.findall(r'<a id="([^"]+)">', text)}
    for heading in re.findall(r"^#+ (.+)$", text, re.MULTILINE):
        words = unicodedata.normalize("NFC", re.sub(r"[^\w\- ]", "", heading.lower())).replace(" ", "-")
        anchors.add(f"#{words}")
    return anchors
