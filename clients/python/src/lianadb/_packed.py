"""Reads a page of edges, which the server usually sends by column. PackedEdges in graph.proto describes that form.

Each access to a field of a message is slow, so the loops here read only lists and local variables.
"""

from itertools import accumulate, islice, pairwise

import lianadb.pb as pb
from lianadb._errors import EPOCH, Code, LianaError
from lianadb._results import MICROSECOND, Edge, EdgePage, edge_of, optional_time_of
from lianadb._types import Vertex


def edge_page_of(response: pb.ListEdgesResponse, owner: Vertex) -> EdgePage:
    """Converts a page of the edges of `owner`. A damaged response raises a LianaError."""
    if not response.HasField("packed"):
        return EdgePage([edge_of(edge) for edge in response.edges], response.next_page_token)

    packed = response.packed
    try:
        edges = _edges_of(packed, owner)
        _set_expiry(edges, packed)
        _set_texts(edges, packed)
    except (ValueError, OverflowError) as error:
        raise LianaError(f"cannot decode the page: {error}", code=Code.INTERNAL) from error
    return EdgePage(edges, response.next_page_token)


def _edges_of(packed: pb.PackedEdges, owner: Vertex) -> list[Edge]:
    """Returns the edges without their labels, properties and expiry."""
    numbers, strings = packed.neighbor_ids[:], packed.neighbor_string_ids[:]
    if numbers and strings:
        raise ValueError("it has two columns of IDs")

    # tuple.__new__ skips the constructor of Vertex, which is written in Python.
    edge_type, neighbor_type, new = packed.type, packed.neighbor_type, tuple.__new__
    neighbors = [new(Vertex, (neighbor_type, text)) for text in strings or map(str, numbers)]
    owners = [owner] * len(neighbors)
    sources, destinations = (neighbors, owners) if packed.incoming else (owners, neighbors)

    return [
        Edge(src, edge_type, dst, EPOCH + MICROSECOND * micros, {}, [], None)
        for src, dst, micros in zip(sources, destinations, packed.times[:], strict=True)
    ]


def _set_expiry(edges: list[Edge], packed: pb.PackedEdges) -> None:
    if column := packed.expire_at[:]:
        for edge, micros in zip(edges, column, strict=True):
            edge.expire_at = optional_time_of(micros)


def _set_texts(edges: list[Edge], packed: pb.PackedEdges) -> None:
    """Sets the labels and the properties."""
    label_counts, property_counts = packed.label_counts[:], packed.property_counts[:]
    text, lengths = packed.text, packed.text_lengths[:]
    if sum(label_counts) + 2 * sum(property_counts) != len(lengths) or sum(lengths) != len(text):
        raise ValueError("its text does not match its counts")
    if not label_counts and not property_counts:
        return

    texts = iter([text[start:end].decode() for start, end in pairwise(accumulate(lengths, initial=0))])
    zeros = [0] * len(edges)
    for edge, labels, properties in zip(edges, label_counts or zeros, property_counts or zeros, strict=True):
        if labels:
            edge.labels.extend(islice(texts, labels))
        for _ in range(properties):
            name = next(texts)
            edge.properties[name] = next(texts)
