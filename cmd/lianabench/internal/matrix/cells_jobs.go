package matrix

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// pollInterval is the time between two looks at a job. The client's own waits back off too far.
	pollInterval = 10 * time.Millisecond
	// sampledVertices is the number of vertices whose counts make the answer of a procedure.
	sampledVertices = 100
)

var errRunning = errors.New("the job is still running")

func (b *Bench) jobCells() []cell {
	const expired = "DELETE FROM subscription_edges WHERE dst = %d AND expire_at <= now()"
	expiry := b.newRemoval()
	expiry.expires = true

	return []cell{
		b.hideCell(),
		b.newRemoval().cell("Clear", (*removal).clear, "DELETE FROM subscription_edges WHERE dst = %d"),
		expiry.cell("Expire", (*removal).expire, expired),
		b.backfillCell(),
	}
}

func (b *Bench) hideCell() cell {
	return b.newRemoval().cell("Hide", (*removal).hide, "UPDATE subscription_edges SET hidden = true WHERE dst = %d")
}

// A removal removes the subscribers of an account. Each input has a new account with new subscribers, some of whom
// also have a subscription that must remain.
type removal struct {
	*Bench
	account, subscriber func(int) int64
	expires             bool
}

func (b *Bench) newRemoval() *removal {
	return &removal{Bench: b, account: b.data.newIDs(), subscriber: b.data.newIDs()}
}

// cell returns a cell whose answer is the number of subscriptions of some subscribers. The argument of the statement
// is the account.
func (r *removal) cell(
	feature string, remove func(*removal, context.Context, client.Vertex) error, statement string,
) cell {
	liana := func(ctx context.Context, i int) (answer, error) {
		account := vertex("user", r.account(2*i))
		return func() ([]string, error) {
			lists := []client.List{account.In("subscription")}
			for _, id := range r.sample(i) {
				lists = append(lists, vertex("user", id).Out("subscription"))
			}
			return counts(ctx, r.liana, lists...)
		}, remove(r, ctx, account)
	}

	peer := func(ctx context.Context, i int) (answer, error) {
		_, err := r.postgres.Pool().Exec(ctx, fmt.Sprintf(statement, r.account(2*i)))
		if err == nil && r.expires {
			_, err = r.postgres.Pool().Exec(ctx, "VACUUM subscription_edges")
		}

		return r.later(ctx, `SELECT count(*) FROM subscription_edges WHERE dst = $1 AND NOT hidden UNION ALL
			SELECT (SELECT count(*) FROM subscription_edges WHERE src = id AND NOT hidden)
			FROM unnest($2::bigint[]) id`, r.account(2*i), r.sample(i)), err
	}

	return cell{
		feature: feature, via: "Go", size: counted(r.data.jobEdges, "edges"), cost: elapsedTime, procedure: true,
		prepareLiana: r.prepareLiana, preparePeer: r.preparePeer, liana: liana, peer: peer,
	}
}

func (r *removal) subscribers(input int) []int64 { return series(r.subscriber, input, r.data.jobEdges) }

func (r *removal) sample(input int) []int64 { return r.subscribers(input)[:sampledVertices] }

// loyal returns the sampled subscribers who have a second subscription.
func (r *removal) loyal(input int) []int64 { return r.sample(input)[:sampledVertices/2] }

// quietTime separates the writes that prepare a job from its start. A node expects further writes for a multiple of the
// gap between the last ones, and keeps its jobs slow meanwhile.
func (r *removal) quietTime() time.Duration {
	return time.Duration(min(r.options.Scale, 1) * float64(3*time.Second))
}

func (r *removal) prepareLiana(ctx context.Context, input int) error {
	subscribe := func(subscribers []int64, account int64, expireAt time.Time) error {
		mutations := make([]client.Mutation, len(subscribers))
		for i, id := range subscribers {
			e := client.E(vertex("user", id), "subscription", vertex("user", account)).WithLabels("free")
			e.ExpireAt = expireAt
			mutations[i] = client.Mutation{Op: client.Upsert, Edge: e}
		}
		return mutate(ctx, r.liana, mutations)
	}

	if err := subscribe(r.loyal(input), r.account(2*input+1), time.Time{}); err != nil {
		return err
	}
	if !r.expires {
		if err := subscribe(r.subscribers(input), r.account(2*input), time.Time{}); err != nil {
			return err
		}
		measure.WaitIdle(r.liana.PIDs(), idleTimeout)
		return wait.Sleep(ctx, r.quietTime())
	}

	// The call must start when the edges expire. If writing them takes longer than expected, they get a later time.
	for lead := time.Second; ; lead *= 2 {
		expireAt := time.Now().Add(lead + r.quietTime())
		err := subscribe(r.subscribers(input), r.account(2*input), expireAt)

		// Once that time has passed, the server refuses the remaining edges.
		remaining := time.Until(expireAt)
		if remaining <= r.quietTime() && lead <= idleTimeout {
			continue
		}
		if err != nil {
			return err
		}
		return wait.Sleep(ctx, remaining)
	}
}

