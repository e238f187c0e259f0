package matrix

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

func vertex(vertexType string, id int64) client.Vertex {
	return client.V(vertexType, strconv.FormatInt(id, 10))
}

// keysOf returns the arguments of a query that takes one vertex of each group.
func keysOf(groups ...group) func(input int) []any {
	return func(input int) []any {
		keys := make([]any, len(groups))
		for i, g := range groups {
			keys[i] = g.key(input)
		}
		return keys
	}
}

// sql returns a call that runs a prepared statement.
func (b *Bench) sql(statement string, args func(input int) []any) call {
	return func(ctx context.Context, input int) (answer, error) {
		return query(ctx, b.postgres.Pool(), statement, args(input)...)
	}
}

// A value holds one column of a row in a query's result. Only the field for the column's type is set.
type value struct {
	number int64
	text   string
	time   time.Time
}

// query runs a statement whose columns have the types bigint, text and timestamptz.
func query(ctx context.Context, pool *pgxpool.Pool, statement string, args ...any) (answer, error) {
	rows, err := pool.Query(ctx, statement, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	var current, all []value
	var targets []any
	for rows.Next() {
		if current == nil {
			current = make([]value, len(rows.FieldDescriptions()))
			for i, field := range rows.FieldDescriptions() {
				targets = append(targets, current[i].field(field.DataTypeOID))
			}
		}
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		all = append(all, current...)
	}

	return func() (texts []string, _ error) {
		for values := range slices.Chunk(all, max(len(current), 1)) {
			var columns []any
			for _, v := range values {
				columns = append(columns, v.get())
			}
			texts = append(texts, row(columns...))
		}
		return texts, nil
	}, rows.Err()
}

// field returns the address of the field for a type of PostgreSQL.
func (v *value) field(oid uint32) any {
	switch oid {
	case pgtype.TextOID:
		return &v.text
	case pgtype.TimestamptzOID:
		return &v.time
	}
	return &v.number
}

func (v value) get() any {
	switch {
	case v.text != "":
		return v.text
	case !v.time.IsZero():
		return v.time
	}
	return v.number
}

// jsonCall returns a call of the HTTP API. Only a check decodes the response, because the client is not timed.
func jsonCall[Response any](
	b *Bench, request func(input int) (path, body string), convert func(Response) answer,
) call {
	return func(ctx context.Context, input int) (answer, error) {
		path, body := request(input)
		text, err := b.liana.HTTP(ctx, path, body)

		return func() ([]string, error) {
			var response Response
			if err := json.Unmarshal(text, &response); err != nil {
				return nil, fmt.Errorf("decode %.200q: %w", text, err)
			}
			return convert(response)()
		}, err
	}
}

// A jsonEdge is an edge as the HTTP API and the CLI print it.
type jsonEdge struct {
	Src, Dst struct{ ID string }
	Time     string
}

// whole formats both ends and the time.
func (e jsonEdge) whole() string { return row(e.Src.ID, e.Dst.ID, e.Time) }

// later returns an answer that runs a statement, to see what a call has written.
func (b *Bench) later(ctx context.Context, statement string, args ...any) answer {
	return afterward(func() (answer, error) { return query(ctx, b.postgres.Pool(), statement, args...) })
}

// afterward returns an answer that leaves a read to the check, so that the read is not timed.
func afterward(read func() (answer, error)) answer {
	return func() ([]string, error) {
		rows, err := read()
		if err != nil {
			return nil, err
		}
		return rows()
	}
}

// counts returns a row with the present length of each list.
func counts(ctx context.Context, node target.LianaNode, lists ...client.List) (rows []string, _ error) {
	for _, list := range lists {
		n, err := node.Client().Linearizable().CountEdges(ctx, list)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row(n))
	}
	return rows, nil
}
