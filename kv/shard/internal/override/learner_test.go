package override

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// A batch is read from the log after hashicorp/raft has built its request. If another leader has taken over
// meanwhile, the log can hold that leader's entries, which must not be sent under the old term.
func TestLearnerBatchRequiresTheLeadersTerm(t *testing.T) {
	run(t, func(f *fixture) {
		f.startAsLeader()
		f.must(f.write())

		term := f.lib.CurrentTerm()
		batcher := learnerBatcher{transport: f.r.transport, target: idD}
		expect := func(when string, term uint64, want error) {
			batch := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1, PrevLogTerm: 1}
			if err := batcher.fill(batch, f.lib.LastIndex()); !errors.Is(err, want) {
				f.t.Errorf("%s: got %v, want %v", when, err, want)
			}
		}

		expect("as the leader", term, nil)
		expect("as the leader of a later term", term-1, raft.ErrLeadershipLost)

		f.grantVotes.Store(false)
		if !f.b.append(appendArgs{term: term + 1, prevIndex: f.lib.LastIndex(), prevTerm: term, entries: 1}) {
			f.t.Fatal("the replica rejected the new leader")
		}
		expect("as a follower", term, raft.ErrLeadershipLost)
		expect("as a follower in the term of the batch", term+1, raft.ErrLeadershipLost)
	})
}
