package matrix

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

// A cell is one feature, through one interface, on one size of input.
type cell struct {
	feature, via, size string
	cost               cost
	liana, peer        call

	// againstRedis makes Redis the peer instead of PostgreSQL.
	againstRedis bool
	// alone gives the cell one caller instead of sixteen. It suits a large input.
	alone bool
	// command says that each call runs a program. The cell then has one caller, and longer turns.
	command bool
	// unordered accepts the rows of an answer in any order.
	unordered bool
	// writes extends each turn until the system has finished its background work.
	writes bool
	// firstReads, if positive, is the number of inputs. Liana gets each of them only once.
	firstReads int
	// repeats, if positive, is the number of times that a call does the work. The report has the cost of one.
	repeats int
	// warmup, if positive, is the length of the warm-up in turns. The default is two.
	warmup int

	// procedure makes each turn a single call, which has an input of its own and is checked afterward.
	procedure bool
	// prepareLiana and preparePeer, if set, precede each call of a procedure, and are not timed.
	prepareLiana, preparePeer func(ctx context.Context, input int) error
	// setup, if set, runs before the first call. Its context ends with the cell.
	setup func(ctx context.Context) error
}

func (c cell) name() string { return c.feature + "/" + c.via + "/" + c.size }

// A call does the work of a cell. The inputs count up from 0, and equal inputs must give equal answers in both systems.
type call func(ctx context.Context, input int) (answer, error)

// An answer returns the result of a call as rows of text. It is used only for checks, so the conversion is not timed.
// It may depend on what the call has left behind, and is then valid until the system's next call.
type answer func() ([]string, error)

// A cost says what is timed.
type cost struct {
	name string
	// clientCPU, if set, returns the CPU time that the client has used so far. It is added to that of the server.
	clientCPU func() time.Duration
	// elapsed selects the elapsed time instead of any CPU time.
	elapsed bool
	// reported, if set, returns a cost that the last call has measured itself. It replaces the other costs.
	reported func() time.Duration
}

const withClient = "server and client CPU"

var (
	serverCPU   = cost{name: "server CPU"}
	goClientCPU = cost{name: withClient, clientCPU: measure.SelfCPU}
	elapsedTime = cost{name: "elapsed time", elapsed: true}
)

// These are the sizes of a small and of a large page.
const (
	smallPage = 20
	largePage = 1000
)

// row formats a row of an answer. A time becomes a number of microseconds, as in Liana's API.
func row(values ...any) string {
	texts := make([]string, len(values))
	for i, value := range values {
		if t, ok := value.(time.Time); ok {
			value = t.UnixMicro()
		}
		texts[i] = fmt.Sprint(value)
	}
	return strings.Join(texts, " ")
}

// each returns an answer with a row for each item.
func each[T any](items []T, format func(T) string) answer {
	return func() ([]string, error) {
		rows := make([]string, len(items))
		for i, item := range items {
			rows[i] = format(item)
		}
		return rows, nil
	}
}

// single returns an answer with one row.
func single(values ...any) answer {
	return func() ([]string, error) { return []string{row(values...)}, nil }
}

// counted describes a size, such as "1,000 edges".
func counted(n int, unit string) string {
	if n < 100 {
		return fmt.Sprintf("%d %s", n, unit)
	}
	return report.Number(float64(n)) + " " + unit
}
