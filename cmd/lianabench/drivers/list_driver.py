"""Reads lists with Liana's client and with psycopg, for lianabench.

The type ListDriver in internal/target describes the arguments, the input and the output. If the first argument is
--asyncio, both clients are asynchronous.
"""

import argparse
import asyncio
import os
import sys
from collections.abc import Callable, Iterable
from datetime import datetime
from functools import partial
from pathlib import Path

import lianadb
import psycopg

# A page can be a generator, so that only a check pays for its conversion.
type Page = Iterable[tuple[object, datetime]]


def read_liana(liana: lianadb.Client, ids: str, vertex_type: str, edge_type: str, size: str) -> Page:
    for vertex_id in ids.split(","):
        page = liana.list_edges((vertex_type, vertex_id), edge_type, incoming=True, page_size=int(size))
    return ((edge.src.id, edge.time) for edge in page.edges)


async def read_liana_async(liana: lianadb.AsyncClient, ids: str, vertex_type: str, edge_type: str, size: str) -> Page:
    for vertex_id in ids.split(","):
        page = await liana.list_edges((vertex_type, vertex_id), edge_type, incoming=True, page_size=int(size))
    return ((edge.src.id, edge.time) for edge in page.edges)


def read_postgres(postgres: psycopg.Connection, ids: str, statement: str) -> Page:
    query = statement.replace("$1", "%s").encode()
    for vertex_id in ids.split(","):
        rows = postgres.execute(query, [vertex_id], prepare=True, binary=True).fetchall()
    return rows


async def read_postgres_async(postgres: psycopg.AsyncConnection, ids: str, statement: str) -> Page:
    query = statement.replace("$1", "%s").encode()
    for vertex_id in ids.split(","):
        cursor = await postgres.execute(query, [vertex_id], prepare=True, binary=True)
        rows = await cursor.fetchall()
    return rows


def serve(from_liana: Callable[..., Page], from_postgres: Callable[..., Page]) -> None:
    page: Page = []
    for line in sys.stdin:
        answer = ""
        match line.rstrip("\n").split("\t"):
            case ["liana", *fields]:
                page = from_liana(*fields)
            case ["postgres", *fields]:
                page = from_postgres(*fields)
            case _:
                answer = ",".join(f"{liker} {int(time.timestamp())}" for liker, time in page)
        print(answer, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--asyncio", action="store_true")
    parser.add_argument("address")
    parser.add_argument("port")
    args = parser.parse_args()

    ca_file = os.environ["LIANA_CA"]
    tls = lianadb.TLS(ca=Path(ca_file).read_bytes()) if ca_file else None
    api_key = os.environ["LIANA_KEY"] or None
    url = f"postgres://bench@127.0.0.1:{args.port}/postgres?sslmode=disable"

    if args.asyncio:
        run = asyncio.new_event_loop().run_until_complete
        async_liana = lianadb.AsyncClient(args.address, tls=tls, api_key=api_key)
        async_postgres = run(psycopg.AsyncConnection.connect(url, autocommit=True))
        serve(
            lambda *fields: run(read_liana_async(async_liana, *fields)),
            lambda *fields: run(read_postgres_async(async_postgres, *fields)),
        )
    else:
        liana = lianadb.Client(args.address, tls=tls, api_key=api_key)
        postgres = psycopg.connect(url, autocommit=True)
        serve(partial(read_liana, liana), partial(read_postgres, postgres))


if __name__ == "__main__":
    main()
