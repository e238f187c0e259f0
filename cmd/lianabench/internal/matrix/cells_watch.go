package matrix

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"

	"github.com/redis/rueidis"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// A backlog is a series of new favorites, in Liana's change log and in a Redis stream. Each call reads all of it.
type backlog struct {
	*Bench
	stream string
	id     func(int) int64
	token  string // precedes the changes
}

func (b *Bench) watchCells() []cell {
	newCell := func(via string, cost cost, watch func(*backlog, context.Context, int) (answer, error)) cell {
		l := &backlog{Bench: b, stream: "changes:" + via, id: b.data.newIDs()}
		return cell{
			feature: "Watch", via: via, size: counted(b.data.jobEdges, "changes"), cost: cost,
			againstRedis: true, alone: true, unordered: true, setup: l.write, peer: l.readStream,
			liana: func(ctx context.Context, i int) (answer, error) { return watch(l, ctx, i) },
		}
	}
	return []cell{newCell("Go", goClientCPU, (*backlog).watch), newCell("JSON", serverCPU, (*backlog).watchJSON)}
}

func (l *backlog) write(ctx context.Context) error {
	for batch, err := range l.liana.Client().Watch(ctx, client.WatchQuery{UntilCaughtUp: true}) {
		if err != nil {
			return err
		}
		l.token = batch.ResumeToken
	}

	var mutations []client.Mutation
	var commands []rueidis.Completed
	for i := range l.data.jobEdges {
		e := client.E(vertex("user", l.id(i)), "favorite", l.data.ordinary.vertex(i))
		e.Time = l.data.today
		mutations = append(mutations, client.Mutation{Op: client.Add, Edge: e})

		commands = append(commands, l.redisRESP.B().Xadd().Key(l.stream).Id("*").FieldValue().
			FieldValue("kind", "EDGE_ADDED").FieldValue("type", e.Type).
			FieldValue("src", e.Src.ID).FieldValue("dst", e.Dst.ID).
			FieldValue("time", strconv.FormatInt(e.Time.UnixMicro(), 10)).Build())
	}

	if err := sendAll(ctx, l.redisRESP, commands); err != nil {
		return err
	}
	return mutate(ctx, l.liana, mutations)
}

// mutate applies any number of mutations.
func mutate(ctx context.Context, node target.LianaNode, mutations []client.Mutation) error {
	for batch := range slices.Chunk(mutations, loadBatch) {
		if _, err := node.Client().MutateEdges(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

func (l *backlog) watch(ctx context.Context, _ int) (answer, error) {
	var batches [][]client.Change
	for batch, err := range l.liana.Client().Watch(ctx, client.WatchQuery{ResumeToken: l.token, UntilCaughtUp: true}) {
		if err != nil {
			return nil, err
		}
		batches = append(batches, batch.Changes)
	}

	return eachOfPages(batches, func(c client.Change) string {
		return row(c.Edge.Src.ID, c.Edge.Dst.ID, c.Edge.Time)
	}), nil
}

func (l *backlog) watchJSON(ctx context.Context, _ int) (answer, error) {
	text, err := l.liana.HTTP(ctx, "/v1/changes:watch?until_caught_up=true&resume_token="+url.QueryEscape(l.token), "")

	// A stream fails with the status 200.
	if _, failure, failed := bytes.Cut(text, []byte(`{"error":`)); failed {
		return nil, fmt.Errorf("the watch has failed: %s", failure)
	}

	return func() (rows []string, _ error) {
		for line := range bytes.Lines(text) {
			var message struct {
				Result struct{ Changes []struct{ Edge jsonEdge } }
			}
			if err := json.Unmarshal(line, &message); err != nil {
				return nil, err
			}
			for _, change := range message.Result.Changes {
				rows = append(rows, change.Edge.whole())
			}
		}
		return rows, nil
	}, err
}

func (l *backlog) readStream(ctx context.Context, _ int) (answer, error) {
	return l.readStreams(ctx, l.stream)
}

// readStreams reads all edges in some streams of Redis.
func (b *Bench) readStreams(ctx context.Context, streams ...string) (answer, error) {
	var pages [][]rueidis.XRangeEntry
	for _, stream := range streams {
		for start := "-"; ; {
			command := b.redisRESP.B().Xrange().Key(stream).Start(start).End("+").Count(largePage).Build()
			page, err := b.redisRESP.Do(ctx, command).AsXRange()
			if err != nil {
				return nil, err
			}

			pages = append(pages, page)
			if len(page) < largePage {
				break
			}
			start = "(" + page[len(page)-1].ID
		}
	}

	return eachOfPages(pages, func(e rueidis.XRangeEntry) string {
		return row(e.FieldValues["src"], e.FieldValues["dst"], e.FieldValues["time"])
	}), nil
}

// eachOfPages is like each, and also leaves the joining of the pages to the check.
func eachOfPages[T any](pages [][]T, format func(T) string) answer {
	return func() ([]string, error) { return each(slices.Concat(pages...), format)() }
}
