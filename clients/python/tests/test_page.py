"""Tests the reader of dense pages without a server."""

import random
from datetime import timedelta

import pytest

import lianadb.pb as pb
from lianadb import EdgeDetails, LabelCounts, LianaError
from lianadb._errors import EPOCH
from lianadb._page import Page

REQUEST = pb.GetVerticesRequest(
    counts=[pb.ListKind()],
    metrics=["views"],
    metric_windows=[pb.MetricWindow()],
    viewer_edges=["like", "react"],
    include_details=True,
    top_labels=[pb.ListTop()],
)
SAMPLE = bytes.fromhex(
    "04"
    "01000000 02000000 03000000 ffffffff 05000000 06000000"  # values
    "00 02"  # edges
    "07000000 0161 0162 026364"  # names
    "00000000 02000000 02000000 07000000 00000000"  # offsets and other
    "02000000 09000000 00000000 08000000"  # pairs
    "00000000 00000000 00000000"  # the details of the first column
    "00000000 00000000 0a000000 0b00000000000000 200c"
)


def read(data: bytes) -> Page:
    return Page(REQUEST, pb.GetVerticesResponse(dense=data, metric_windows=[pb.WindowColumn()]), 2)


def test_page_has_every_column() -> None:
    page = read(SAMPLE)
    assert (page.counts, page.metrics, page.windows[0].values) == ([[1, 2]], [[3, 2**32 - 1]], [5, 6])
    assert page.edges == [[False, False], [False, True]]
    assert page.labels == [[LabelCounts({"cd": 9, "a": 8}, 7), LabelCounts({}, 0)]]

    time, expiry = EPOCH + timedelta(microseconds=11), EPOCH + timedelta(microseconds=12)
    assert page.details == [[None, None], [None, EdgeDetails(time, {}, [], expiry)]]


def test_wide_cells_are_signed() -> None:
    response = pb.GetVerticesResponse(dense=bytes.fromhex("08 feffffffffffffff 0000000001000000"))
    assert Page(pb.GetVerticesRequest(metrics=["views"]), response, 2).metrics == [[-2, 2**32]]


def test_bits_continue_in_the_next_byte() -> None:
    page = Page(pb.GetVerticesRequest(viewer_edges=["like"]), pb.GetVerticesResponse(dense=b"\x04\x81\x02"), 10)
    assert [row for row, exists in enumerate(page.edges[0]) if exists] == [0, 7, 9]


def test_old_server_is_named() -> None:
    with pytest.raises(LianaError, match="upgrade the servers"):
        read(b"")


def test_page_of_another_size_is_rejected() -> None:
    for data in [SAMPLE + b"\0", *(SAMPLE[:size] for size in range(1, len(SAMPLE)))]:
        with pytest.raises(LianaError, match="cannot decode the page"):
            read(data)


def test_missing_columns_outside_the_dense_form_are_rejected() -> None:
    with pytest.raises(LianaError, match="cannot decode the page"):
        Page(REQUEST, pb.GetVerticesResponse(dense=SAMPLE), 2)

    request = pb.GetVerticesRequest(newest_neighbors=[pb.ListTop()])
    with pytest.raises(LianaError, match="cannot decode the page"):
        Page(request, pb.GetVerticesResponse(dense=b"\x04", newest_neighbors=[pb.NeighborsColumn()]), 2)


def test_damaged_page_is_rejected_or_complete() -> None:
    rng, rejected, rounds = random.Random(1), 0, 5000
    for _ in range(rounds):
        data = bytearray(SAMPLE)
        for _ in range(rng.randint(1, 3)):
            data[rng.randrange(len(data))] = rng.choice([0, 1, 2, 8, 0x80, 0xFF, rng.randrange(256)])

        try:
            page = read(bytes(data))
        except LianaError:
            rejected += 1
            continue
        assert {len(column) for column in page.counts + page.metrics} == {2}
        assert [len(column) for column in page.labels] == [2]
        assert [[edge is not None for edge in column] for column in page.details] == page.edges
    assert 0 < rejected < rounds
