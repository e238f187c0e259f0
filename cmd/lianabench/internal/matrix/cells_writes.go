package matrix

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
)

// writeCells write to notes of their own, so that each cell starts with the same counts in both systems.
func (b *Bench) writeCells() []cell {
	return []cell{
		b.likeCell("Like", "Go", goClientCPU, 1, b.addEdge),
		b.likeCell("Like", "JSON", serverCPU, 1, b.addEdgeJSON),
		b.likeCell("Batch of likes", "Go", goClientCPU, smallPage, b.addEdges),
		b.likeCell("Batch of likes", "Go", goClientCPU, largePage, b.addEdges),
		b.incrementCell("Go", goClientCPU, b.increment),
		b.incrementCell("JSON", serverCPU, b.incrementJSON),
	}
}

// likeCell adds size favorites in a call, each from a new user. The answer is the new count of the first note.
func (b *Bench) likeCell(
	feature, via string, cost cost, size int, add func(context.Context, []client.Edge) error,
) cell {
	// The counts are locked in order, so that concurrent batches cannot deadlock.
	const batch = `WITH added AS (
			INSERT INTO favorite_edges SELECT *, now() FROM unnest($1::bigint[], $2::bigint[])
			ON CONFLICT DO NOTHING RETURNING dst)
		INSERT INTO favorite_counts SELECT dst, count(*) FROM added GROUP BY dst ORDER BY dst
		ON CONFLICT (note) DO UPDATE SET n = favorite_counts.n + excluded.n`
	const one = `WITH added AS (
			INSERT INTO favorite_edges VALUES ($1, $2, now()) ON CONFLICT DO NOTHING RETURNING dst)
		INSERT INTO favorite_counts SELECT dst, 1 FROM added
		ON CONFLICT (note) DO UPDATE SET n = favorite_counts.n + 1`

	newUser := b.data.newIDs()
	notes := newGroup("note", series(b.data.newIDs(), 0, largePage))

	liana := func(ctx context.Context, i int) (answer, error) {
		edges := make([]client.Edge, size)
		for n, note := range notes.page(i, size).vertices {
			edges[n] = client.E(vertex("user", newUser(i*size+n)), "favorite", note)
		}
		return func() ([]string, error) { return counts(ctx, b.liana, edges[0].Dst.In("favorite")) }, add(ctx, edges)
	}

	peer := func(ctx context.Context, i int) (_ answer, err error) {
		page := notes.page(i, size).ids
		if size == 1 {
			_, err = b.postgres.Pool().Exec(ctx, one, newUser(i), page[0])
		} else {
			_, err = b.postgres.Pool().Exec(ctx, batch, series(newUser, i, size), page)
		}
		return b.later(ctx, "SELECT n FROM favorite_counts WHERE note = $1", page[0]), err
	}

	unit := "edges"
	if size == 1 {
		unit = "edge"
	}
	return cell{
		feature: feature, via: via, size: counted(size, unit), cost: cost, liana: liana, peer: peer,
		writes: true, alone: size == largePage,
	}
}

func (b *Bench) addEdge(ctx context.Context, edges []client.Edge) error {
	_, err := b.liana.Client().AddEdge(ctx, edges[0])
	return err
}

func (b *Bench) addEdgeJSON(ctx context.Context, edges []client.Edge) error {
	e := edges[0]
	_, err := b.liana.HTTP(ctx, "/v1/edges", fmt.Sprintf(
		`{"edge":{"src":{"type":"user","id":%q},"type":%q,"dst":{"type":"note","id":%q}}}`, e.Src.ID, e.Type, e.Dst.ID))
	return err
}

func (b *Bench) addEdges(ctx context.Context, edges []client.Edge) error {
	return mutate(ctx, b.liana, additions(edges))
}

func additions(edges []client.Edge) []client.Mutation {
	mutations := make([]client.Mutation, len(edges))
	for i, e := range edges {
		mutations[i] = client.Mutation{Op: client.Add, Edge: e}
	}
	return mutations
}

// incrementCell counts a share of a note. The answer is the new value.
func (b *Bench) incrementCell(via string, cost cost, increment func(notes group) call) cell {
	notes := newGroup("note", series(b.data.newIDs(), 0, largePage))
	return cell{
		feature: "Increment", via: via, size: "1 counter", cost: cost, writes: true, liana: increment(notes),
		peer: b.sql(`INSERT INTO share_counts VALUES ($1, 1)
			ON CONFLICT (note) DO UPDATE SET n = share_counts.n + 1 RETURNING n`, keysOf(notes)),
	}
}

func (b *Bench) increment(notes group) call {
	return func(ctx context.Context, i int) (answer, error) {
		result, err := b.liana.Client().IncrBy(ctx, notes.vertex(i).Metric("shares"), 1)
		return single(result.Value), err
	}
}

func (b *Bench) incrementJSON(notes group) call {
	request := func(i int) (path, body string) {
		return "/v1/counters:incr", fmt.Sprintf(
			`{"increment":{"counter":{"vertex":{"type":"note","id":%q},"metric":"shares"},"delta":1}}`,
			notes.vertex(i).ID)
	}
	return jsonCall(b, request, func(result struct{ Value string }) answer { return single(result.Value) })
}
