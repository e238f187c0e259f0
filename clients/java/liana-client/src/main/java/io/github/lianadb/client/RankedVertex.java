package io.github.lianadb.client;

/** An entry of a ranking: a vertex with its number of edges, the sum of their weights or the value of its metric. */
public record RankedVertex(Vertex vertex, long count) {}
