package matrix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

const (
	// callers is the number of concurrent callers of a cell with a small input.
	callers = 16
	// checkedInputs is the number of answers that are compared before a cell is timed, unless its calls are slow.
	checkedInputs = 3
	// warmupTurns is the default of cell.warmup.
	warmupTurns = 2
	// commandTurns lengthens the turns of commands. The CPU time of a PostgreSQL backend that has exited is known
	// only to 10 ms.
	commandTurns = 3
	// slowCommand is the time from which a command needs no warm-up.
	slowCommand = time.Second
	// procedureRounds limits the rounds of a procedure.
	procedureRounds = 3
	// cellTimeout ends a cell that hangs.
	cellTimeout = 20 * time.Minute
	// idleTimeout limits the wait for the background work of a system.
	idleTimeout = time.Minute
)

// A side is one of the two systems of a cell. It is a measure.Worker that is safe for concurrent use.
type side struct {
	name    string
	call    call
	prepare func(ctx context.Context, input int) error
	pids    func() []int

	inputs  atomic.Int64  // the number of inputs that have been used
	latency time.Duration // of the last checked call
	costs   []float64     // microseconds per call, for each round
}

// Prepare implements measure.Worker.
func (s *side) Prepare() {}

// Run implements measure.Worker.
func (s *side) Run(ctx context.Context) (measure.Outcome, error) {
	_, err := s.call(ctx, s.nextInput())
	return measure.Outcome{Units: 1}, err
}

func (s *side) nextInput() int { return int(s.inputs.Add(1) - 1) }

// A trial is the measurement of one cell.
type trial struct {
	*Bench
	cell        cell
	liana, peer *side
	row         report.MatrixRow
	spent       time.Duration // the elapsed time of the rounds, without that of their checks
}

// measure checks and times a cell. If that fails, the row has no costs.
func (b *Bench) measure(ctx context.Context, c cell) (report.MatrixRow, error) {
	ctx, cancel := context.WithTimeout(ctx, cellTimeout)
	defer cancel()

	t := &trial{
		Bench: b,
		cell:  c,
		liana: &side{name: "Liana", call: c.liana, prepare: c.prepareLiana, pids: b.lianaPIDs},
		peer:  &side{name: "PostgreSQL", call: c.peer, prepare: c.preparePeer, pids: b.postgres.PIDs},
	}
	if c.againstRedis {
		t.peer.name = "Redis"
		t.peer.pids = b.redis.PIDs
	}
	t.row = report.MatrixRow{Feature: c.feature, Interface: c.via, Size: c.size, Peer: t.peer.name, Cost: c.cost.name}

	if err := errors.Join(t.run(ctx), b.stopOtherNodes()); err != nil {
		return t.row, err
	}

	t.row.LianaPerRound = t.liana.costs
	t.row.PeerPerRound = t.peer.costs
	t.row.Ratio = measure.RatioOf(t.liana.costs, t.peer.costs)
	if t.row.Ratio.Median <= 0 {
		return t.row, errors.New("the turns were too short to measure; raise --duration")
	}
	return t.row, nil
}

func (t *trial) run(ctx context.Context) error {
	if t.cell.setup != nil {
		if err := t.cell.setup(ctx); err != nil {
			return fmt.Errorf("set up: %w", err)
		}
	}
	if err := measure.ResetPeakResident(t.Bench.liana.PIDs()[0]); err != nil {
		return err
	}

	rounds, round := min(t.options.Rounds, procedureRounds), t.procedureRound
	if !t.cell.procedure {
		rounds, round = t.rounds(), t.callRound
		if err := t.checkAndWarm(ctx); err != nil {
			return err
		}
	}

	for len(t.liana.costs) < rounds && t.spent < t.options.CellTime {
		if err := round(ctx); err != nil {
			return err
		}
	}
	return nil
}

// rounds returns the number of rounds of a cell that is not a procedure.
func (t *trial) rounds() int {
	if t.cell.firstReads > 0 {
		return min(t.options.Rounds, t.cell.firstReads-checkedInputs)
	}
	return t.options.Rounds
}

