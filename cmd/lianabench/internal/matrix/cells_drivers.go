package matrix

import (
	"context"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// listsPerRequest is the number of lists that a driver reads at once. It makes the cost of its pipes negligible.
const listsPerRequest = 10

// These are values of cell.warmup. They let a just-in-time compiler finish before the calls are timed, because the
// CPU time of a driver includes that of its compiler. The JVM needs thousands of calls to optimize a method.
const (
	typeScriptWarmup = 10
	javaWarmup       = 300
)

// driverCells read lists from other languages.
func (b *Bench) driverCells() (cells []cell) {
	d := b.data
	for _, l := range []listRead{
		{&d.likes, d.medium, smallPage}, {&d.likes, d.medium, largePage}, {&d.uuidLikes, d.cachedPosts, largePage},
	} {
		cells = append(cells,
			b.driverCell(target.Python, l, warmupTurns),
			b.driverCell(target.TypeScript, l, typeScriptWarmup),
			b.driverCell(target.Java, l, javaWarmup))

		if !l.relation.uuids {
			cells = append(cells, b.driverCell(target.PythonAsyncio, l, warmupTurns))
		}
	}
	return cells
}

func (b *Bench) driverCell(language string, l listRead, warmup int) cell {
	var driver *target.ListDriver
	driverCPU := func() time.Duration { return measure.UsageOf(driver.PID()).CPU }

	ids := func(input int) []string {
		ids := make([]string, listsPerRequest)
		for i := range ids {
			ids[i] = l.vertices.vertex(input*listsPerRequest + i).ID
		}
		return ids
	}

	c := l.cell(b, "List", language, cost{name: withClient, clientCPU: driverCPU})
	c.alone = true
	c.repeats = listsPerRequest
	c.warmup = warmup

	c.setup = func(ctx context.Context) (err error) {
		if driver, err = target.StartListDriver(ctx, language, b.liana, b.postgres); err == nil {
			context.AfterFunc(ctx, driver.Close)
		}
		return err
	}
	c.liana = func(_ context.Context, i int) (answer, error) {
		return driver.LastPage, driver.ReadLiana(ids(i), l.relation.to, l.relation.edgeType, l.size)
	}
	c.peer = func(_ context.Context, i int) (answer, error) {
		return driver.LastPage, driver.ReadPostgres(ids(i), l.statement())
	}
	return c
}
