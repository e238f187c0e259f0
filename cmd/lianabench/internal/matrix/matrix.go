// Package matrix compares the cost of each of Liana's features, through each interface, with that of a peer.
//
// A [cell] has two functions that answer the same question, one with Liana and one with PostgreSQL or Redis. The
// files cells_*.go define the cells, and measure.go checks and times them. To add a cell, append it to the function
// of its group. If it needs other data, generate that in data.go, and load it in load.go.
package matrix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Options configures a Bench.
type Options struct {
	Seed uint64
	IDs  workload.IDs
	// Scale multiplies the size of the data. Pages keep their size, and so do the lists that must fill them.
	Scale float64
	TLS   bool
	// Selects reports whether to run the cell with the name FEATURE/INTERFACE/SIZE.
	Selects func(name string) bool
	// Rounds is the number of turns of each system, and Turn is the duration of one.
	Rounds int
	Turn   time.Duration
	// CellTime is the time after which a cell starts no further round.
	CellTime time.Duration
}

// A Bench holds the data, the cells and the systems of one run.
type Bench struct {
	options Options
	data    *data
	cells   []cell

	// Run sets these fields, so a cell may use them only in its functions.
	h          *harness.Harness
	liana      target.LianaNode
	postgres   target.Postgres
	redis      target.Server
	lianaRESP  rueidis.Client
	redisRESP  rueidis.Client
	otherNodes []*harness.System // the Liana nodes that the present turn has started
	commands   measure.Usage     // the CPU time of all commands, and the peak memory of those of the present turn
}

// New generates the data and selects the cells.
func New(options Options) (*Bench, error) {
	b := &Bench{options: options, data: newData(options)}

	// First reads precede everything that could fill a cache. Writes follow all other uses of the loaded data,
	// because the faster system gets more of them, after which the stores differ.
	all := slices.Concat(
		b.firstReadCells(), b.listCells(), b.driverCells(), b.setCells(), b.feedCells(), b.countCells(),
		b.redisReadCells(), b.commandCells(), b.copyCells(), b.watchCells(), b.jobCells(), b.writeCells(),
		b.redisWriteCells(), b.besideCells(), b.importCells(), []cell{b.sinkCell()},
	)

	var names []string
	for _, c := range all {
		names = append(names, c.name())
		if options.Selects(c.name()) {
			b.cells = append(b.cells, c)
		}
	}
	if len(b.cells) == 0 {
		return nil, fmt.Errorf("no cell is selected; the cells are:\n%s", strings.Join(names, "\n"))
	}
	return b, nil
}

// Run starts and loads the systems, and adds a row for each cell to the report of h. It continues after a cell has
// failed, and returns the errors of all cells.
func (b *Bench) Run(ctx context.Context, h *harness.Harness) (err error) {
	b.h = h
	if err := b.startAndLoad(ctx); err != nil {
		return err
	}

	if b.lianaRESP, err = target.DialRedis(b.liana.Server()); err != nil {
		return err
	}
	defer b.lianaRESP.Close()
	if b.redisRESP, err = target.DialRedis(b.redis); err != nil {
		return err
	}
	defer b.redisRESP.Close()

	return b.measureCells(ctx)
}

func (b *Bench) measureCells(ctx context.Context) error {
	var errs []error
	for _, c := range b.cells {
		row, err := b.measure(ctx, c)
		if ctx.Err() != nil {
			return ctx.Err()
		}

		if err != nil {
			row.Error = err.Error()
			errs = append(errs, fmt.Errorf("%s: %w", c.name(), err))
			b.h.Progress.Logf("%s FAILED: %v", c.name(), err)
		} else {
			b.h.Progress.Logf("%s: %s", c.name(), report.Number(row.Ratio.Median))
		}
		b.h.Report.Matrix = append(b.h.Report.Matrix, row)
	}

	report.SortMatrix(b.h.Report.Matrix)
	return errors.Join(errs...)
}
