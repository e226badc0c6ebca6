"""Tests "Content Discovery" in the OCI distribution specification: listing tags, repositories and referrers."""

import re

import pytest

from tests.harness.registry_client import CONFIG, IMAGE, INDEX, RegistryClient, descriptor, digest_of, encode_manifest

TAGS = ["a", "B", "b", "c1", "c10", "c2"]  # in the specification's order


@pytest.fixture
async def tagged(app: RegistryClient) -> RegistryClient:
    data = await app.put_image("a", b"layer")
    for tag in ("c2", "b", "c10", "B", "c1"):
        await app.put_manifest(data, tag)
    return app


def next_page_path(link: str) -> str:
    match = re.fullmatch(r'<(/[^>]+)>; rel="next"', link)
    assert match, link
    return match[1]


async def test_all_tags_in_lexical_order(tagged: RegistryClient) -> None:
    answer = await tagged.ask("GET", "tags/list")
    assert (answer.status, answer.json) == (200, {"name": "team/app", "tags": TAGS})
    assert "Link" not in answer.headers


@pytest.mark.parametrize("count", [1, 2, 4, 5])
async def test_tag_pagination_returns_all_tags(tagged: RegistryClient, count: int) -> None:
    found, path = list[str](), f"tags/list?n={count}"
    while True:
        answer = await tagged.ask("GET", path)
        assert answer.status == 200
        found += answer.json["tags"]
        if "Link" not in answer.headers:
            break
        assert len(answer.json["tags"]) == count
        path = next_page_path(answer.headers["Link"])
    assert found == TAGS


async def test_tag_pagination_edge_cases(tagged: RegistryClient) -> None:
    for query, tags in (
        ("n=0", []),
        ("n=6", TAGS),
        ("n=100", TAGS),
        ("last=c10", ["c2"]),
        ("last=c2", []),
        ("n=2&last=b", ["c1", "c10"]),
        ("last=bb", TAGS[3:]),
    ):
        answer = await tagged.ask("GET", f"tags/list?{query}")
        assert (answer.status, answer.json["tags"]) == (200, tags), query
        assert ("Link" in answer.headers) == (query == "n=2&last=b"), query
    for query in ("n=-1", "n=x"):
        assert (await tagged.ask("GET", f"tags/list?{query}")).status == 400


async def test_a_repository_without_tags_has_an_empty_list(app: RegistryClient) -> None:
    answer = await app.ask("GET", "tags/list")
    assert (answer.status, answer.codes) == (404, ["NAME_UNKNOWN"])
    await app.put_image("", b"layer")
    answer = await app.ask("GET", "tags/list")
    assert (answer.status, answer.json["tags"]) == (200, [])


async def test_catalog_is_sorted_and_paginated(app: RegistryClient) -> None:
    assert (await app.ask("GET", "/v2/_catalog")).json == {"repositories": []}
    for name in ("b", "a/c", "a"):
        await app.of(name).put_blob(b"x")
    answer = await app.ask("GET", "/v2/_catalog?n=2")
    assert answer.json == {"repositories": ["a", "a/c"]}
    assert (await app.ask("GET", next_page_path(answer.headers["Link"]))).json == {"repositories": ["b"]}


async def test_referrers_include_artifact_types_and_annotations(app: RegistryClient) -> None:
    subject = await app.put_image("v1", b"layer")
    about = descriptor(IMAGE, subject)
    sbom = await app.put_image("", subject=about, artifactType="application/sbom", annotations={"org.example": "1"})
    plain = await app.put_image("", b"other", subject=about)
    index = encode_manifest(mediaType=INDEX, manifests=[], subject=about, annotations={"of": "an index"})
    typed = encode_manifest(mediaType=INDEX, manifests=[], subject=about, artifactType="application/sbom")
    for data in (index, typed):
        assert (await app.put_manifest(data, "", INDEX)).status == 201
    answer = await app.ask("GET", f"referrers/{digest_of(subject)}")
    assert (answer.status, answer.headers["Content-Type"]) == (200, INDEX)
    assert (answer.json["schemaVersion"], answer.json["mediaType"]) == (2, INDEX)
    assert "OCI-Filters-Applied" not in answer.headers
    found = {entry.pop("digest"): entry for entry in answer.json["manifests"]}
    assert found == {
        digest_of(sbom): {
            "mediaType": IMAGE, "size": len(sbom), "artifactType": "application/sbom", "annotations": {"org.example": "1"},
        },
        digest_of(plain): {"mediaType": IMAGE, "size": len(plain), "artifactType": CONFIG},
        digest_of(index): {"mediaType": INDEX, "size": len(index), "annotations": {"of": "an index"}},
        digest_of(typed): {"mediaType": INDEX, "size": len(typed), "artifactType": "application/sbom"},
    }  # fmt: skip
    some = await app.ask("GET", f"referrers/{digest_of(subject)}?artifactType=application%2Fsbom")
    assert some.headers["OCI-Filters-Applied"] == "artifactType"
    assert {entry["digest"] for entry in some.json["manifests"]} == {digest_of(sbom), digest_of(typed)}
    none = await app.ask("GET", f"referrers/{digest_of(subject)}?artifactType=application/none")
    assert (none.json["manifests"], none.headers["OCI-Filters-Applied"]) == ([], "artifactType")


async def test_referrer_is_listed_without_subject_until_deleted(app: RegistryClient) -> None:
    about = descriptor(IMAGE, b"some day")
    data = await app.put_image("", subject=about)
    path = f"referrers/{about['digest']}"
    assert [entry["digest"] for entry in (await app.ask("GET", path)).json["manifests"]] == [digest_of(data)]
    assert (await app.of("another/app").ask("GET", path)).json["manifests"] == []
    assert (await app.ask("DELETE", f"manifests/{digest_of(data)}")).status == 202
    answer = await app.ask("GET", path)
    assert (answer.status, answer.json["manifests"]) == (200, [])


async def test_referrers_accept_unknown_repository_but_require_valid_digest(app: RegistryClient) -> None:
    answer = await app.of("nobody/knows").ask("GET", f"referrers/{digest_of(b'x')}")
    assert (answer.status, answer.json["manifests"]) == (200, [])
    answer = await app.ask("GET", "referrers/nonsense")
    assert (answer.status, answer.codes) == (400, ["DIGEST_INVALID"])


async def test_referrers_are_paginated(app: RegistryClient) -> None:
    about = descriptor(IMAGE, b"subject")
    wanted = set()
    for number in range(205):
        data = encode_manifest(mediaType=INDEX, manifests=[], subject=about, annotations={"n": str(number)})
        assert (await app.put_manifest(data, "", INDEX)).status == 201
        wanted.add(digest_of(data))
    first = await app.ask("GET", f"referrers/{about['digest']}")
    second = await app.ask("GET", next_page_path(first.headers["Link"]))
    assert "Link" not in second.headers
    found = [entry["digest"] for answer in (first, second) for entry in answer.json["manifests"]]
    assert (len(found), set(found)) == (205, wanted)
