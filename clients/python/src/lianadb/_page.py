"""Reads a feed page in the dense form, which GetVerticesResponse.dense in graph.proto describes."""

import struct
from itertools import chain, islice, pairwise

from google.protobuf.message import DecodeError

import lianadb.pb as pb
from lianadb._errors import Code, LianaError
from lianadb._results import EdgeDetails, LabelCounts, WindowColumn, details_of, neighbors_of, range_of

# These map the size of a number to its format in the module struct.
_FORMATS = {4: "I", 8: "q"}
_POSITION_BYTES = 4
_TIME = struct.Struct("<q")
_BITS_OF_BYTE = [tuple(bool(byte >> bit & 1) for bit in range(8)) for byte in range(256)]


class Page:
    """The columns of a response, in the order of the request. A damaged response raises a LianaError."""

    __slots__ = ("counts", "details", "edges", "labels", "metrics", "neighbors", "windows")

    def __init__(self, request: pb.GetVerticesRequest, response: pb.GetVerticesResponse, rows: int) -> None:
        data = response.dense
        if not data:
            message = "the server is too old for this client's get_vertices; upgrade the servers first"
            raise LianaError(message, code=Code.UNIMPLEMENTED)

        try:
            reader = _Reader(data, rows)
            self.counts = reader.values(len(request.counts))
            self.metrics = reader.values(len(request.metrics))
            sums = reader.values(len(request.metric_windows))
            self.edges = [reader.bits() for _ in range(len(request.viewer_edges))]
            self.labels = [reader.labels() for _ in range(len(request.top_labels))]
            self.details = [reader.details(column) for column in self.edges] if request.include_details else []
            reader.end()

            ranges, neighbors = response.metric_windows, response.newest_neighbors
            _check(len(ranges) == len(sums) and len(neighbors) == len(request.newest_neighbors))
            self.windows = [WindowColumn(values, range_of(ranges[i].range)) for i, values in enumerate(sums)]
            self.neighbors = [neighbors_of(neighbors[i]) for i in range(len(neighbors))]
            _check(all(len(column) == rows for column in self.neighbors))
        except (ValueError, OverflowError, DecodeError) as error:
            raise LianaError(f"cannot decode the page: {error}", code=Code.INTERNAL) from error


def _check(condition: bool) -> None:
    if not condition:
        raise ValueError("it is malformed or does not match its request")


class _Reader:
    """Reads the sections of a dense page in order. It converts each array of numbers in one step."""

    __slots__ = ("_cell_bytes", "_data", "_position", "_rows")

    def __init__(self, data: bytes, rows: int) -> None:
        _check(data[0] in _FORMATS)
        self._data = data
        self._rows = rows
        self._cell_bytes = data[0]
        self._position = 1

    def end(self) -> None:
        _check(self._position == len(self._data))

    def values(self, columns: int) -> list[list[int]]:
        return [list(self._numbers(self._rows, self._cell_bytes)) for _ in range(columns)]

    def bits(self) -> list[bool]:
        bitmap = self._take((self._rows + 7) // 8)
        return list(islice(chain.from_iterable(map(_BITS_OF_BYTE.__getitem__, bitmap)), self._rows))

    def labels(self) -> list[LabelCounts]:
        names = self._names()
        offsets = self._offsets(self._cell_bytes)
        others = self._numbers(self._rows, self._cell_bytes)
        cells = self._numbers(2 * offsets[-1], self._cell_bytes)

        indexes = cells[::2]
        _check(not indexes or (min(indexes) >= 0 and max(indexes) < len(names)))
        pairs = list(zip(map(names.__getitem__, indexes), cells[1::2], strict=True))
        return [LabelCounts(dict(pairs[offsets[i] : offsets[i + 1]]), other) for i, other in enumerate(others)]

    def details(self, exists: list[bool]) -> list[EdgeDetails | None]:
        positions = self._offsets(_POSITION_BYTES)
        data = self._take(positions[-1])

        column: list[EdgeDetails | None] = [None] * self._rows
        for row, (start, end) in enumerate(pairwise(positions)):
            if exists[row] or start != end:
                _check(exists[row] and end - start >= _TIME.size)
                edge = pb.EdgeDetails.FromString(data[start + _TIME.size : end])
                edge.time = _TIME.unpack_from(data, start)[0]
                column[row] = details_of(edge)
        return column

    def _names(self) -> list[str]:
        data = self._take(self._numbers(1, _POSITION_BYTES)[0])
        names, start = [], 0
        while start < len(data):
            end = start + 1 + data[start]
            names.append(data[start + 1 : end].decode())
            start = end
        _check(start == len(data))
        return names

    def _offsets(self, size: int) -> list[int]:
        """Reads the start of each row in the array that follows, and then the end of the last."""
        offsets = list(self._numbers(self._rows + 1, size))
        _check(offsets[0] == 0 and offsets == sorted(offsets))
        return offsets

    def _numbers(self, count: int, size: int) -> tuple[int, ...]:
        data = self._take(count * size)
        return struct.unpack(f"<{count}{_FORMATS[size]}", data)

    def _take(self, size: int) -> bytes:
        data = self._data[self._position : self._position + size]
        _check(len(data) == size)
        self._position += size
        return data
