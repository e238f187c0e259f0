"""Reads lists with Liana's blocking client and with psycopg, for lianabench.

The type ListDriver in internal/target describes the arguments, the input and the output.
"""

import os
import sys
from collections.abc import Iterable
from datetime import datetime
from pathlib import Path

import lianadb
import psycopg

# A page can be a generator, so that only a check pays for its conversion.
type Page = Iterable[tuple[object, datetime]]


def read_liana(liana: lianadb.Client, ids: str, vertex_type: str, edge_type: str, size: str) -> Page:
    for vertex_id in ids.split(","):
        page = liana.list_edges((vertex_type, vertex_id), edge_type, incoming=True, page_size=int(size))
    return ((edge.src.id, edge.time) for edge in page.edges)


def read_postgres(postgres: psycopg.Connection, ids: str, statement: str) -> Page:
    query = statement.replace("$1", "%s").encode()
    for vertex_id in ids.split(","):
        rows = postgres.execute(query, [vertex_id], prepare=True, binary=True).fetchall()
    return rows


def main(address: str, port: str) -> None:
    ca_file = os.environ["LIANA_CA"]
    tls = lianadb.TLS(ca=Path(ca_file).read_bytes()) if ca_file else None
    liana = lianadb.Client(address, tls=tls, api_key=os.environ["LIANA_KEY"] or None)
    postgres = psycopg.connect(f"postgres://bench@127.0.0.1:{port}/postgres?sslmode=disable", autocommit=True)

    page: Page = []
    for line in sys.stdin:
        answer = ""
        match line.rstrip("\n").split("\t"):
            case ["liana", *fields]:
                page = read_liana(liana, *fields)
            case ["postgres", *fields]:
                page = read_postgres(postgres, *fields)
            case _:
                answer = ",".join(f"{liker} {int(time.timestamp())}" for liker, time in page)
        print(answer, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
