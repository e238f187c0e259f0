package matrix

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// sampleEventID has the length of the ID of an event.
const sampleEventID = "00065e21b7c0a3f1-0000000000000051-0000000001-bdd"

// A publication copies a backlog of new favorites to Redis streams. Each call has a new node and new streams.
type publication struct {
	*Bench
	user     func(int) int64
	size     int
	edges    []client.Edge
	streams  []string      // of the newest node's shards
	redisCPU time.Duration // the CPU time that Redis has spent on Liana's calls
}

func (b *Bench) sinkCell() cell {
	p := &publication{Bench: b, user: b.data.newIDs(), size: 5 * b.data.jobEdges}

	// The cell counts the CPU time of Redis only on the side of the peer, so publish adds it on that of Liana.
	clientCPU := func() time.Duration { return measure.SelfCPU() + p.redisCPU }
	return cell{
		feature: "Sink", via: "Redis streams", size: counted(p.size, "changes"),
		cost:         cost{name: "publisher and Redis CPU", clientCPU: clientCPU},
		againstRedis: true, procedure: true, unordered: true,
		setup: p.generate, prepareLiana: p.writeBacklog, liana: p.publish, peer: p.add,
	}
}

func (p *publication) generate(context.Context) error {
	for i := range p.size {
		e := client.E(vertex("user", p.user(i)), "favorite", p.data.ordinary.vertex(i))
		e.Time = p.data.today
		p.edges = append(p.edges, e)
	}
	return nil
}

// writeBacklog writes the edges while Redis delays all writes, so that the call pays only for their publication.
func (p *publication) writeBacklog(ctx context.Context, input int) error {
	prefix := fmt.Sprintf("sink:%d", input)
	settings := fmt.Sprintf("sink: {stream: %q, redis: {addrs: %q}}", prefix, target.RedisAddr(p.redis))
	if err := p.startIdleNode(ctx, "liana-sink", settings); err != nil {
		return err
	}
	if err := p.awaitStreams(ctx, prefix); err != nil {
		return err
	}

	pause := p.redisRESP.B().ClientPause().Timeout(cellTimeout.Milliseconds()).Write().Build()
	if err := p.redisRESP.Do(ctx, pause).Error(); err != nil {
		return err
	}
	if err := mutate(ctx, p.newestNode(), additions(p.edges)); err != nil {
		return errors.Join(err, p.unpause(context.WithoutCancel(ctx)))
	}

	measure.WaitIdle(p.lianaPIDs(), idleTimeout)
	return nil
}

// awaitStreams waits until each shard publishes, and then removes the events that have started its stream.
func (p *publication) awaitStreams(ctx context.Context, prefix string) error {
	sink := lianav1.NewSinkClient(p.newestNode().Client().Conn())
	err := await(ctx, func() (bool, error) {
		status, err := sink.GetSinkStatus(ctx, &lianav1.GetSinkStatusRequest{})

		p.streams = nil
		for _, shard := range status.GetShards() {
			if shard.GetState() == "publishing" {
				p.streams = append(p.streams, fmt.Sprintf("%s:%d", prefix, shard.GetShard()))
			}
		}
		return len(p.streams) == len(status.GetShards()), err
	})

	for _, stream := range p.streams {
		trim := p.redisRESP.B().Xtrim().Key(stream).Maxlen().Threshold("0").Build()
		err = errors.Join(err, p.redisRESP.Do(ctx, trim).Error())
	}
	return err
}

func (p *publication) unpause(ctx context.Context) error {
	return p.redisRESP.Do(ctx, p.redisRESP.B().ClientUnpause().Build()).Error()
}

// publish lets the sink proceed, and waits until the streams have all changes.
func (p *publication) publish(ctx context.Context, _ int) (answer, error) {
	before := measure.UsageOf(p.redis.PIDs()...).CPU
	if err := p.unpause(ctx); err != nil {
		return nil, err
	}

	err := await(ctx, func() (bool, error) {
		var entries int64
		for _, stream := range p.streams {
			n, err := p.redisRESP.Do(ctx, p.redisRESP.B().Xlen().Key(stream).Build()).AsInt64()
			if err != nil {
				return false, err
			}
			entries += n
		}
		return entries >= int64(len(p.edges)), nil
	})

	p.redisCPU += measure.UsageOf(p.redis.PIDs()...).CPU - before
	return afterward(func() (answer, error) { return p.readStreams(ctx, p.streams...) }), err
}

// add sends pipelines of XADD, whose entries have the same fields as those of the sink.
func (p *publication) add(ctx context.Context, input int) (answer, error) {
	stream := fmt.Sprintf("piped:%d", input)
	commands := make([]rueidis.Completed, len(p.edges))
	for i, e := range p.edges {
		when := strconv.FormatInt(e.Time.UnixMicro(), 10)
		commands[i] = p.redisRESP.B().Xadd().Key(stream).Id("*").FieldValue().
			FieldValue("id", sampleEventID).FieldValue("kind", "EDGE_ADDED").FieldValue("slot", "3037").
			FieldValue("commit_time", when).FieldValue("cause", "APPLICATION").
			FieldValue("src", e.Src.String()).FieldValue("type", e.Type).FieldValue("dst", e.Dst.String()).
			FieldValue("time", when).Build()
	}

	err := sendAll(ctx, p.redisRESP, commands)
	return afterward(func() (answer, error) { return p.readStreams(ctx, stream) }), err
}
