package datasource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// previewRows is the number of rows that Preview reads.
const previewRows = 10

// PreviewResult shows how an import would interpret the start of its source.
type PreviewResult struct {
	// Format describes the format and columns of a file. It is empty for other sources.
	Format string `json:"format,omitempty"`
	// RowNoun is the word for a row of the source, such as "line".
	RowNoun string       `json:"-"`
	Rows    []PreviewRow `json:"rows"`
}

// HasRejected reports whether any of the rows is invalid.
func (p *PreviewResult) HasRejected() bool {
	return slices.ContainsFunc(p.Rows, func(row PreviewRow) bool { return row.Rejected != "" })
}

// PreviewRow is one row of a source. Exactly one of Edge, Counter and Rejected is set.
type PreviewRow struct {
	Number  uint64 `json:"number"`
	Edge    string `json:"edge,omitempty"`
	Counter string `json:"counter,omitempty"`
	// Rejected is the reason that the row is invalid.
	Rejected string `json:"rejected,omitempty"`
	// Time is the time of an edge or the expiration time of a counter, in RFC 3339. An edge without
	// one gets the time of the import.
	Time       string            `json:"time,omitempty"`
	Properties map[string]string `json:"properties,omitempty"`
	Labels     []string          `json:"labels,omitempty"`
	ExpireAt   string            `json:"expire_at,omitempty"` // of an edge, in RFC 3339
	Value      *int64            `json:"value,omitempty"`
	Add        bool              `json:"add,omitempty"` // Value is added to the counter
	Warning    string            `json:"warning,omitempty"`
	// OlderThanTTL is the result of Mapping.IsOlderThanTTL for an edge.
	OlderThanTTL bool `json:"-"`
}

// String describes the row in one line, without its number.
func (p PreviewRow) String() string {
	var parts []string
	switch {
	case p.Rejected != "":
		return "rejected: " + p.Rejected
	case p.Edge != "":
		parts = []string{p.Edge, cmp.Or(p.Time, "(time of the import)"), cli.FormatProperties(p.Properties),
			export.FormatLabels(p.Labels)}
		if p.ExpireAt != "" {
			parts = append(parts, "expires "+p.ExpireAt)
		}
	case p.Add:
		parts = []string{fmt.Sprintf("%s += %d", p.Counter, *p.Value)}
	default:
		parts = []string{fmt.Sprintf("%s = %d", p.Counter, *p.Value)}
	}

	if p.Counter != "" && p.Time != "" {
		parts = append(parts, "expires "+p.Time)
	}
	return strings.Join(slices.DeleteFunc(append(parts, p.Warning), func(part string) bool { return part == "" }), "  ")
}

// ReadPreview converts the first rows of a prepared source. add says that counters would be added instead of set.
func ReadPreview(ctx context.Context, source Source, add bool) (*PreviewResult, error) {
	info := source.Info()
	rows, err := source.Rows(ctx, nil, previewRows)
	if err != nil {
		return nil, err
	}

	result := &PreviewResult{Format: info.format, RowNoun: info.RowNoun, Rows: []PreviewRow{}}
	for len(result.Rows) < previewRows {
		next, err := rows.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}

		out := PreviewRow{Number: next.Number, Warning: next.Warning}
		switch {
		case err != nil:
		case next.Vanished && next.Counter == nil:
			continue
		case next.Counter != nil:
			out.Add = add
			err = out.setCounter(ctx, info, next.Counter)
		default:
			err = out.setEdge(next)
		}

		if IsRowError(err) {
			out.Rejected = err.Error()
		} else if err != nil {
			return nil, err
		}
		result.Rows = append(result.Rows, out)
	}
	return result, nil
}

func (p *PreviewRow) setEdge(r Row) error {
	m := new(lianav1.Mutation)
	if err := r.Mapping.Apply(m, r.Fields); err != nil {
		return err
	}
	src, dst := &lianav1.Vertex{Type: r.Mapping.From, Id: m.SrcId}, &lianav1.Vertex{Type: m.DstType, Id: m.DstId}
	p.Edge = cli.FormatVertex(src) + " " + m.Type + " " + cli.FormatVertex(dst)
	p.Properties = m.Properties
	if m.Time != 0 {
		p.Time = cli.FormatTime(m.Time)
	}
	if m.ExpireAt != 0 {
		p.ExpireAt = cli.FormatTime(m.ExpireAt)
	}
	p.OlderThanTTL = r.Mapping.IsOlderThanTTL(m)
	p.Labels, p.Warning = m.Labels, cmp.Or(p.Warning, r.Mapping.Warning(m))
	return nil
}

func (p *PreviewRow) setCounter(ctx context.Context, info Info, c *load.CounterRow) error {
	if err := info.ReadCounters(ctx, []*load.CounterRow{c}); err != nil {
		return err
	}
	if c.Err != nil {
		return rejectf("%v", c.Err)
	}
	p.Counter = c.Name()
	p.Value = &c.Value
	if c.ExpireAt != 0 {
		p.Time = cli.FormatTime(c.ExpireAt)
	}
	if c.Vanished {
		p.Warning = load.ReasonVanished
	}
	return nil
}
