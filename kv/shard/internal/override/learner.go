package override

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/wait"
)

const (
	// The time between two appends to a learner is pausePerLearner for each learner of the group, up to
	// maxLearnerPause. A leader with few learners can afford to keep them more current.
	pausePerLearner = 2 * time.Millisecond
	maxLearnerPause = 10 * time.Millisecond
	// While CPU is short, the pause grows until all learners together get busyAppends for each entry,
	// but not beyond maxBusyPause.
	busyAppends  = 3
	maxBusyPause = 40 * time.Millisecond
)

// learnerBatcher sends entries to a learner only after they have committed, and leaves a pause between two
// appends. The learner applies each batch at once, so it needs no second message with the commit index. An
// entry that follows a quiet period is not delayed.
//
// Cost per group: hashicorp/raft sends every entry to every learner as soon as it is stored, although no
// commit waits for them. Each append costs the leader two system calls, and the learner a disk sync.
type learnerBatcher struct {
	transport *raftTransport
	target    raft.ServerID
	lastSend  time.Time
}

// pause returns the time between two appends to the target, or 0 if it is not a learner.
func (b *learnerBatcher) pause() time.Duration {
	r := b.transport.raft.Load()
	if r == nil {
		return 0
	}
	count, isLearner := countLearners(r, b.target)
	if !isLearner {
		return 0
	}
	normal := min(time.Duration(count)*pausePerLearner, maxLearnerPause)
	busy := min(time.Duration(count)*b.transport.cfg.Interval()/busyAppends, maxBusyPause)
	return max(normal, busy)
}

// countLearners returns the number of learners in the latest configuration, and whether id is one of them.
func countLearners(r *raft.Raft, id raft.ServerID) (count int, found bool) {
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			count++
			found = found || s.ID == id
		}
	}
	return count, found
}

// IsLearner reports whether the latest configuration lists this replica as a learner.
func (r *Raft) IsLearner() bool {
	_, found := countLearners(r.Raft, raft.ServerID(r.cfg.Replica))
	return found
}

// sendBatches passes the entries of req to send, along with any later ones that have committed meanwhile. It
// leaves the last batch in req.Entries, from which hashicorp/raft learns where to continue.
func (b *learnerBatcher) sendBatches(
	req *raft.AppendEntriesRequest, send func(*raft.AppendEntriesRequest) error,
) error {
	t := b.transport
	last := req.Entries[len(req.Entries)-1].Index
	previous := &raft.Log{Index: req.PrevLogEntry, Term: req.PrevLogTerm}
	for previous.Index < last {
		if err := wait.Sleep(t.ctx, b.pause()-time.Since(b.lastSend)); err != nil {
			return err
		}
		b.awaitCommit(previous.Index + 1)

		batch := *req
		batch.PrevLogEntry = previous.Index
		batch.PrevLogTerm = previous.Term
		if err := b.fill(&batch, last); err != nil {
			return err
		}

		b.lastSend = time.Now()
		if err := send(&batch); err != nil {
			return err
		}

		req.Entries = batch.Entries
		previous = batch.Entries[len(batch.Entries)-1]
		if previous.Index < batch.LeaderCommitIndex { // The batch was full, so a pause would limit the throughput.
			b.lastSend = time.Time{}
		}
	}

	return nil
}

// awaitCommit waits until index has committed or the target is promoted. The wait is limited, because the
// replication goroutine cannot notice meanwhile that hashicorp/raft wants it to stop.
func (b *learnerBatcher) awaitCommit(index uint64) {
	t := b.transport
	deadline := time.Now().Add(t.cfg.Timeout / 4)
	for time.Now().Before(deadline) && t.ctx.Err() == nil {
		committed := t.commits.Changed()
		if t.raft.Load().CommitIndex() >= index || b.pause() == 0 {
			return
		}
		select {
		case <-committed:
		case <-time.After(maxLearnerPause): // Neither a promotion nor the commit of a barrier is announced.
		}
	}
}

// fill sets the entries of a batch to the committed ones after its previous entry. If there are none, it
// takes those up to index last instead.
func (b *learnerBatcher) fill(batch *raft.AppendEntriesRequest, last uint64) error {
	r := b.transport.raft.Load()
	batch.Entries = nil
	batch.LeaderCommitIndex = r.CommitIndex()
	if batch.LeaderCommitIndex > batch.PrevLogEntry {
		last = batch.LeaderCommitIndex
	}

	size := 0
	for index := batch.PrevLogEntry + 1; index <= last && size < maxAppendBytes; index++ {
		entry := new(raft.Log)
		if err := b.transport.log.GetLog(index, entry); err != nil {
			return err
		}
		batch.Entries = append(batch.Entries, entry)
		size += len(entry.Data) + len(entry.Extensions)
	}
	limitAppendSize(batch)

	if r.State() != raft.Leader || r.CurrentTerm() != batch.Term {
		return raft.ErrLeadershipLost // Another leader may have overwritten the entries while they were read.
	}
	return nil
}

// commitNotifier wakes the goroutines in awaitCommit when entries are about to be applied. hashicorp/raft
// has no other notification of a commit.
type commitNotifier struct {
	raft.BatchingFSM
	commits *wait.Notifier
}

func (n commitNotifier) ApplyBatch(logs []*raft.Log) []any {
	n.commits.Notify()
	return n.BatchingFSM.ApplyBatch(logs)
}