// checkAndWarm compares the first answers, and then runs turns that are not timed. A slow command is too expensive
// to waste, so its only check counts as the first round.
func (t *trial) checkAndWarm(ctx context.Context) error {
	for range checkedInputs {
		if err := t.compare(ctx, t.timeCall); err != nil {
			return err
		}
		if t.isSlowCommand(t.liana) {
			return nil
		}

		t.liana.costs = nil
		t.peer.costs = nil
		t.spent = 0
	}

	for _, s := range []*side{t.liana, t.peer} {
		if t.readsFirst(s) {
			continue
		}
		if _, err := t.turn(ctx, s, cmp.Or(t.cell.warmup, warmupTurns)); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

func (t *trial) isSlowCommand(s *side) bool { return t.cell.command && s.latency > slowCommand }

func (t *trial) readsFirst(s *side) bool { return s == t.liana && t.cell.firstReads > 0 }

// timeCall times a single call with the next input.
func (t *trial) timeCall(ctx context.Context, s *side) (result answer, err error) {
	input := s.nextInput()
	if s.prepare != nil {
		start := time.Now()
		if err := s.prepare(ctx, input); err != nil {
			return nil, fmt.Errorf("prepare: %w", err)
		}
		t.spent += time.Since(start)
	}

	err = t.time(s, func() (int64, error) {
		start := time.Now()
		result, err = s.call(ctx, input)
		s.latency = time.Since(start)

		if t.cell.procedure && t.cell.writes {
			measure.WaitIdle(s.pids(), idleTimeout)
		}
		return 1, err
	})
	return result, err
}

// compare gets an answer from each side, and fails unless they are equal.
func (t *trial) compare(ctx context.Context, ask func(context.Context, *side) (answer, error)) error {
	var rows [2][]string
	for i, s := range []*side{t.liana, t.peer} {
		answer, err := ask(ctx, s)
		if err == nil {
			rows[i], err = answer()
		}
		if err := errors.Join(err, t.stopOtherNodes()); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}

		if t.cell.unordered {
			slices.Sort(rows[i])
		}
	}

	liana, peer := rows[0], rows[1]
	for i := range min(len(liana), len(peer)) {
		if liana[i] != peer[i] {
			return fmt.Errorf("the answers differ in row %d: Liana has %q, and %s has %q",
				i+1, liana[i], t.peer.name, peer[i])
		}
	}
	if len(liana) != len(peer) {
		return fmt.Errorf("the answers differ: Liana has %d rows, and %s has %d", len(liana), t.peer.name, len(peer))
	}

	t.row.CheckedRows += len(liana)
	return nil
}

// callRound times a turn of each side.
func (t *trial) callRound(ctx context.Context) error {
	for _, s := range []*side{t.liana, t.peer} {
		if err := t.time(s, func() (int64, error) { return t.turn(ctx, s, 1) }); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// procedureRound times one call of each side, and compares what they have done.
func (t *trial) procedureRound(ctx context.Context) error {
	return t.compare(ctx, func(ctx context.Context, s *side) (answer, error) {
		measure.WaitIdle(slices.Concat(t.liana.pids(), t.peer.pids()), idleTimeout)
		return t.timeCall(ctx, s)
	})
}

// turn makes calls for the duration of some turns, and returns their number.
func (t *trial) turn(ctx context.Context, s *side, turns int) (int64, error) {
	workers := slices.Repeat([]measure.Worker{s}, callers)
	if t.cell.alone || t.cell.command {
		workers = workers[:1]
	}
	if t.cell.command {
		turns *= commandTurns
	}

	load := measure.Load{Duration: time.Duration(turns) * t.options.Turn}
	if t.readsFirst(s) {
		load = measure.Load{Duration: cellTimeout, Count: int64((t.cell.firstReads - checkedInputs) / t.rounds())}
	} else if t.isSlowCommand(s) {
		load = measure.Load{Duration: cellTimeout, Count: 1} // Otherwise measure.Run would wait only a minute.
	}

	// On a busy machine, a short turn can end before a caller has started.
	var calls int64
	for calls == 0 {
		result, err := measure.Run(ctx, load, workers)
		if err := errors.Join(err, result.FirstError); err != nil {
			return 0, err
		}
		calls = result.Issued
	}

	if t.cell.writes {
		measure.WaitIdle(s.pids(), idleTimeout)
	}
	return calls, nil
}

// time records the cost per call of work, which returns its number of calls. It also records Liana's memory.
func (t *trial) time(s *side, work func() (int64, error)) error {
	clientCPU := t.cell.cost.clientCPU
	if clientCPU == nil {
		clientCPU = func() time.Duration { return 0 }
	}
	t.commands.Resident = 0

	// Reading the server's time costs this process some of its own, so that comes first and last.
	server := measure.UsageOf(s.pids()...).CPU
	client := clientCPU()
	start := time.Now()
	calls, err := work()
	if err != nil {
		return err
	}

	spent := time.Since(start)
	t.spent += spent
	switch {
	case t.cell.cost.reported != nil:
		spent = t.cell.cost.reported()
	case !t.cell.cost.elapsed:
		spent = clientCPU() - client
		spent += measure.UsageOf(s.pids()...).CPU - server
	}
	s.costs = append(s.costs, spent.Seconds()*1e6/float64(calls)/float64(max(t.cell.repeats, 1)))

	if s == t.liana {
		t.row.CommandResident = max(t.row.CommandResident, t.commands.Resident)
		for _, pid := range s.pids() {
			t.row.ServerResident = max(t.row.ServerResident, measure.PeakResident(pid))
		}
	}
	return nil
}
