"""Demonstrates likes, a feed page, pagination, session tokens and retries. See docs/clients.md.

    python3 likes.py [ADDR]
"""

import random
import sys
import time
import uuid

import grpc
from liana.v1 import counters_pb2, counters_pb2_grpc, graph_pb2, graph_pb2_grpc, types_pb2

# UNKNOWN and a broken connection can follow a write that was applied. Retrying is still safe,
# because every write below has a request ID.
RETRYABLE = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN, grpc.StatusCode.ABORTED}


def call(method, request, timeout=5.0):
    """Sends a request and retries temporary failures until the timeout."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return method(request, timeout=deadline - time.monotonic())
        except grpc.RpcError as err:
            delay = random.uniform(0.05, 0.3)
            if err.code() not in RETRYABLE or time.monotonic() + delay > deadline:
                raise
            time.sleep(delay)


class Session:
    """Makes one user's reads see all of their writes. Store the token in a cookie."""

    def __init__(self, token=""):
        self.token = token

    def write(self, method, request):
        request.token = self.token
        request.request_id = str(uuid.uuid4())
        response = call(method, request)
        self.token = response.token  # It covers the previous token and this write.
        return response

    def read(self, method, request):
        request.consistency.token = self.token
        return call(method, request)


def main(channel):
    graph, counters = graph_pb2_grpc.GraphStub(channel), counters_pb2_grpc.CountersStub(channel)
    # IDs are strings in the API, even if the vertex type has integer IDs.
    user = {"type": "user", "id": "301"}
    notes = [{"type": "note", "id": str(n)} for n in range(21, 25)]

    session = Session()
    for note in notes[:3]:
        edge = {"src": user, "type": "like", "dst": note}
        added = session.write(graph.AddEdge, graph_pb2.AddEdgeRequest(edge=edge, return_count=True))
        print(f"likes of note {note['id']}: {added.count}")
    view = {"counter": {"vertex": notes[0], "metric": "views"}, "delta": 1}
    session.write(counters.IncrBy, counters_pb2.IncrByRequest(increment=view))

    # The user's next request can reach another application server, which has only the cookie.
    session = Session(session.token)
    feed = session.read(graph.GetVertices, graph_pb2.GetVerticesRequest(
        vertices={"types": ["note"], "ids": [note["id"] for note in notes]},
        counts=[{"type": "like", "direction": types_pb2.IN}], metrics=["views"],
        viewer=user, viewer_edges=["like"]))
    for i, note in enumerate(notes):
        print(f"note {note['id']}: liked={feed.viewer_edges[0].exists[i]}",
              f"likes={feed.counts[0].values[i]} views={feed.metrics[0].values[i]}")

    liked = []
    request = graph_pb2.ListEdgesRequest(
        vertex=user, type="like", direction=types_pb2.OUT, order=types_pb2.NEWEST_FIRST, page_size=2)
    while True:
        page = session.read(graph.ListEdges, request)
        liked += [edge.dst.id for edge in page.edges]
        if not page.next_page_token:
            break
        request.page_token = page.next_page_token
    print("my likes:", *liked)


if __name__ == "__main__":
    with grpc.insecure_channel(sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7400") as channel:
        main(channel)
