package matrix

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// psqlTime is the layout of a time in the output of psql.
const psqlTime = "2006-01-02 15:04:05.999999-07"

// A parser converts the output of a command to the rows of an answer.
type parser func(output string) ([]string, error)

func (b *Bench) commandCells() []cell {
	d := b.data
	return []cell{
		b.listCommandCell("List as a table", d.medium, smallPage, "table", parseTable),
		b.listCommandCell("List as a table", d.huge, d.huge.degree/2, "table", parseTable),
		b.listCommandCell("List as JSON", d.popular.slice(0, 1), d.popular.degree/2, "json", parsePage),
		b.exportCell("Export of a small type", &d.published, "csv", parseCSV),
		b.exportCell("Export as CSV", &d.likes, "csv", parseCSV),
		b.exportCell("Export as JSON Lines", &d.likes, "jsonl", parseJSONLines),
	}
}

// commandCPU is the cost of the cells that run commands.
func (b *Bench) commandCPU() cost {
	return cost{name: "server and command CPU", clientCPU: func() time.Duration { return b.commands.CPU }}
}

func (b *Bench) listCommandCell(feature string, notes group, size int, format string, parse parser) cell {
	return cell{
		feature: feature, via: "CLI", size: counted(size, "edges"), cost: b.commandCPU(),
		command: true,
		liana: func(ctx context.Context, i int) (answer, error) {
			return b.runCommand(parse, b.liana.Command(ctx, "edge", "list", notes.vertex(i).String(), "liked_by",
				"--limit", strconv.Itoa(size), "--output-format", format))
		},
		peer: func(ctx context.Context, i int) (answer, error) {
			statement := fmt.Sprintf(
				"SELECT src, dst, created_at FROM like_edges WHERE dst = %d ORDER BY created_at DESC LIMIT %d",
				notes.key(i), size)
			if format == "table" {
				return b.runPostgresCommand(parsePsql("|"), b.postgres.Psql(ctx, statement))
			}

			// Only a table needs psql to align the columns.
			return b.copyOut(ctx, "("+statement+")")
		},
	}
}

// exportCell compares each format with CSV, which is the cheapest text that PostgreSQL writes.
func (b *Bench) exportCell(feature string, r *relation, format string, parse parser) cell {
	return cell{
		feature: feature, via: "CLI", size: counted(len(r.edges), "edges"), cost: b.commandCPU(),
		command: true, unordered: true,
		liana: func(ctx context.Context, _ int) (answer, error) { return b.export(ctx, b.liana, r, format, parse) },
		peer:  func(ctx context.Context, _ int) (answer, error) { return b.copyOut(ctx, r.table()) },
	}
}

func (b *Bench) export(
	ctx context.Context, node target.LianaNode, r *relation, format string, parse parser,
) (answer, error) {
	return b.runCommand(parse, node.Command(ctx, "export", "edges", "--edge-type", r.edgeType, "--file-format", format))
}

// copyOut prints a table of edges, or a query in parentheses, as CSV.
func (b *Bench) copyOut(ctx context.Context, source string) (answer, error) {
	return b.runPostgresCommand(parsePsql(","), b.postgres.Psql(ctx, "COPY "+source+" TO STDOUT (FORMAT csv)"))
}

// runCommand runs a command with its output in a file, and adds its usage to b.commands.
func (b *Bench) runCommand(parse parser, cmd *exec.Cmd) (answer, error) {
	output, err := os.Create(filepath.Join(b.h.Dir, "output"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = output.Close() }()

	cmd.Stdout = output
	usage, err := measure.RunCommand(cmd)
	b.commands.CPU += usage.CPU
	b.commands.Resident = max(b.commands.Resident, usage.Resident)

	return func() ([]string, error) {
		text, err := os.ReadFile(output.Name())
		if err != nil {
			return nil, err
		}
		return parse(string(text))
	}, err
}

// runPostgresCommand is like runCommand, but also waits until the command's backends have exited. While they exit,
// their CPU time could be missed.
func (b *Bench) runPostgresCommand(parse parser, cmd *exec.Cmd) (answer, error) {
	processes := func() int { return len(measure.ProcessTree(b.postgres.PIDs())) }
	before := processes()
	result, err := b.runCommand(parse, cmd)

	for end := time.Now().Add(time.Second); processes() > before && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	return result, err
}

// parseLines converts each line that is not empty, except for the given number of lines at the start.
func parseLines(output string, header int, convert func(line string) (string, error)) (rows []string, _ error) {
	for line := range strings.Lines(output) {
		header--
		if line = strings.TrimSpace(line); line == "" || header >= 0 {
			continue
		}

		converted, err := convert(line)
		if err != nil {
			return nil, fmt.Errorf("parse %.200q: %w", line, err)
		}
		rows = append(rows, converted)
	}
	return rows, nil
}

// edgeRow formats an edge whose ends may have the prefix of their type. An empty layout stands for microseconds.
func edgeRow(src, dst, when, layout string) (string, error) {
	id := func(text string) string { return strings.TrimSpace(text[strings.IndexByte(text, ':')+1:]) }
	if layout == "" {
		return row(id(src), id(dst), when), nil
	}

	t, err := time.Parse(layout, strings.TrimSpace(when))
	return row(id(src), id(dst), t), err
}

// lianaRow converts the columns source, type, destination and time.
func lianaRow(columns []string, layout string) (string, error) {
	if len(columns) < 4 {
		return "", fmt.Errorf("got %d columns, want at least 4", len(columns))
	}
	return edgeRow(columns[0], columns[2], columns[3], layout)
}

func parseTable(output string) ([]string, error) {
	return parseLines(output, 1, func(line string) (string, error) {
		return lianaRow(strings.Fields(line), time.RFC3339Nano)
	})
}

func parseCSV(output string) ([]string, error) {
	return parseLines(output, 1, func(line string) (string, error) { return lianaRow(strings.Split(line, ","), "") })
}

func parseJSONLines(output string) ([]string, error) {
	return parseLines(output, 0, func(line string) (string, error) {
		var e jsonEdge
		err := json.Unmarshal([]byte(line), &e)
		return e.whole(), err
	})
}

func parsePage(output string) ([]string, error) {
	var page jsonPage
	if err := json.Unmarshal([]byte(output), &page); err != nil {
		return nil, err
	}
	return each(page.Edges, jsonEdge.whole)()
}

// parsePsql returns a parser for the columns source, destination and time.
func parsePsql(separator string) parser {
	return func(output string) ([]string, error) {
		return parseLines(output, 0, func(line string) (string, error) {
			src, rest, _ := strings.Cut(line, separator)
			dst, when, _ := strings.Cut(rest, separator)
			return edgeRow(src, dst, when, psqlTime)
		})
	}
}
