"""A quick start for the Python client. See clients/python/README.md.

    python3 likes.py [HOST:PORT,...]
"""

import sys

import lianadb

with lianadb.Client(sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7400") as client:
    # A session lets a user see their own writes, on any node.
    session = client.session()
    for note in (21, 22, 23):
        result = session.add_edge("user:301", "like", ("note", note), return_count=True)
        print(f"likes of note {note}: {result.count}")
    session.incr_by("note:21", "views")

    # The user's next request can reach another process, which has only the token from a cookie.
    session = client.session(session.token)
    notes = [21, 22, 23, 24]
    feed = session.get_vertices(
        "note", notes, incoming=["like"], metrics=["views"], viewer="user:301", viewer_edges=["like"]
    )
    for i, note in enumerate(notes):
        liked, likes, views = feed.viewer_edges["like"][i], feed.incoming["like"][i], feed.metrics["views"][i]
        print(f"note {note}: liked={liked} likes={likes} views={views}")

    print("my likes:", *(edge.dst.id for edge in session.edges("user:301", "like")))

    try:
        session.add_edge("user:301", "likes", "note:21")
    except lianadb.InvalidError as error:
        print("rejected:", error.reason, error.metadata["field"])
