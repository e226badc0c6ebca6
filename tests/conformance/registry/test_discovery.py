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
    response = await tagged.request("GET", "tags/list")
    assert (response.status, response.json) == (200, {"name": "team/app", "tags": TAGS})
    assert "Link" not in response.headers


@pytest.mark.parametrize("count", [1, 2, 4, 5])
async def test_tag_pagination_returns_all_tags(tagged: RegistryClient, count: int) -> None:
    entries, path = list[str](), f"tags/list?n={count}"
    while True:
        response = await tagged.request("GET", path)
        assert response.status == 200
        entries += response.json["tags"]
        if "Link" not in response.headers:
            break
        assert len(response.json["tags"]) == count
        path = next_page_path(response.headers["Link"])
    assert entries == TAGS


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
        response = await tagged.request("GET", f"tags/list?{query}")
        assert (response.status, response.json["tags"]) == (200, tags), query
        assert ("Link" in response.headers) == (query == "n=2&last=b"), query
    for query in ("n=-1", "n=x"):
        assert (await tagged.request("GET", f"tags/list?{query}")).status == 400


async def test_a_repository_without_tags_has_an_empty_list(app: RegistryClient) -> None:
    response = await app.request("GET", "tags/list")
    assert (response.status, response.codes) == (404, ["NAME_UNKNOWN"])
    await app.put_image("", b"layer")
    response = await app.request("GET", "tags/list")
    assert (response.status, response.json["tags"]) == (200, [])


async def test_catalog_is_sorted_and_paginated(app: RegistryClient) -> None:
    assert (await app.request("GET", "/v2/_catalog")).json == {"repositories": []}
    for name in ("b", "a/c", "a"):
        await app.for_repository(name).put_blob(b"x")
    response = await app.request("GET", "/v2/_catalog?n=2")
    assert response.json == {"repositories": ["a", "a/c"]}
    assert (await app.request("GET", next_page_path(response.headers["Link"]))).json == {"repositories": ["b"]}


async def test_referrers_include_artifact_types_and_annotations(app: RegistryClient) -> None:
    subject = await app.put_image("v1", b"layer")
    subject_descriptor = descriptor(IMAGE, subject)
    sbom = await app.put_image(
        "", subject=subject_descriptor, artifactType="application/sbom", annotations={"org.example": "1"}
    )
    plain = await app.put_image("", b"other", subject=subject_descriptor)
    index = encode_manifest(mediaType=INDEX, manifests=[], subject=subject_descriptor, annotations={"of": "an index"})
    typed = encode_manifest(mediaType=INDEX, manifests=[], subject=subject_descriptor, artifactType="application/sbom")
    for data in (index, typed):
        assert (await app.put_manifest(data, "", INDEX)).status == 201
    response = await app.request("GET", f"referrers/{digest_of(subject)}")
    assert (response.status, response.headers["Content-Type"]) == (200, INDEX)
    assert (response.json["schemaVersion"], response.json["mediaType"]) == (2, INDEX)
    assert "OCI-Filters-Applied" not in response.headers
    entries = {entry.pop("digest"): entry for entry in response.json["manifests"]}
    assert entries == {
        digest_of(sbom): {
            "mediaType": IMAGE, "size": len(sbom), "artifactType": "application/sbom", "annotations": {"org.example": "1"},
        },
        digest_of(plain): {"mediaType": IMAGE, "size": len(plain), "artifactType": CONFIG},
        digest_of(index): {"mediaType": INDEX, "size": len(index), "annotations": {"of": "an index"}},
        digest_of(typed): {"mediaType": INDEX, "size": len(typed), "artifactType": "application/sbom"},
    }  # fmt: skip
    filtered = await app.request("GET", f"referrers/{digest_of(subject)}?artifactType=application%2Fsbom")
    assert filtered.headers["OCI-Filters-Applied"] == "artifactType"
    assert {entry["digest"] for entry in filtered.json["manifests"]} == {digest_of(sbom), digest_of(typed)}
    unmatched = await app.request("GET", f"referrers/{digest_of(subject)}?artifactType=application/none")
    assert (unmatched.json["manifests"], unmatched.headers["OCI-Filters-Applied"]) == ([], "artifactType")


async def test_referrer_is_listed_without_subject_until_deleted(app: RegistryClient) -> None:
    subject_descriptor = descriptor(IMAGE, b"some day")
    data = await app.put_image("", subject=subject_descriptor)
    path = f"referrers/{subject_descriptor['digest']}"
    assert [entry["digest"] for entry in (await app.request("GET", path)).json["manifests"]] == [digest_of(data)]
    assert (await app.for_repository("another/app").request("GET", path)).json["manifests"] == []
    assert (await app.request("DELETE", f"manifests/{digest_of(data)}")).status == 202
    response = await app.request("GET", path)
    assert (response.status, response.json["manifests"]) == (200, [])


async def test_referrers_accept_unknown_repository_but_require_valid_digest(app: RegistryClient) -> None:
    response = await app.for_repository("nobody/knows").request("GET", f"referrers/{digest_of(b'x')}")
    assert (response.status, response.json["manifests"]) == (200, [])
    response = await app.request("GET", "referrers/nonsense")
    assert (response.status, response.codes) == (400, ["DIGEST_INVALID"])


async def test_referrers_are_paginated(app: RegistryClient) -> None:
    subject_descriptor = descriptor(IMAGE, b"subject")
    expected = set()
    for number in range(205):
        data = encode_manifest(
            mediaType=INDEX, manifests=[], subject=subject_descriptor, annotations={"n": str(number)}
        )
        assert (await app.put_manifest(data, "", INDEX)).status == 201
        expected.add(digest_of(data))
    first = await app.request("GET", f"referrers/{subject_descriptor['digest']}")
    second = await app.request("GET", next_page_path(first.headers["Link"]))
    assert "Link" not in second.headers
    entries = [entry["digest"] for response in (first, second) for entry in response.json["manifests"]]
    assert (len(entries), set(entries)) == (205, expected)
