package scenario

import (
	"context"
	"fmt"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

// A driverMessage ends a turn of a driver of the run command. It holds either a request for another turn or a report.
type driverMessage struct {
	Next *harness.Turn `json:"next_turn"`
	report.Report
}

// becomeDriver restricts this process to the target of --drive, and lets it take turns with the other drivers.
func (c *runConfig) becomeDriver(h *harness.Harness) {
	signal.Ignore(syscall.SIGPIPE) // The driver must survive the death of its parent to clean up.

	c.Targets = []string{c.drive}
	h.Turns = func(next harness.Turn) (int64, error) { return endTurn(driverMessage{Next: &next}) }
}

// runDrivers gives each target a driverProcess, because a program can contain only one version of Liana's client.
// The other targets get one too, so that all clients have the same conditions.
func (c *runConfig) runDrivers(ctx context.Context, h *harness.Harness) error {
	ctx, cancel := context.WithCancel(ctx)
	var drivers []*driverProcess
	defer func() {
		cancel()
		for _, d := range drivers {
			d.stop()
		}
	}()

	for _, name := range c.Targets {
		d, err := startDriver(ctx, h, name)
		if err != nil {
			return err
		}
		drivers = append(drivers, d)
	}

	// The drivers load their data at the same time. They have the same flags, so they all take the same turns.
	messages, err := awaitMessages(drivers)
	hasEnded := func(m driverMessage) bool { return m.Next == nil }
	for err == nil && !slices.ContainsFunc(messages, hasEnded) {
		messages, err = giveTurns(drivers, messages)
	}
	if err != nil {
		return err
	}

	for i, d := range drivers {
		if hasEnded(messages[i]) && !d.stop() {
			return fmt.Errorf("the driver of %s has failed: %s", d.name, strings.Join(messages[i].Notes, " "))
		}
	}
	if i := slices.IndexFunc(messages, func(m driverMessage) bool { return !hasEnded(m) }); i >= 0 {
		return fmt.Errorf("the driver of %s takes more turns than another; build all programs again", drivers[i].name)
	}

	mergeReports(h, messages)
	return nil
}

// giveTurns gives each driver the turn that it has requested, and returns their next messages.
func giveTurns(drivers []*driverProcess, requests []driverMessage) ([]driverMessage, error) {
	var most int64
	for _, r := range requests {
		most = max(most, r.Next.Issued)
	}

	together := len(drivers)
	if requests[0].Next.Alone {
		together = 1
	}

	var messages []driverMessage
	for group := range slices.Chunk(drivers, together) {
		for _, d := range group {
			if err := d.startTurn(most); err != nil {
				return nil, err
			}
		}

		next, err := awaitMessages(group)
		if err != nil {
			return nil, err
		}
		messages = append(messages, next...)
	}
	return messages, nil
}

func awaitMessages(drivers []*driverProcess) ([]driverMessage, error) {
	messages := make([]driverMessage, len(drivers))
	for i, d := range drivers {
		if err := d.awaitResult(&messages[i]); err != nil {
			return nil, err
		}
	}
	return messages, nil
}

// mergeReports adds the drivers' reports, each of which has one cell per mix, to that of h.
func mergeReports(h *harness.Harness, reports []driverMessage) {
	for _, r := range reports {
		h.Report.Metrics = append(h.Report.Metrics, r.Metrics...)
		h.Report.Systems = append(h.Report.Systems, r.Systems...)
		h.Report.Notes = append(h.Report.Notes, r.Notes...)
	}

	for mix, comparison := range reports[0].Loads {
		for _, r := range reports[1:] {
			comparison.Cells = append(comparison.Cells, r.Loads[mix].Cells...)
		}
		h.AddComparison(comparison)
	}
}