func (r *removal) preparePeer(ctx context.Context, input int) error {
	const insert = `INSERT INTO subscription_edges (src, dst, label, expire_at)
		SELECT unnest($1::bigint[]), $2, 'free', CASE WHEN $3 THEN now() END`

	pool := r.postgres.Pool()
	if _, err := pool.Exec(ctx, insert, r.loyal(input), r.account(2*input+1), false); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, insert, r.subscribers(input), r.account(2*input), r.expires); err != nil {
		return err
	}
	_, err := pool.Exec(ctx, "VACUUM ANALYZE subscription_edges")
	return err
}

func (r *removal) hide(ctx context.Context, account client.Vertex) error {
	if _, err := r.liana.Client().HideVertex(ctx, account); err != nil {
		return err
	}
	return r.awaitJob(ctx, account)
}

func (r *removal) clear(ctx context.Context, account client.Vertex) error {
	if _, err := r.liana.Client().ClearEdges(ctx, account.In("subscription")); err != nil {
		return err
	}
	return r.awaitJob(ctx, account)
}

func (r *removal) awaitJob(ctx context.Context, account client.Vertex) error {
	return await(ctx, func() (bool, error) {
		job, err := r.liana.Client().GetVertexJob(ctx, account)
		return !job.Running(), err
	})
}

func (r *removal) expire(ctx context.Context, account client.Vertex) error {
	return await(ctx, func() (bool, error) {
		n, err := r.liana.Client().Linearizable().CountEdges(ctx, account.In("subscription"))
		return n == 0, err
	})
}

// await polls until the work is done, or until a look at it fails.
func await(ctx context.Context, isDone func() (bool, error)) error {
	return target.Poll(ctx, pollInterval, cellTimeout, func(context.Context) error {
		done, err := isDone()
		if err == nil && !done {
			return errRunning
		}
		return backoff.Permanent(err)
	})
}

// backfillCell computes the likes that each author has received. Each input adds another such metric.
func (b *Bench) backfillCell() cell {
	authors := b.data.users.page(0, sampledVertices)
	metric := func(input int) string { return fmt.Sprintf("likes_received_%d", input) }

	liana := func(ctx context.Context, input int) (answer, error) {
		var metrics []string
		for i := range input + 1 {
			metrics = append(metrics, "{name: "+metric(i)+", derived: {sum: like, over: published}}")
		}
		request := &lianav1.PutSchemaRequest{Yaml: fmt.Sprintf(schema, strings.Join(metrics, ", "))}
		if _, err := lianav1.NewAdminClient(b.liana.Client().Conn()).PutSchema(ctx, request); err != nil {
			return nil, err
		}

		err := await(ctx, func() (bool, error) {
			jobs, err := b.liana.Client().ListJobs(ctx)
			return len(jobs.Backfills) == 0, err
		})

		return func() ([]string, error) {
			query := client.VertexQuery{Metrics: []string{metric(input)}}
			users, err := b.liana.Client().Linearizable().GetVertices(ctx, authors.vertices, query)
			if err != nil {
				return nil, err
			}
			return each(users, func(u client.VertexData) string { return row(u.Metric(0)) })()
		}, err
	}

	peer := func(ctx context.Context, input int) (answer, error) {
		_, err := b.postgres.Pool().Exec(ctx, fmt.Sprintf(`CREATE TABLE %[1]s AS
			SELECT src, sum(likes)::bigint AS n FROM published_edges JOIN notes ON id = dst GROUP BY src;
			ALTER TABLE %[1]s ADD PRIMARY KEY (src)`, metric(input)))

		const read = "SELECT coalesce((SELECT n FROM %s WHERE src = id), 0) FROM unnest($1::bigint[]) id"
		return b.later(ctx, fmt.Sprintf(read, metric(input)), authors.ids), err
	}

	return cell{
		feature: "Backfill", via: "Go", size: counted(len(b.data.notes.ids), "notes"), cost: elapsedTime,
		procedure: true, liana: liana, peer: peer,
	}
}
