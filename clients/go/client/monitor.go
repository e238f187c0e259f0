package client

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// The monitor counts ticks instead of measuring time, so that a pause of the local process is not
// mistaken for a failure of a node.
const (
	monitorTick       = 125 * time.Millisecond
	probeAfterTicks   = 3
	witnessAfterTicks = 6
	closeAfterTicks   = 10
	idleAfterTicks    = 2 * closeAfterTicks
	// witnessTicks is the lifetime of a witness, which limits the rate of new connections.
	witnessTicks = 16
	// A probe is lost once later probes on its socket have been answered in lostAfterTicks ticks.
	lostAfterTicks = 4
	// proxyProbes is how many probes the sockets of a channel share per tick while an attempt is slow.
	proxyProbes = 3
)

// monitor detects failures that gRPC does not report, until ctx is done. See channel, attemptSet and callLimit.
func (c *Conn) monitor(ctx context.Context) {
	defer c.ready.witness.close()
	defer c.all.witness.close()
	for sleep(ctx, monitorTick) == nil {
		c.checkChannel(ctx, c.ready)
		c.checkChannel(ctx, c.all)
		if c.ready.idleTicks.Load() < idleAfterTicks {
			c.ready.nodes.openStreams()
		}
		c.attempts.tick()
		c.limit.tick()
	}
}

// checkChannel performs one tick of the monitor for ch.
func (c *Conn) checkChannel(ctx context.Context, ch *channel) {
	someSilent, allSilent := ch.checkSockets()
	if allSilent {
		c.askWitness(ctx, ch)
	} else {
		ch.witness.close()
	}

	slow := c.attempts.hasSlow(ch)
	sockets := ch.monitored()
	for _, s := range sockets {
		overtaken := s.checkProbes()
		if overtaken >= lostAfterTicks {
			c.attempts.markPartlyDown()
		}

		suspect := overtaken > 0 && !c.attempts.partlyDown()
		switch {
		case slow:
			for range max(proxyProbes/len(sockets), 1) {
				c.sendProbe(ctx, s)
			}
		case someSilent, suspect:
			c.sendProbe(ctx, s)
		}
	}
}

// markUsed records a multiplexed call. ch.nodes.callers counts those, so they do without beginCall.
func (ch *channel) markUsed() {
	if ch.idleTicks.Load() != 0 { // Loading is cheaper than storing, because all cores can share the value.
		ch.idleTicks.Store(0)
	}
}

// checkSockets closes the sockets that stay silent while another socket or the witness responds. It reports
// whether some socket is silent enough to need probes, and whether all are silent enough to need a witness.
func (ch *channel) checkSockets() (someSilent, allSilent bool) {
	sockets := ch.monitored()
	unused := ch.calls.Load() == 0 && ch.nodes.callers.Idle()
	idle := unused && ch.idleTicks.Add(1) > idleAfterTicks

	responding := ch.witness.answered.Swap(false)
	for _, s := range sockets {
		if s.received.Swap(false) || idle {
			s.silentTicks = 0
			responding = true
		}
	}

	if unused && len(sockets) == 1 && sockets[0].silentTicks == 0 {
		return false, false // No call went unanswered, and there is no other node to prefer.
	}

	allSilent = len(sockets) > 0
	for _, s := range sockets {
		someSilent = someSilent || s.silentTicks >= probeAfterTicks
		allSilent = allSilent && s.silentTicks >= witnessAfterTicks
		if s.silentTicks >= closeAfterTicks {
			ch.disconnect(s)
		}

		// If no node responds, the local network may be down. In that case, hold silentTicks below the
		// threshold for closing the socket, so that all nodes have time to respond when the network recovers.
		if responding || s.silentTicks < closeAfterTicks-probeAfterTicks {
			s.silentTicks++
		}
	}
	return someSilent, allSilent
}

// A probe is a health check on one socket.
type probe struct {
	answered, done atomic.Bool
	overtaken      int // the ticks in which a later probe was answered
}

func (c *Conn) sendProbe(ctx context.Context, s *socket) {
	p := &probe{}
	s.probes = append(s.probes, p)
	c.monitors.Go(func() {
		_, err := checkHealth(context.WithValue(ctx, requiredNode{}, s.dialed), s.channel)
		p.answered.Store(err == nil)
		p.done.Store(true)
	})
}

func checkHealth(ctx context.Context, ch *channel) (serving bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, closeAfterTicks*monitorTick)
	defer cancel()
	resp, err := healthpb.NewHealthClient(ch).Check(ctx, &healthpb.HealthCheckRequest{})
	return resp.GetStatus() == healthpb.HealthCheckResponse_SERVING, err
}

// checkProbes forgets the finished probes, and returns the most ticks in which another one was overtaken. A
// single node answers probes roughly in order, however slow it is.
func (s *socket) checkProbes() (overtaken int) {
	laterAnswered := false
	for i, p := range slices.Backward(s.probes) {
		if p.done.Load() {
			laterAnswered = laterAnswered || p.answered.Load()
			s.probes = slices.Delete(s.probes, i, i+1)
			continue
		}
		if laterAnswered {
			p.overtaken++
		}
		overtaken = max(overtaken, p.overtaken)
	}
	return overtaken
}

// A witness is a set of new connections that the monitor opens while all sockets of a channel are silent. If it
// gets answers, those sockets are dead, for example after a NAT timeout. A paused node answers neither.
type witness struct {
	answered atomic.Bool // since the last tick

	// Only the monitor uses these fields.
	channel *channel // nil if the witness is closed
	ticks   int
}

// askWitness sends a health check on the witness of ch, which it opens or replaces if necessary.
func (c *Conn) askWitness(ctx context.Context, ch *channel) {
	w := &ch.witness
	w.ticks++
	if w.channel == nil || w.ticks >= witnessTicks {
		w.close()
		fresh, err := newChannel(&c.cfg, allNodes)
		if err != nil {
			return // Dial has accepted the same configuration.
		}
		w.channel = fresh
	}

	fresh := w.channel
	c.monitors.Go(func() {
		serving, err := checkHealth(ctx, fresh)
		if ch.needsServing && !serving {
			return // ch sends no probes to such a node, which explains its silence.
		}
		if err == nil {
			w.answered.Store(true)
		}
	})
}

func (w *witness) close() {
	if w.channel != nil {
		_ = w.channel.Close()
	}
	w.channel = nil
	w.ticks = 0
}
